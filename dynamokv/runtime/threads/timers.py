"""Timers on the event loop: one for the deadlines of the core, and periodic background jobs.

Rules:
    - ``DeadlineTimer`` does not cancel the timer of a late deadline when an earlier deadline is
      added. Otherwise each request, though most are answered within milliseconds, would cancel and
      set again the timer of the next background job. That costs as much as handling a message.
    - A ``Background`` job that raises is logged, and runs again at its next turn.
      ``healthy`` is False while the last run of any job has failed.
    - Periodic jobs run at the multiples of their intervals, so that they share their wake-ups.
    - Every periodic task is registered in ``Background``, so ``stop`` ends all of them.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial

from dynamokv.util import real_time
from dynamokv.util.beats import next_beat
from dynamokv.util.logs import get_logger

FINEST_SECONDS = 0.002
"""Resolution: closer deadlines share one call."""

APART_SECONDS = 0.05
"""If a new deadline is less than this before the earliest timer, it replaces that timer, so that
few timers are pending."""


class DeadlineTimer:
    """Calls ``on_due`` at the earliest time that was requested since its last call, or up to
    ``FINEST_SECONDS`` later. It may also call ``on_due`` when nothing is due any more."""

    def __init__(self, loop: asyncio.AbstractEventLoop, on_due: Callable[[], None]) -> None:
        self._loop = loop
        self._on_due = on_due
        # The pending timers with their times, the earliest last.
        self._armed: list[tuple[float, asyncio.TimerHandle]] = []

    def within(self, seconds: float) -> None:
        """Fire in at most this many seconds."""
        at = self._loop.time() + max(seconds, FINEST_SECONDS)
        armed = self._armed
        if armed:
            earliest, timer = armed[-1]
            if at > earliest - FINEST_SECONDS:
                return
            if at > earliest - APART_SECONDS:
                timer.cancel()
                armed.pop()
        armed.append((at, real_time.call_at(self._loop, at, self._fire)))

    def cancel(self) -> None:
        for _, timer in self._armed:
            timer.cancel()
        self._armed.clear()

    def _fire(self) -> None:
        del self._armed[-1:]
        self._on_due()


log = get_logger("dynamokv.runtime")

LAG_PROBE_SECONDS = 0.5

LAG_PROBES_KEPT = 120
"""The number of probes in one minute. If the metrics showed only the last probe, they would miss
most of the short times for which the loop is blocked."""


class Background:
    """The periodic jobs of one node, on its event loop.

    Attributes:
        loop_lag: seconds by which the event loop was late at the last probe.
        recent_lags: the same for the probes of the last minute.
        intervals: the seconds between two runs, by job. A job may change its own.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.loop_lag = 0.0
        self.recent_lags = deque([0.0], maxlen=LAG_PROBES_KEPT)
        self.intervals: dict[str, float] = {}
        self._failing: set[str] = set()
        self._exact: set[str] = set()
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._due = 0.0  # when the job that is running was due

    def every(
        self, name: str, seconds: float, job: Callable[[], None], *, exact: bool = False
    ) -> None:
        """Run a job at the multiples of ``seconds``, but no sooner than half an interval after its
        last run. With ``exact``, each run begins ``seconds`` after the end of the last one."""
        self.intervals[name] = seconds
        if exact:
            self._exact.add(name)
        self._arm(name, job, 0.0)

    def watch_lag(self) -> None:
        """Measure ``loop_lag``. The loop belongs to the application, which may block it."""

        def probe() -> None:
            self.loop_lag = max(0.0, self.loop.time() - self._due)
            self.recent_lags.append(self.loop_lag)

        self.every("loop_lag", LAG_PROBE_SECONDS, probe)

    @property
    def healthy(self) -> bool:
        """Whether the last run of every job succeeded."""
        return not self._failing

    def stop(self) -> None:
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()

    def _arm(self, name: str, job: Callable[[], None], rest: float) -> None:
        """Schedule the next run. Unless the job is exact, that is at the first multiple of its
        interval after ``rest`` seconds."""
        now = self.loop.time()
        seconds = self.intervals[name]
        due = now + seconds if name in self._exact else next_beat(now + rest, seconds)
        self._timers[name] = real_time.call_at(self.loop, due, partial(self._run, name, job, due))

    def _run(self, name: str, job: Callable[[], None], due: float) -> None:
        self._due = due
        try:
            job()
            self._failing.discard(name)
        except Exception:  # logged, shown by health, and tried again
            self._failing.add(name)
            log.exception("background job %s failed", name)
        if name in self._timers:
            self._arm(name, job, self.intervals[name] / 2)
