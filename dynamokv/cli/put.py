"""``dynamokv put``: write the value of a key."""

from __future__ import annotations

import argparse
import json
import sys

import dynamokv
from dynamokv.cli import connection, key, task

HELP = "write the value of a key"
STANDARD = "-"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    key.add_arguments(parser)
    parser.add_argument("--json", action="store_true", help="VALUE is JSON, not a text")
    parser.add_argument("value", metavar="VALUE", help="a text; '-' reads it from standard input")
    parser.add_argument(
        "--ttl",
        type=connection.seconds,
        metavar="TIME",
        help="until it expires: 30, 500ms, 5min, 2h",
    )


def run(arguments: argparse.Namespace) -> int:
    """Write it, and print nothing. With ``--json``, the value is JSON."""
    value = sys.stdin.read() if arguments.value == STANDARD else arguments.value
    if arguments.json:
        try:
            value = json.loads(value)
        except json.JSONDecodeError as error:
            raise dynamokv.UsageError(
                f"the value is not JSON: {error}. Without --json, it is taken as a text"
            ) from None
    with task.connected(arguments) as client:
        key.within(client, arguments).put(arguments.key, value, ttl=arguments.ttl)
    return 0
