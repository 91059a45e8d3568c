"""Monotonic clocks and timers that keep running while a test freezes time.

freezegun replaces ``time.monotonic`` and ``time.perf_counter`` in every module, and so stops
asyncio's timers. A wait would then never end. Timeouts, heartbeats and leases would also stand
still here, while they go on in other processes. So the package measures every duration with the
clocks of this module.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager, suppress
from contextvars import Context
from importlib.util import module_from_spec
from threading import TIMEOUT_MAX
from types import BuiltinFunctionType
from typing import Final

from dynamokv.util.threads import MaskedTimer

_time: Final = module_from_spec(time.__spec__)
"""A private instance of the module ``time``. freezegun does not find its functions to replace them,
even if this module is imported while time is frozen."""

monotonic: Final[Callable[[], float]] = _time.monotonic
perf_counter: Final[Callable[[], float]] = _time.perf_counter


class _ThreadTimerHandle(asyncio.TimerHandle):
    """A timer of a frozen loop, for which a thread waits."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, when: float, callback: Callable[[], object]
    ) -> None:
        super().__init__(when, callback, (), loop, Context())

        def post() -> None:
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(lambda: self.cancelled() or callback())

        self._thread = MaskedTimer(min(when - loop.time(), TIMEOUT_MAX), post)
        self._thread.name = "dynamokv-timer"
        self._thread.daemon = True
        self._thread.start()

    def cancel(self) -> None:
        super().cancel()
        self._thread.cancel()


def call_at(
    loop: asyncio.AbstractEventLoop, when: float, callback: Callable[[], object]
) -> asyncio.TimerHandle:
    """``loop.call_at``, without the context variables of the caller, which a timer may outlive.

    If the loop's clock is frozen, a thread waits for the time that is left. The loop's own timer
    would not even fire after the test, because a frozen monotonic clock shows a calendar time,
    which is decades ahead of the real monotonic clock.
    """
    handle = loop.call_at(when, callback, context=Context())
    if type(time.monotonic) is BuiltinFunctionType or not _is_frozen(loop):
        return handle
    handle.cancel()
    return _ThreadTimerHandle(loop, when, callback)


async def sleep(seconds: float) -> None:
    """``asyncio.sleep``, which also ends on a loop whose clock is frozen."""
    loop = asyncio.get_running_loop()
    over = asyncio.Event()
    timer = call_at(loop, loop.time() + seconds, over.set)
    try:
        await over.wait()
    finally:
        timer.cancel()


@asynccontextmanager
async def timeout(seconds: float | None) -> AsyncIterator[None]:
    """``asyncio.timeout``, which also expires on a loop whose clock is frozen."""
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(None) as limit:
        with ExitStack() as stack:
            if seconds is not None:
                timer = call_at(loop, loop.time() + seconds, lambda: limit.reschedule(0))
                stack.callback(timer.cancel)
            yield


def _is_frozen(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether the loop follows the patched clock, and neither real nor simulated time."""
    now = loop.time()
    is_patched_time = abs(now - time.monotonic()) < 1
    return is_patched_time and abs(now - monotonic()) > 1
