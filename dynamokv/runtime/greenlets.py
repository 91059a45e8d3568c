"""Support for gevent and eventlet, which replace threads by greenlets.

All greenlets run on one thread, and a thread runs one asyncio loop. So only one handle can be open
at a time: the loop of a second handle could not start, and its caller would wait for ever.
"""

from __future__ import annotations

import asyncio
import os
import selectors
import sys
from _asyncio import _get_running_loop  # gevent hides a loop from the other greenlets
from typing import Any
from weakref import WeakSet

from dynamokv.errors import UsageError

_selectors: WeakSet[selectors.BaseSelector] = WeakSet()
"""Of the loops that run in greenlets."""


def new_event_loop() -> asyncio.AbstractEventLoop:
    """A loop for a thread of this library, which may be a greenlet."""
    if not _patcher():
        return asyncio.new_event_loop()
    selector = selectors.DefaultSelector()
    _selectors.add(selector)
    return asyncio.SelectorEventLoop(selector)


def _close_selectors() -> None:
    """The hub of a forked child would spin on the parent's descriptors, which no one reads."""
    while _selectors:
        _selectors.pop().close()


os.register_at_fork(after_in_child=_close_selectors)


def check_loop_can_run() -> None:
    """Raises ``UsageError`` where the thread of a new loop would be a greenlet beside another
    loop."""
    patcher = _patcher()
    if patcher and _get_running_loop() is not None:
        raise UsageError(
            f"{patcher} has replaced the threads of this process by greenlets, which leaves room "
            "for one asyncio loop, and one runs already: that of an open handle, or of the "
            "application. Use the handle that is open for everything, or close it first; or run "
            "the application with threads (gunicorn -k gthread, celery -P threads)"
        )


def _patcher() -> str:
    """The library that has replaced the threads; empty if none has."""
    gevent: Any = sys.modules.get("gevent.monkey")
    if gevent is not None and gevent.is_module_patched("threading"):
        return "gevent"
    eventlet: Any = sys.modules.get("eventlet.patcher")
    if eventlet is not None and eventlet.is_monkey_patched("thread"):
        return "eventlet"
    return ""
