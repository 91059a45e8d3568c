"""A monotonic clock and timers that keep running while a test freezes time.

freezegun replaces ``time.monotonic`` in every module, and so stops asyncio's timers. Timeouts,
heartbeats and leases are shared with other processes, so they have to follow real time.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from importlib.util import module_from_spec
from threading import Timer
from types import BuiltinFunctionType
from typing import Final

monotonic: Final[Callable[[], float]] = module_from_spec(time.__spec__).monotonic
"""``time.monotonic`` of a private instance of the module. A patch does not find it, even if this
module is imported while time is frozen."""


def call_at(
    loop: asyncio.AbstractEventLoop, when: float, callback: Callable[[], object]
) -> asyncio.TimerHandle:
    """``loop.call_at``. If the loop's clock is frozen, a thread waits for the time that is left.
    The loop's own timer would not even fire after the test, because it is set for a date."""
    handle = loop.call_at(when, callback)
    if type(time.monotonic) is BuiltinFunctionType or not _is_frozen(loop):
        return handle
    handle.cancel()
    handle = asyncio.TimerHandle(when, callback, (), loop)

    def post() -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(lambda: handle.cancelled() or callback())

    timer = Timer(when - loop.time(), post)
    timer.name, timer.daemon = "dynamokv-timer", True
    timer.start()
    return handle


async def sleep(seconds: float) -> None:
    """``asyncio.sleep``, which also ends on a loop whose clock is frozen."""
    loop, over = asyncio.get_running_loop(), asyncio.Event()
    timer = call_at(loop, loop.time() + seconds, over.set)
    try:
        await over.wait()
    finally:
        timer.cancel()


def _is_frozen(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether the loop follows the patched clock, and neither real nor simulated time."""
    now = loop.time()
    return abs(now - time.monotonic()) < 1 < abs(now - monotonic())
