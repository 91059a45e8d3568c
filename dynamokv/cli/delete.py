"""``dynamokv delete``: delete a key."""

from __future__ import annotations

import argparse

from dynamokv.cli import key, task

HELP = "delete a key"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    key.add_arguments(parser)


def run(arguments: argparse.Namespace) -> int:
    """Delete it, and print nothing."""
    with task.connected(arguments) as client:
        key.within(client, arguments).delete(key.name(arguments))
    return 0
