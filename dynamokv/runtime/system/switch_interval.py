"""Python's switch interval, lowered while handles are open.

A thread that wants the GIL waits one switch interval before it asks the running thread to let go.
A call waits like that each time an event loop wakes up for it, in its own process and in those of
its peers.

Rules:
    - The interval belongs to the whole process. It is the shortest of the application's own value
      and the settings of all open handles, so it is never raised.
    - If the interval has a value that this module did not set, the application has set it. That
      value stays until the next handle opens or closes, and is restored when the last handle
      closes.
    - A forked child has no open handle, so it gets the application's value.
    - Values are whole microseconds, as in the interpreter. In seconds, a value that is read and set
      again could lose a microsecond by rounding.
"""

from __future__ import annotations

import sys
from _thread import RLock

from dynamokv.util import forks

_lock = RLock()
_wanted: dict[int, int] = {}
"""The setting of each open handle. The key is the handle's ``id``, so that this table does not keep
a dropped handle alive."""

_of_application = 0
_last_set: int | None = None


def lower(handle: object, seconds: float | None) -> None:
    """Keep the interval at ``seconds`` or below until ``restore``. None leaves it alone."""
    if seconds is not None:
        with _lock:
            _wanted[id(handle)] = round(seconds * 1e6)
            _apply()


def restore(handle: object) -> None:
    """Undo ``lower``, if it was called for this handle."""
    with _lock:
        if _wanted.pop(id(handle), None) is not None:
            _apply()


def _apply() -> None:
    global _of_application, _last_set
    current = round(sys.getswitchinterval() * 1e6)
    if current != _last_set:
        _of_application = current
    shortest = min([_of_application, *_wanted.values()])
    _last_set = shortest if _wanted else None
    # The interpreter rounds down.
    sys.setswitchinterval((shortest + 0.5) / 1e6)


@forks.in_child
def _forget_parent() -> None:
    global _lock
    _lock = RLock()
    if _wanted:
        _wanted.clear()
        _apply()
