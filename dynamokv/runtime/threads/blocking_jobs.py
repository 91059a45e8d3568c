"""Runs a blocking job, such as opening a store, while the event loop goes on.

``asyncio.to_thread`` would not do. Its pool refuses work once the interpreter shuts down, which is
when a member that was left open closes. And the application's ``asyncio.run`` would wait for the
pool as long as a disk is stuck. So each job gets a daemon thread of its own.

A thread cannot be cancelled. So if the caller is cancelled, the job may still open a store that
nobody would close. The caller therefore passes a function that cleans up such a result.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from dynamokv.util.threads import OwnThread


async def in_thread[T](
    name: str,
    job: Callable[[], T],
    abandoned: Callable[[T], None] = lambda _: None,
    *,
    cleanup_seconds: float = 0.0,
) -> T:
    """Run a blocking job in a thread of its own, and wait for its result.

    If this call is cancelled, the job continues, and ``abandoned`` gets its result. The
    cancellation waits for that, for up to ``cleanup_seconds`` seconds.
    """
    loop = asyncio.get_running_loop()
    done: asyncio.Future[T] = loop.create_future()
    abandoned_done = asyncio.Event()

    def clean_up(result: T) -> None:
        try:
            abandoned(result)
        finally:
            with contextlib.suppress(RuntimeError):  # the loop is closed by now
                loop.call_soon_threadsafe(abandoned_done.set)

    def settle(result: T | None, error: BaseException | None) -> None:
        if done.done():  # the caller was cancelled
            if error is None:
                _start("dynamokv-abandoned", lambda: clean_up(result))  # type: ignore[arg-type]
            else:
                abandoned_done.set()
        elif error is not None:
            done.set_exception(error)
        else:
            done.set_result(result)  # type: ignore[arg-type]

    def work() -> None:
        result: T | None = None
        error: BaseException | None = None
        try:
            result = job()
        except BaseException as raised:  # the waiting caller gets it
            error = raised
        try:
            loop.call_soon_threadsafe(settle, result, error)
        except RuntimeError:  # the loop is closed, and the waiting caller with it
            if error is None:
                abandoned(result)  # type: ignore[arg-type]

    _start(name, work)
    try:
        return await done
    except asyncio.CancelledError:
        if done.done() and not done.cancelled() and done.exception() is None:
            # The result arrived at the moment of the cancellation.
            _start("dynamokv-abandoned", lambda: clean_up(done.result()))
        if cleanup_seconds:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(cleanup_seconds):
                    await abandoned_done.wait()
        raise


def _start(name: str, job: Callable[[], None]) -> None:
    try:
        OwnThread(name, job).start()
    except RuntimeError:
        # An interpreter that shuts down starts no more threads.
        with contextlib.suppress(Exception):
            job()
