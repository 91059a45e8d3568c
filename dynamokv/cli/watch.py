"""The command ``watch``: it prints the value of a key, and then each change.

Rules:
    - Each value is printed as one line, and flushed. To keep it on one line, control characters are
      escaped even if the output is a pipe.
    - An outage is reported on stderr, once. Afterwards the present value is printed again.
    - The command normally ends by Ctrl-C, or because its pipe is closed. It checks the pipe even
      while the key does not change, so that ``watch ... | head -1`` ends.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import select
import sys
import time
from collections.abc import Generator, Iterator
from typing import Any, Final

from dynamokv import Overloaded, QuorumError, SerializationError
from dynamokv.api.serializers.values import Undecoded
from dynamokv.bulk.plain_values import JSON_TYPES, plain, stored
from dynamokv.cli import connection
from dynamokv.cli.key_arguments import add_key_arguments, bucket_in, key_in
from dynamokv.cli.keys import ABSENT, _read
from dynamokv.cli.other_buckets import explain_miss
from dynamokv.cli.text import printable

MISSING: Final = "(missing)"
MISSING_JSON: Final = '{"$missing": true}'

CHECK_SECONDS: Final = 0.5
"""Time between two checks for a closed pipe, and between two attempts during an outage."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_key_arguments(parser, counters=False)
    parser.add_argument(
        "--json", action="store_true", help="print each value as JSON, even if it is a string"
    )


def run(arguments: argparse.Namespace) -> int:
    with contextlib.suppress(KeyboardInterrupt), contextlib.closing(_lines(arguments)) as lines:
        for line in lines:
            print(line, flush=True)
    return 0


def _lines(arguments: argparse.Namespace) -> Generator[str]:
    """A line for each value that the key takes. A client can either decode values with the default
    serializer, or return the raw bytes that a custom serializer has stored, but not both. So when a
    value arrives that the present client cannot read, this connects a client of the other kind."""
    undecoded = False  # the client returns the stored bytes
    has_just_failed = False  # if the other kind of client fails too, the error is raised
    has_begun = False
    while True:
        settings: dict[str, Any] = {"serializer": Undecoded()} if undecoded else {}
        try:
            with connection.connected(arguments, [arguments.ring], **settings) as client:
                for value in _values(client, arguments):
                    if value is ABSENT and not has_begun:
                        explain_miss(client, arguments, "no such key yet")
                    has_just_failed = False
                    has_begun = True
                    yield _line(value, as_json=arguments.json, undecoded=undecoded)
                return
        except SerializationError:
            if has_just_failed:
                raise
            undecoded = not undecoded
            has_just_failed = True


def _values(client: connection.Store, arguments: argparse.Namespace) -> Iterator[Any]:
    """The value in each state of the key, until nobody reads the output."""
    has_failed = False
    while not reader_is_gone():
        try:
            with bucket_in(client, arguments).watch(key_in(arguments), ABSENT) as watch:
                while not reader_is_gone():
                    values = _next_value(watch, client, arguments)
                    if has_failed:
                        say("the watch is up to date again")
                    has_failed = False
                    yield from values
        except (QuorumError, Overloaded) as error:
            if not has_failed:
                say(f"changes may be missing, still trying: {error}")
            has_failed = True
            time.sleep(CHECK_SECONDS)


def _next_value(watch: Any, client: connection.Store, arguments: argparse.Namespace) -> list[Any]:
    """A list with the key's next value. It is empty if the key has not changed within
    ``CHECK_SECONDS``."""
    with contextlib.suppress(SerializationError):
        if (entry := watch.get(CHECK_SECONDS)) is None:
            return []
        shown = 0 if entry.value is ABSENT else 1
        if not arguments.atomic and (others := len(entry.values) - shown):
            say(f"older siblings that are not shown: {others}; the command explain lists them")
        return [entry.value]
    # The watch has noticed a change, but could not decode the value. That happens with a set, and
    # with a large value that is split over several keys. ``_read`` fetches the whole value.
    return [_read(client, arguments)]


def _line(value: Any, *, as_json: bool, undecoded: bool) -> str:
    if value is ABSENT:
        return MISSING_JSON if as_json else MISSING
    # Only a custom serializer can decode these bytes, so ``stored`` wraps them in a JSON object.
    if undecoded and isinstance(value, bytes):
        return json.dumps(stored(value))
    if undecoded and type(value) is set:
        return json.dumps({"$set": [*map(stored, sorted(value))]})
    if isinstance(value, str) and not as_json:
        return printable(value)
    return json.dumps(plain(value, JSON_TYPES, lenient=True))


def say(text: str) -> None:
    """Print a notice on stderr at once."""
    print(f"dynamokv: {printable(text)}", file=sys.stderr, flush=True)


def reader_is_gone() -> bool:
    """Whether stdout is a pipe or a terminal whose other end is closed."""
    try:
        poll = select.poll()
        poll.register(sys.stdout, select.POLLERR | select.POLLHUP)
    except AttributeError, OSError:  # no poll on this system, or stdout is no file
        return False
    return any(events & (select.POLLERR | select.POLLHUP) for _, events in poll.poll(0))
