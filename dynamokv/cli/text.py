"""Output of the commands: numbers for people, and the numbered steps of the demo.

Rules:
    - Colour is used only on a terminal, and not if ``NO_COLOR`` is set (https://no-color.org).
    - The commands' own text is ASCII, so that any locale can show it. Names from elsewhere pass
      through ``printable``.
    - Each line is flushed at once, because the output may be a pipe that is read live.
"""

from __future__ import annotations

import argparse
import json
import os
from collections.abc import Sequence
from typing import TextIO

_BOLD, _GREEN, _RED = "1", "32", "31"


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


class NotAsStated(Exception):
    """A statement of the demo does not hold."""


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


class Story:
    """The demo's output: numbered steps, and the statements that were verified."""

    def __init__(self, stream: TextIO) -> None:
        self.statements = 0
        self._steps = 0
        self._title = ""
        self._stream = stream
        self._coloured = (
            stream.isatty()
            and not os.environ.get("NO_COLOR")
            and os.environ.get("TERM", "") != "dumb"
        )

    def step(self, title: str) -> None:
        """Begin a step."""
        self._steps += 1
        self._title = title
        self._print("")
        self._print(self._paint(f"{self._steps:2}. {title}", _BOLD))

    def say(self, *lines: str) -> None:
        """Print lines."""
        for line in lines:
            self._print(f"    {line}")

    def check(self, holds: bool, statement: str, found: object = "") -> None:
        """Print a statement that was just verified.

        Raises:
            NotAsStated: it does not hold; the message names the step and the actual result.
        """
        if not holds:
            self._print(f"    {self._paint('NOT SO', _RED)}  {statement}")
            detail = f"; found {found!r}" if found != "" else ""
            raise NotAsStated(f"step {self._steps} ({self._title}): not so: {statement}{detail}")
        self.statements += 1
        self._print(f"    {self._paint('ok', _GREEN)}  {statement}")

    def end(self, text: str) -> None:
        """Print the last line."""
        self._print("")
        self._print(self._paint(text, _BOLD))

    def _paint(self, text: str, colour: str) -> str:
        return f"\x1b[{colour}m{text}\x1b[0m" if self._coloured else text

    def _print(self, line: str) -> None:
        print(line, file=self._stream, flush=True)
