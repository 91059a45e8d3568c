"""Changes of the ring's members from the command line: the common arguments, and a bar of progress.

Rules:
    - The command connects as a client, and any member serves it. If it is interrupted, the change
      goes on.
    - The bar goes to stderr, and only to a terminal.
"""

from __future__ import annotations

import argparse
import sys
import threading
from collections.abc import Callable
from typing import Any, Final, TextIO

import dynamokv
from dynamokv.cli import connection
from dynamokv.cli.status import change_text
from dynamokv.cli.text import printable, show

WIDTH: Final = 24
LOOK_SECONDS: Final = 0.5
"""Time between two looks at the progress."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of all these commands."""
    parser.add_argument("address", metavar="ADDRESS", help=connection.RING)
    connection.add_arguments(parser)
    parser.add_argument(
        "--timeout",
        type=connection.seconds,
        metavar="TIME",
        help="to wait for the change, which goes on afterwards; default: until it is done",
    )


def run(
    arguments: argparse.Namespace, change: Callable[[connection.Store], object], done: str
) -> int:
    """Make a change, show its progress, and print ``done`` at its end."""
    with connection.connected(arguments, [arguments.address]) as client:
        with Bar(client.status, sys.stderr):
            change(client)
        show(arguments, done, {"done": done})
    return 0


class Bar:
    """A bar of progress on a terminal, while its ``with`` block runs."""

    def __init__(self, look: Callable[[], dict[str, Any]], stream: TextIO) -> None:
        self._look = look
        self._stream = stream
        self._most = 0
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, name="dynamokv-bar", daemon=True)

    def __enter__(self) -> None:
        if self._stream.isatty():
            self._thread.start()

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        if self._thread.ident is not None:
            self._thread.join()
            self._stream.write("\r\x1b[K")
            self._stream.flush()

    def _run(self) -> None:
        while not self._ended.wait(LOOK_SECONDS):
            try:
                status = self._look()
            except dynamokv.DynamoKVError:
                continue
            self._stream.write(f"\r{printable(self.line(status))}\x1b[K")
            self._stream.flush()

    def line(self, status: dict[str, Any]) -> str:
        """The bar for this status of a member, and what its first change does."""
        changes = status["changes"]
        left = sum(change["partitions"] for change in changes.values())
        self._most = max(self._most, left)
        full = WIDTH - round(WIDTH * left / self._most) if self._most else 0
        told = [change_text(status["members"][node]["address"], changes[node]) for node in changes]
        return f"[{'#' * full}{'.' * (WIDTH - full)}] {told[0] if told else 'waiting'}"
