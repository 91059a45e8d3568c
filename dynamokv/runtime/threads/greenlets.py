"""Support for gevent and eventlet, which replace threads by greenlets.

All greenlets run on one thread, and asyncio keeps the running loop per thread. So each of our loops
is set as the running loop only while its own greenlet runs. Otherwise a second handle could not
start its loop, and Django would refuse every database query as a call from async code. The
current task is kept per thread too, so it is swapped with its loop.
"""

from __future__ import annotations

import asyncio
import selectors
import sys
import threading
from _asyncio import _get_running_loop, _set_running_loop  # gevent may patch those of ``asyncio``
from collections.abc import Callable
from functools import cache
from typing import Any
from weakref import WeakSet

from dynamokv.runtime.threads import event_loop
from dynamokv.util import forks

_other_loop: dict[Any, tuple[asyncio.AbstractEventLoop | None, asyncio.Task[Any] | None]] = {}
"""For each greenlet that runs one of our loops, the running loop and task to set at its next
switch. While the greenlet is paused, these are its own. While it runs, they are the application's
(usually None)."""

_selectors: WeakSet[selectors.BaseSelector] = WeakSet()
"""The selectors of the loops that run in greenlets."""


def new_event_loop() -> asyncio.AbstractEventLoop:
    """A loop for the calling thread of this library, which may be a greenlet."""
    if not is_patched():
        return event_loop.new_event_loop()
    greenlet = sys.modules["greenlet"]
    current = greenlet.getcurrent()
    _swap_loops_at_switches(current.parent)
    # Set the application's loop and task aside, so that this greenlet begins without any.
    _other_loop[current] = None, None
    _swap(current)
    selector = selectors.DefaultSelector()
    _selectors.add(selector)
    return asyncio.SelectorEventLoop(selector)


@cache
def _swap_loops_at_switches(_hub: object) -> None:
    """Install a trace function that swaps the loops at each switch of greenlets. Each real thread
    has one *hub*, the greenlet that schedules the others. Caching by the hub therefore installs the
    function once per thread."""

    def trace(event: str, origin_and_target: tuple[Any, Any]) -> None:
        for side in origin_and_target:
            if side in _other_loop:
                _swap(side)
        if previous is not None:
            previous(event, origin_and_target)

    previous: Callable[..., object] | None = sys.modules["greenlet"].settrace(trace)


def _swap(greenlet: Any) -> None:
    """Exchange the thread's running loop and task with those that are kept for this greenlet."""
    running = _get_running_loop()
    paused = asyncio.current_task(running) if running else None
    if running and paused:
        asyncio._leave_task(running, paused)
    loop, resumed = _other_loop.pop(greenlet)
    _set_running_loop(loop)
    if loop and resumed:
        asyncio._enter_task(loop, resumed)
    if not greenlet.dead:
        _other_loop[greenlet] = running, paused


@forks.in_child
def _forget_parent() -> None:
    """The hub of a forked child would spin on the parent's descriptors, which nothing reads."""
    _other_loop.clear()
    while _selectors:
        _selectors.pop().close()


def is_beside(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether the application's loop runs in a different greenlet from the caller. asyncio reports
    that loop as running in the caller's greenlet too, but the caller may block on it as another
    thread could."""
    caller = threading.get_ident()  # of the greenlet
    return is_patched() and getattr(loop, "_thread_id", caller) != caller


def is_patched() -> bool:
    """Whether threads are greenlets."""
    gevent: Any = sys.modules.get("gevent.monkey")
    eventlet: Any = sys.modules.get("eventlet.patcher")
    return bool(
        (gevent and gevent.is_module_patched("threading"))
        or (eventlet and eventlet.is_monkey_patched("thread"))
    )
