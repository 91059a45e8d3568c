"""``dynamokv keygen``: print a new secret, or the public key of an existing secret.

Secrets are generated, because a secret that a person chose could be guessed.
"""

from __future__ import annotations

import argparse
from pathlib import Path

import dynamokv
from dynamokv.cli.text import show


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--public",
        metavar="FILE",
        type=Path,
        help="instead of generating a secret, print the public key of the secret in FILE, to add "
        "to a list of authorized keys",
    )


def run(arguments: argparse.Namespace) -> int:
    """Print one line."""
    if arguments.public is None:
        name = "secret"
        key = dynamokv.new_secret()
    else:
        name = "public_key"
        key = dynamokv.public_key(arguments.public)
    show(arguments, key, {name: key})
    return 0
