"""Tells whether the function of an ``update`` is running, so that it cannot begin a transaction.

That function is called again after a conflict, so a transaction within it would commit once for
each attempt.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Final

from dynamokv.api.plumbing.markers import apply_to_marker
from dynamokv.api.serializers.values import PLAIN
from dynamokv.util import forks

_running: Final[ContextVar[list[bool] | None]] = ContextVar("dynamokv_update", default=None)
"""A list that is not empty while the function runs. A plain flag would stay true in a task that the
function has started, because the task gets a copy of the context."""

forks.in_child(lambda: _running.set(None))  # a forked child never sees that function return


def apply(function: Callable[[Any], Any], found: Any, default: Any) -> tuple[Any, Any]:
    """Call the function of an update with the value that was found. Returns the function's
    argument and its result."""
    running: list[bool] = []  # still empty if a signal handler raises before the ``try``
    outside = _running.set(running)
    try:
        running += [True]
        # ``PLAIN`` types are immutable. Any other default has been copied by now, unless it is a
        # sentinel (a *marker*). If the function changes that, ``apply_to_marker`` restores it.
        if found is default and type(found) not in PLAIN:
            return apply_to_marker(function, default)
        return found, function(found)
    finally:
        del running[:]
        _running.reset(outside)


def is_running() -> bool:
    """Whether the caller was called by the function of an update."""
    return bool(_running.get())
