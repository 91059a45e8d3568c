"""``dynamokv put``: write the value of a key. It reads every form that ``get`` prints."""

from __future__ import annotations

import argparse
import json
import sys
from os import fsencode
from typing import Any

from dynamokv import UsageError
from dynamokv.api.values import Undecoded
from dynamokv.backup.plain_values import stored_in, value_of
from dynamokv.cli import connection, key, task

HELP = "write the value of a key"
STANDARD = "-"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    key.add_arguments(parser)
    parser.add_argument("value", metavar="VALUE", help="a text; '-' reads it from standard input")
    form = parser.add_mutually_exclusive_group()
    form.add_argument("--json", action="store_true", help="VALUE is JSON, as get --json prints it")
    form.add_argument("--raw", action="store_true", help="store VALUE as bytes")
    parser.add_argument(
        "--ttl", type=connection.seconds, metavar="TIME", help="until it expires: 30, 5min, 2h"
    )


def run(arguments: argparse.Namespace) -> int:
    """Write it, and print nothing."""
    word, settings = arguments.value, dict[str, Any]()
    value: Any
    if arguments.raw:
        value = sys.stdin.buffer.read() if word == STANDARD else fsencode(word)
    elif arguments.json:
        value, settings = _from_json(_text(word))
    else:
        value = _text(word)
    with task.connected(arguments, **settings) as client:
        key.within(client, arguments).put(key.name(arguments), value, ttl=arguments.ttl)
    return 0


def _text(word: str) -> str:
    try:
        text = sys.stdin.read() if word == STANDARD else word
        text.encode()
    except UnicodeError:
        raise UsageError("the value is not UTF-8 text: pass --raw to store bytes") from None
    return text


def _from_json(text: str) -> tuple[Any, dict[str, Any]]:
    """The value, and the settings of a client that can store it."""
    try:
        found = json.loads(text.removeprefix("\ufeff"))
        if (data := stored_in(found)) is not None:
            return data, {"serializer": Undecoded()}
        return value_of(found, lenient=True), {}
    except json.JSONDecodeError as error:
        raise UsageError(
            f"the value is not JSON: {error}. Without --json, it is taken as a text"
        ) from None
    except (ValueError, TypeError, RecursionError) as error:
        raise UsageError(f"the value cannot be read: {error}") from None
