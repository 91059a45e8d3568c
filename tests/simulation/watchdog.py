"""A limit in CPU time for what should be over soon: a core that turns in a circle never ends, and
the virtual time, in which all other bounds are, does not go on while it does.

Knows: this process, and its timer. Where there is none (not POSIX, or not the main thread),
there is no limit.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Final

CALLS_TOLD: Final = 6
"""Innermost ones, of a run that is not over."""


class TooLongError(BaseException):
    """The time is over. Not an ``Exception``: an endless loop may catch those."""


def _where(frame: FrameType | None) -> str:
    """The innermost calls."""
    calls: list[str] = []
    while frame is not None and len(calls) < CALLS_TOLD:
        calls.append(f"{frame.f_code.co_qualname} (line {frame.f_lineno})")
        frame = frame.f_back
    return ", called by ".join(calls)


@contextmanager
def limited(seconds: float) -> Iterator[None]:
    """``TooLongError`` comes out when what is inside takes longer."""
    here = threading.current_thread() is threading.main_thread()
    if not here or not hasattr(signal, "setitimer"):
        yield
        return

    def late(number: int, frame: FrameType | None) -> None:
        raise TooLongError(f"not over after {seconds:g} s of CPU time, in {_where(frame)}")

    before = signal.signal(signal.SIGPROF, late)
    # It repeats, because Python drops an exception that is raised in a finalizer.
    signal.setitimer(signal.ITIMER_PROF, seconds, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0.0)
        signal.signal(signal.SIGPROF, before)
