"""``dynamokv get``: print the value of a key.

Rules:
    - Text is printed as it is, but on a terminal with its control characters escaped.
    - Any other value is printed as JSON, with the type marks of an export. ``put --json`` reads
      that back as an equal value.
"""

from __future__ import annotations

import argparse
import json
import sys
from typing import Any

from dynamokv import SerializationError, UsageError
from dynamokv.api.values import Undecoded
from dynamokv.backup.plain_values import JSON_TYPES, plain, stored
from dynamokv.cli import key, task
from dynamokv.cli.text import printable

HELP = "print the value of a key; the exit status is 3 if there is none"
EXIT_ABSENT = 3
"""Unlike other errors."""

_ABSENT = object()


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    key.add_arguments(parser)
    form = parser.add_mutually_exclusive_group()
    form.add_argument("--json", action="store_true", help="print text as JSON too")
    form.add_argument(
        "--raw", action="store_true", help="write bytes or text exactly, without a line end"
    )


def run(arguments: argparse.Namespace) -> int:
    """Print the value. The exit status is 3 if there is none."""
    try:
        value = _value(arguments)
    except SerializationError:
        if arguments.raw:
            raise
        # The application's own serializer wrote it, which no command has.
        value = _value(arguments, serializer=Undecoded())
        if value is not _ABSENT:
            print(json.dumps(stored(value)))
            return 0
    if value is _ABSENT:
        return EXIT_ABSENT
    if arguments.raw:
        sys.stdout.buffer.write(_raw(value))
    elif isinstance(value, str) and not arguments.json:
        print(printable(value, keep="\n\t") if sys.stdout.isatty() else value)
    else:
        print(json.dumps(plain(value, JSON_TYPES, lenient=True)))
    return 0


def _value(arguments: argparse.Namespace, **settings: Any) -> Any:
    with task.connected(arguments, **settings) as client:
        return key.within(client, arguments).get(key.name(arguments), _ABSENT)


def _raw(value: object) -> bytes:
    if not isinstance(value, (str, bytes)):
        raise UsageError(f"--raw writes bytes or text, and the value is {type(value).__name__}")
    return value.encode() if isinstance(value, str) else value
