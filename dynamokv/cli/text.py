"""Output of the commands: results, human-readable numbers, tables and the progress bar.

Rules:
    - The commands' own text is ASCII, so that any locale can show it. Names from elsewhere pass
      through ``printable``.
    - The progress bar is drawn on a terminal only, so that a cron job prints just its result.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shlex
import sys
import time
from collections.abc import Sequence
from typing import TextIO

BAR_WIDTH = 24
BAR_WIDTH_MIN = 6
REDRAW_SECONDS = 0.2
"""Minimum interval between two redraws of a progress bar."""


def show(arguments: argparse.Namespace, text: str, result: object) -> None:
    """Print the result of a command: for people, or with ``--json`` for programs."""
    print(json.dumps(result, default=str) if arguments.json else printable(text, keep="\n"))


def printable(name: str | bytes, keep: str = "") -> str:
    """A name with its control characters written as Python escapes, so that it can neither steer a
    terminal nor begin a line of its own. The characters in ``keep`` stay as they are."""
    text = name if isinstance(name, str) else name.decode(errors="backslashreplace")
    if text.isprintable():
        return text
    return "".join(it if it.isprintable() or it in keep else ascii(it)[1:-1] for it in text)


def quoted(name: str | bytes) -> str:
    """A name as one word for a shell. If it is not printable, it is written as ``$'a\\x0ab'``."""
    if isinstance(name, str) and name.isprintable():
        return shlex.quote(name)
    data = name.encode(errors="surrogateescape") if isinstance(name, str) else name
    escaped = re.sub(rb"[^ -~]|['\\]", lambda it: b"\\x%02x" % ord(it[0]), data)
    return f"$'{escaped.decode()}'"


def milliseconds(seconds: float) -> str:
    """A duration, to the microsecond."""
    return f"{seconds * 1000:.3f} ms"


def duration(seconds: float) -> str:
    """A duration that may be long, in a suitable unit."""
    for unit, many in (("s", 60), ("min", 60), ("h", 24)):
        if seconds < many:
            return f"{seconds:.1f} {unit}"
        seconds /= many
    return f"{seconds:.1f} days"


def size(bytes_used: float) -> str:
    """A number of bytes, in a suitable unit."""
    for unit in ("bytes", "KiB", "MiB"):
        if bytes_used < 1024:
            return f"{bytes_used:.0f} {unit}" if unit == "bytes" else f"{bytes_used:.1f} {unit}"
        bytes_used /= 1024
    return f"{bytes_used:.1f} GiB"


def table(rows: Sequence[Sequence[str]]) -> list[str]:
    """Rows as lines, with aligned columns."""
    rows = [[printable(cell) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]


class ProgressBar:
    """A progress bar on a terminal, erased at the end of its ``with`` block."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._is_terminal = stream.isatty()
        self._next_redraw = 0.0

    def __enter__(self) -> ProgressBar:
        return self

    def __exit__(self, *_: object) -> None:
        self.erase()

    def erase(self) -> None:
        """Clear the line for other text. The next ``show`` draws the bar again."""
        self._draw("")

    def show(self, done: float, text: str) -> None:
        """Draw the bar with the fraction ``done`` filled, unless it was drawn a moment ago."""
        now = time.monotonic()
        if now >= self._next_redraw:
            self._next_redraw = now + REDRAW_SECONDS
            text = printable(text)
            room = self._columns() - 1
            width = max(BAR_WIDTH_MIN, min(BAR_WIDTH, room - len(f"[] {text}")))
            self._draw(f"[{'#' * int(width * done):.<{width}}] {text}"[:room])

    def _columns(self) -> int:
        """The terminal's width. A line longer than that would wrap, and could not be redrawn."""
        try:
            return os.get_terminal_size(self._stream.fileno()).columns or sys.maxsize
        except OSError:
            return sys.maxsize

    def _draw(self, line: str) -> None:
        if self._is_terminal:
            self._stream.write(f"\r{line}\x1b[K")
            self._stream.flush()
