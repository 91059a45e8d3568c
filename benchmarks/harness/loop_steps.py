"""The longest step of an asyncio event loop, in the CPU time of its thread.

A *step* is one callback: a timer, the handler of a socket, or a task until its next wait. All other
work of the loop waits for it. Unlike the loop's lag, its CPU time leaves out waits for a core, and
also those for a disk. It includes garbage collection.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from time import thread_time
from typing import Any, NamedTuple
from unittest import mock


class Step(NamedTuple):
    """Its CPU time, and the name of its function or of its task's coroutine."""

    seconds: float = 0.0
    name: str = ""


class LongestStep:
    """Keeps the longest of the steps that end while ``watching``."""

    def __init__(self) -> None:
        self._longest = Step()

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Time the steps of all standard event loops in this process."""
        run = asyncio.Handle._run

        def timed(handle: Any) -> None:
            callback, began = handle._callback, thread_time()  # A step may cancel its own handle.
            run(handle)
            if (seconds := thread_time() - began) > self._longest.seconds:
                self._longest = Step(seconds, _name_of(callback))

        with mock.patch.object(asyncio.Handle, "_run", timed):
            yield

    def take(self) -> Step:
        """The longest step since the last call."""
        longest, self._longest = self._longest, Step()
        return longest


def _name_of(callback: object) -> str:
    task = getattr(callback, "__self__", None)
    function = task.get_coro() if isinstance(task, asyncio.Task) else callback
    return getattr(function, "__qualname__", type(function).__name__)
