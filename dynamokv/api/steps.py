"""Calls that wait between their requests, for both APIs.

Such a call is a generator of steps: it yields a call to run, or a ``Wait``. However it ends, also
by a cancellation or Ctrl-C, the generator is closed, so that its ``finally`` runs at once.

Rule: in a simulated ring, a pause passes in virtual time. The wait for a turn lets no virtual time
pass: the caller ahead does that with its requests, and would otherwise lose its time to the others.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Generator
from contextlib import suppress
from functools import partial
from typing import Any, TypeAlias

from dynamokv.api.atomic_calls import AsyncRun, Run
from dynamokv.api.calls import Call
from dynamokv.api.scheduler import Scheduler
from dynamokv.api.session import Access
from dynamokv.api.turns import Turn
from dynamokv.classes import NamedTuple
from dynamokv.runtime.thread import ThreadFuture
from dynamokv.threads import check_may_wait


class Wait(NamedTuple):
    """A pause of ``seconds``. With a ``turn``, the wait ends when that has come."""

    seconds: float
    turn: Turn | None = None


Steps: TypeAlias = Generator[Call[Any] | Wait, Any, Any]


def run_steps(steps: Steps, run: Run, session: Access) -> Any:
    """The result of the steps, on this thread."""
    try:
        session.running()  # Connecting has a timeout of its own.
        step = next(steps)
        while True:
            if not isinstance(step, Wait):
                step = steps.send(run(step))
                continue
            if step.turn is None:
                _pause(session.scheduler(), step.seconds)
            else:
                _wait_for_turn(step.turn, step.seconds)
            step = next(steps)
    except StopIteration as done:
        return done.value
    finally:
        steps.close()


async def run_steps_async(steps: Steps, run: AsyncRun, session: Access) -> Any:
    """The result of the steps, in this task."""
    try:
        if not session.opened:
            await run(_nothing())  # Connecting has a timeout of its own.
        step = next(steps)
        while True:
            if not isinstance(step, Wait):
                step = steps.send(await run(step))
                continue
            if step.turn is None:
                await _pause_async(session.scheduler(), step.seconds)
            else:
                await _wait_for_turn_async(step.turn, step.seconds)
            step = next(steps)
    except StopIteration as done:
        return done.value
    finally:
        steps.close()


def _nothing() -> Call[None]:
    yield from ()


def _pause(scheduler: Scheduler, seconds: float) -> None:
    if seconds > 0:
        with suppress(TimeoutError):
            scheduler.wait(ThreadFuture(), seconds)


async def _pause_async(scheduler: Scheduler, seconds: float) -> None:
    if seconds > 0:
        over: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def begin() -> None:
            scheduler.call_later(seconds, partial(_end, over))

        scheduler.post(begin)
        with suppress(TimeoutError):
            await scheduler.wait_async(over, seconds)


def _end(wait: asyncio.Future[None]) -> None:
    if not wait.done():
        wait.set_result(None)


def _wait_for_turn(turn: Turn, seconds: float) -> None:
    check_may_wait()
    woken = threading.Lock()
    woken.acquire()

    def wake() -> None:
        with suppress(RuntimeError):  # woken already
            woken.release()

    turn.wake = wake
    ahead = turn.ahead
    if ahead is None:
        return
    if ahead.thread == turn.thread:
        # This call comes from that caller's function, or from a signal handler that interrupts it.
        turn.leave()
    else:
        woken.acquire(timeout=seconds)


async def _wait_for_turn_async(turn: Turn, seconds: float) -> None:
    loop = asyncio.get_running_loop()
    woken: asyncio.Future[None] = loop.create_future()
    end = partial(_end, woken)

    def wake() -> None:
        with suppress(RuntimeError):  # the loop is closed
            if threading.get_ident() == turn.thread:
                end()
            else:
                loop.call_soon_threadsafe(end)

    turn.wake = wake
    if turn.ahead is not None:
        timer = loop.call_later(seconds, end)
        try:
            await woken
        finally:
            timer.cancel()
