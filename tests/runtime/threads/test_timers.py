"""The deadline timer, and periodic background jobs."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from dynamokv.runtime.threads.timers import FINEST_SECONDS, Background, DeadlineTimer
from tests.waiting import until_async


class Clock:
    """An event loop that only has timers, and moves on when it is told."""

    def __init__(self) -> None:
        self.now = 100.0
        self.armed = 0
        self.timers: list[asyncio.TimerHandle] = []

    def time(self) -> float:
        return self.now

    def get_debug(self) -> bool:
        return False

    def _timer_handle_cancelled(self, timer: asyncio.TimerHandle) -> None:
        self.timers.remove(timer)

    def call_at(self, at: float, call: Callable[..., None], *arguments: Any, context: Any) -> Any:
        loop: Any = self
        self.armed += 1
        timer: Any = asyncio.TimerHandle(at, call, arguments, loop)
        timer._scheduled = True
        self.timers.append(timer)
        return timer

    def run(self, until: float) -> None:
        while due := [timer for timer in self.timers if timer.when() <= until]:
            first = min(due)
            self.timers.remove(first)
            self.now = first.when()
            first._run()
        self.now = until


def timer_on(clock: Clock) -> tuple[DeadlineTimer, list[float]]:
    loop: Any = clock
    called: list[float] = []
    return DeadlineTimer(loop, lambda: called.append(clock.now)), called


def test_it_fires_at_the_earliest_time() -> None:
    timer, called = timer_on(clock := Clock())
    for seconds in (3.0, 1.0, 1.02, 2.0, 0.99):
        timer.within(seconds)
    clock.run(100.98)
    assert not called
    clock.run(101.0)
    assert called == [100.99]


def test_close_deadlines_share_a_call() -> None:
    timer, called = timer_on(clock := Clock())
    for number in range(10):
        timer.within(0.5 - number * FINEST_SECONDS / 10)
    assert clock.armed == 1
    timer.within(0.0)
    clock.run(101.0)
    assert called == [100.0 + FINEST_SECONDS, 100.5]


def test_a_late_deadline_stays_armed_while_requests_come_and_go() -> None:
    """Each lone request cancelled the timer of the background jobs, and armed it again."""
    timer, called = timer_on(clock := Clock())
    timer.within(1.0)
    for number in range(1, 11):
        timer.within(0.005)
        clock.run(100.0 + number / 100)
        timer.within(101.0 - clock.now)
    assert len(called) == 10
    assert clock.armed == 11
    assert len(clock.timers) == 1


def test_a_timer_gives_way_to_one_that_is_a_little_earlier() -> None:
    timer, called = timer_on(clock := Clock())
    for number in range(100):
        timer.within(1.0 - number / 200)
    assert len(clock.timers) < 20
    clock.run(110.0)
    assert called[0] == 100.0 + 1.0 - 99 / 200


def test_nothing_fires_after_it_was_cancelled() -> None:
    timer, called = timer_on(clock := Clock())
    timer.within(1.0)
    timer.within(0.5)
    timer.cancel()
    clock.run(110.0)
    assert not called
    timer.within(1.0)
    clock.run(120.0)
    assert called == [111.0]


@pytest.mark.asyncio
async def test_a_job_runs_again_and_again_until_the_end() -> None:
    background = Background(asyncio.get_running_loop())
    runs: list[int] = []
    others: list[int] = []
    background.every("job", 0.001, lambda: runs.append(1))
    background.every("other", 0.001, lambda: others.append(1))
    await until_async(lambda: len(runs) >= 5 and len(others) >= 5, "some runs of both")
    assert background.healthy
    background.stop()
    before = (len(runs), len(others))
    for _ in range(20):
        await asyncio.sleep(0)
    assert (len(runs), len(others)) == before


@pytest.mark.asyncio
async def test_a_job_that_fails_is_logged_and_tried_again(
    caplog: pytest.LogCaptureFixture,
) -> None:
    background = Background(asyncio.get_running_loop())
    runs: list[int] = []

    def job() -> None:
        runs.append(1)
        if len(runs) <= 3:
            raise OSError("not now")

    background.every("job", 0.001, job)
    await until_async(lambda: len(runs) >= 3, "three failures")
    await until_async(lambda: background.healthy, "health comes back with the next good run")
    assert caplog.text.count("background job job failed") == 3
    background.stop()


@pytest.mark.asyncio
async def test_one_failing_job_is_enough_to_be_unhealthy() -> None:
    background = Background(asyncio.get_running_loop())
    runs: list[int] = []
    background.every("good", 0.001, lambda: runs.append(1))
    background.every("bad", 0.001, lambda: runs.remove(0))
    await until_async(lambda: len(runs) > 5, "some runs")
    assert not background.healthy
    background.stop()


@pytest.mark.asyncio
async def test_a_job_may_end_it_all() -> None:
    background = Background(asyncio.get_running_loop())
    runs: list[int] = []

    def job() -> None:
        runs.append(1)
        background.stop()

    background.every("job", 0.001, job)
    await until_async(lambda: runs, "the run")
    for _ in range(20):
        await asyncio.sleep(0)
    assert runs == [1]


def test_jobs_share_their_wake_ups_unless_they_are_exact() -> None:
    loop: Any = Clock()
    background, runs = Background(loop), list[tuple[str, float]]()
    for name, seconds in (("a", 0.5), ("b", 1.0), ("exact", 1.0)):
        loop.now += 0.125
        note = partial(lambda name: runs.append((name, loop.now)), name)
        background.every(name, seconds, note, exact=name == "exact")
    loop.run(101.6)
    assert sorted(runs) == [("a", 100.5), ("a", 101), ("a", 101.5), ("b", 101), ("exact", 101.375)]
