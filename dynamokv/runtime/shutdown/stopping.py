"""Two facts that a handle and its member's hand-over exchange while the member is still joining.

In a *hand-over*, a member whose application ends gives its data to the others. That may begin
during the join, when the handle has no reference to the member yet. So both use this module:

- The handle says whether it will retry a failed start. If it will, no hand-over is needed.
- The member says that a hand-over has begun. The handle's close then waits beyond its time limit.

Clients import this too, so it imports nothing of a member.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from typing import Final
from weakref import WeakSet

is_retried: ContextVar[Callable[[], bool]] = ContextVar("is_retried", default=lambda: False)
"""Holds a function that says whether the present task will start its member again after an
error."""

_stopping: Final[WeakSet[asyncio.AbstractEventLoop]] = WeakSet()


def note_begin(loop: asyncio.AbstractEventLoop) -> None:
    """A member on this loop is about to hand over, so its close may exceed the time limit."""
    _stopping.add(loop)


def has_begun(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether ``note_begin`` was called. Any thread may ask."""
    return loop in _stopping
