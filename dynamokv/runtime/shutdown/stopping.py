"""What a session and the stop of its member (``leaving``) know of each other during a join, when
the session has no runtime yet. Clients import this too, so it needs nothing of a member."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from typing import Final
from weakref import WeakSet

is_retried: ContextVar[Callable[[], bool]] = ContextVar("is_retried", default=bool)
"""Says whether the present task starts its member again after an error, so that it does not end."""

_stopping: Final[WeakSet[asyncio.AbstractEventLoop]] = WeakSet()


def note_begin(loop: asyncio.AbstractEventLoop) -> None:
    """A member on this loop is about to hand over, so its close may exceed the time limit."""
    _stopping.add(loop)


def has_begun(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether ``note_begin`` was called. Any thread may ask."""
    return loop in _stopping
