"""Support for gevent and eventlet, which replace threads by greenlets.

All greenlets run on one thread, and a thread runs one asyncio loop. So only one handle can be open
at a time: the loop of a second handle could not start, and its caller would wait for ever.
"""

from __future__ import annotations

import asyncio
import os
import selectors
import sys
import threading
import time
from _asyncio import _get_running_loop  # gevent hides a loop from the other greenlets
from typing import Any, Final
from weakref import WeakSet

from dynamokv import limits
from dynamokv.errors import UsageError

LOOK_SECONDS: Final = 0.002
"""Time between two looks whether the loop of a handle that closes has ended."""

_ending: WeakSet[asyncio.AbstractEventLoop] = WeakSet()
"""Loops in greenlets that were told to end."""

_selectors: WeakSet[selectors.BaseSelector] = WeakSet()
"""Of the loops that run in greenlets."""


def new_event_loop() -> asyncio.AbstractEventLoop:
    """A loop for a thread of this library, which may be a greenlet. The caller must run it before
    it lets another greenlet have a turn.

    Raises:
        UsageError: it would be a greenlet beside another loop.
    """
    if not _patcher():
        return asyncio.new_event_loop()
    _wait_for_room()
    selector = selectors.DefaultSelector()
    _selectors.add(selector)
    return asyncio.SelectorEventLoop(selector)


def _close_selectors() -> None:
    """The hub of a forked child would spin on the parent's descriptors, which no one reads."""
    while _selectors:
        _selectors.pop().close()


os.register_at_fork(after_in_child=_close_selectors)


def note_ending(loop: asyncio.AbstractEventLoop) -> None:
    """This loop is about to end, so the next one waits for it instead of being refused."""
    if _patcher():
        _ending.add(loop)


def is_beside(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether the caller is another greenlet than that of the loop. asyncio gives it that loop as
    the running one, but it may wait for it like another thread."""
    caller = threading.get_ident()  # of the greenlet
    return bool(_patcher()) and getattr(loop, "_thread_id", caller) != caller


def _wait_for_room() -> None:
    deadline = time.monotonic() + limits.CLOSE_SECONDS_MAX
    while (loop := _get_running_loop()) is not None:
        if loop in _ending and time.monotonic() < deadline:
            time.sleep(LOOK_SECONDS)
            continue
        raise UsageError(
            f"{_patcher()} has replaced the threads of this process by greenlets, which leaves "
            "room for one asyncio loop, and one runs already: that of an open handle, or of the "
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
