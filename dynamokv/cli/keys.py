"""``dynamokv keys``: list the keys of a store or bucket.

Rule: keys are printed page by page, so that a ring of any size needs the same memory.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Iterable
from itertools import islice
from os import fsencode

from dynamokv.api.listing import WILDCARD, not_a_pattern, shown
from dynamokv.backup.plain_values import JSON_TYPES, plain
from dynamokv.cli import key, task
from dynamokv.cli.text import printable

HELP = "list the keys that begin with a prefix, in no particular order"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    task.add_ring(parser)
    parser.add_argument(
        "prefix", nargs="?", default="", metavar="PREFIX", help="not a pattern; default: all keys"
    )
    key.add_bucket(parser)
    parser.add_argument("--limit", type=_count, metavar="N", help="stop after N keys")


def run(arguments: argparse.Namespace) -> int:
    """Print one key a line, or with ``--json`` one array."""
    with task.connected(arguments) as client:
        found = key.within(client, arguments).keys(fsencode(arguments.prefix))
        names = map(shown, islice(found, arguments.limit))
        count = _print_array(names) if arguments.json else _print_lines(names)
    if not count and WILDCARD in arguments.prefix:
        print(f"dynamokv: {not_a_pattern(arguments.prefix)}", file=sys.stderr)
    return 0


def _print_lines(names: Iterable[str | bytes]) -> int:
    count = 0
    for name in names:
        print(printable(name))
        count += 1
    return count


def _print_array(names: Iterable[str | bytes]) -> int:
    count = 0
    print("[", end="")
    for name in names:
        print(", " if count else "", json.dumps(plain(name, JSON_TYPES)), sep="", end="")
        count += 1
    print("]")
    return count


def _count(word: str) -> int:
    if not word.isdecimal() or not 0 < int(word) <= sys.maxsize:
        raise argparse.ArgumentTypeError(f"must be a positive whole number, not {word!r}")
    return int(word)
