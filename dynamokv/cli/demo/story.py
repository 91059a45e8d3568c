"""The demo's output: numbered steps and checked statements.

Colour is used only on a terminal, and not if ``NO_COLOR`` is set (https://no-color.org). Each line
is flushed at once, because the output may be a pipe that is read live.
"""

from __future__ import annotations

import os
from typing import TextIO

_BOLD = "1"
_GREEN = "32"
_RED = "31"


class NotAsStated(Exception):
    """A statement of the demo does not hold."""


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
        """Print a bold line outside the steps: the demo's first or last one."""
        self._print("")
        self._print(self._paint(text, _BOLD))

    def _paint(self, text: str, colour: str) -> str:
        return f"\x1b[{colour}m{text}\x1b[0m" if self._coloured else text

    def _print(self, line: str) -> None:
        print(line, file=self._stream, flush=True)
