"""Rate limiting of background work: a token bucket in bytes, whose rate adapts to foreground
latency.

Anti-entropy, hint delivery and range transfers share it. Each asks ``turn`` before it moves data,
and reports the amount with ``spend``. A row costs more than its bytes, because reading, merging and
writing it takes time whatever its size. The only measurements are those of the foreground.

Rules:
    - The rate adapts by additive increase and multiplicative decrease (Chiu and Jain 1989). It
      halves at each decision while requests take longer than usual, or the event loop is late.
      Otherwise it grows by an eighth of the full rate.
    - Latency that less background work might avoid does not become the usual one. Otherwise a long
      transfer would raise its own limit.
    - A burst, and what is done at once, shrink with the rate. Otherwise requests would be held up
      less often, but as long as before.
    - The rate never falls below a floor. Otherwise a ring that is always busy would never repair
      itself.
    - While partitions move and no copy is missing, nothing is urgent. The rate then yields sooner
      and further, and grows more slowly (``PATIENT``).
    - Tasks that must wait are served in the order in which they came. Otherwise the task that asks
      most often would take the whole rate.
    - A read repair is not retried, so it cannot queue. While other tasks queue, read repairs
      together have a fixed share of the rate.
    - A task may overdraw the bucket once. The next one waits until the debt is paid, so no page has
      to be cut to fit the remaining tokens.
    - There is no clock here: each call passes the time.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from dynamokv import limits
from dynamokv.classes import NamedTuple

DECISION_SECONDS: Final = 0.5
"""Interval between two decisions about the rate."""

LATENCY_RATIO: Final = 1.5
"""The foreground counts as hindered when its requests take this many times their usual latency,
plus ``LATENCY_SECONDS``."""

LATENCY_SECONDS: Final = 0.001
"""Slowdowns below this are ignored: a large ratio of a tiny latency means nothing."""

LAG_SECONDS: Final = 0.05
"""An event loop that is late by this much counts as hindered, whatever the cause."""

MEMORY: Final = 64
"""Decisions over which the usual latency follows a lasting increase: half a minute."""

MEMORY_OF_BETTER: Final = 4
"""The same for a decrease. It is shorter, because low latency shows what the foreground can
have."""

TURN_SECONDS: Final = 0.5
"""How late a queued task may ask again before it loses its turn."""

REPAIR_SHARE: Final = 1 / 4
"""The share of read repairs while other tasks queue. Hints, transfers and anti-entropy have as much
each when all of them are active."""

STEP: Final = 1 / 8
"""The additive increase, as a share of the full rate."""


class Pace(NamedTuple):
    """How the rate adapts.

    Attributes:
        floor: the share of the full rate that is always left.
        tolerance: the part of the slowdown of ``LATENCY_RATIO`` that requests have to bear.
        growth: the share grows by this part of itself, and by ``STEP`` at most.
    """

    floor: float
    tolerance: float
    growth: float


USUAL: Final = Pace(floor=limits.BACKGROUND_FLOOR, tolerance=1.0, growth=1.0)
PATIENT: Final = Pace(floor=limits.BACKGROUND_FLOOR / 4, tolerance=0.5, growth=0.25)
"""Several members copy at once, so their floors add up."""


class BackgroundRate:
    """The background rate of one node.

    Attributes:
        share: the allowed part of the full rate, now.
        pace: how the share adapts.
        hindered: number of decisions that lowered the rate.
        hinders_peer: since the last decision, an owner has asked this node to copy more slowly.
    """

    def __init__(self, bytes_per_second: int) -> None:
        self.share = 1.0
        self.pace = USUAL
        self.hindered = 0
        self.hinders_peer = False
        self._full_rate = bytes_per_second
        self._burst = bytes_per_second * limits.BACKGROUND_BURST_SECONDS
        self._tokens = self._burst
        self._repair_tokens = self._burst * REPAIR_SHARE
        self._refilled_at: float | None = None
        self._decided_at: float | None = None
        self._total = 0.0
        self._count = 0
        self._before = (0, 0.0)
        self._usual_latency: float | None = None
        self._lag = 0.0
        self._queue: dict[Hashable, float] = {}

    @property
    def bytes_per_second(self) -> float:
        return self._full_rate * self.share

    def part_of(self, count: int) -> int:
        """What the current rate allows of a count that suits the full one; at least 1."""
        return max(1, round(count * self.share))

    def slow_start(self) -> None:
        """Much work is about to begin. The rate has grown while it was not used, so it proves
        nothing."""
        self.share = limits.BACKGROUND_FLOOR

    # --- measurements of the foreground -----------------------------------------------------------

    def answered(self, seconds: float) -> None:
        self._total += seconds
        self._count += 1

    def tick(self, now: float, lag: float) -> bool:
        """Adapt the rate if a decision is due; ``lag``: seconds by which the event loop was late.
        Returns whether the decision found this node's own foreground hindered."""
        self._lag = max(self._lag, lag)
        if self._decided_at is None:
            self._decided_at = now
        if now - self._decided_at < DECISION_SECONDS:
            return False
        self._refill(now)
        self._decided_at = now
        is_hindered = self._is_hindered()
        if is_hindered or self.hinders_peer:
            self.hindered += 1
            share = self.share / 2
        else:
            share = self.share + min(STEP, self.share * self.pace.growth)
        self.share = min(1.0, max(self.pace.floor, share))
        self._before = self.answers()
        self._total, self._count, self._lag = 0.0, 0, 0.0
        self.hinders_peer = False
        return is_hindered

    def answers(self) -> tuple[int, float]:
        """The number of requests since the start, and the sum of their latencies."""
        count, seconds = self._before
        return count + self._count, seconds + self._total

    def _is_hindered(self) -> bool:
        late = self._lag > LAG_SECONDS
        if not self._count:
            return late
        mean = self._total / self._count
        usual = mean if self._usual_latency is None else self._usual_latency
        is_unused = self._tokens >= self._burst * self.share
        # A lasting latency becomes the usual one, so that a ring that is slow permanently repairs
        # itself at the full rate again.
        if mean <= usual:
            self._usual_latency = usual + (mean - usual) / MEMORY_OF_BETTER
        elif is_unused or self.share <= self.pace.floor:
            self._usual_latency = usual + (mean - usual) / MEMORY
        borne = usual * (LATENCY_RATIO - 1) + LATENCY_SECONDS
        return late or mean > usual + borne * self.pace.tolerance

    # --- requests of background tasks -------------------------------------------------------------

    def may_work(self, now: float) -> bool:
        """Whether the bucket has tokens."""
        self._refill(now)
        return self._tokens > 0

    def turn(self, now: float, task: Hashable) -> bool:
        """Whether this task may move data now.

        If not, the task is queued, and keeps its turn as long as it asks again in time. Tasks
        before it in the queue go first.
        """
        queue = self._queue = {other: until for other, until in self._queue.items() if until > now}
        if self.may_work(now) and next(iter(queue), task) == task:
            queue.pop(task, None)
            return True
        queue[task] = now + self.pause(now) + TURN_SECONDS
        return False

    def spend(self, now: float, size_bytes: int, rows: int = 0) -> None:
        """Take tokens for data that is being moved."""
        self._refill(now)
        self._tokens -= size_bytes + rows * limits.BACKGROUND_ROW_BYTES

    def take(self, now: float, size_bytes: int, rows: int = 0) -> bool:
        """Take tokens for a read repair, if there are any."""
        self._refill(now)
        others_wait = any(until > now for until in self._queue.values())
        if (self._repair_tokens if others_wait else self._tokens) <= 0:
            return False
        before = self._tokens
        self.spend(now, size_bytes, rows)
        if others_wait:
            self._repair_tokens -= before - self._tokens
        return True

    def pause(self, now: float) -> float:
        """Seconds after which a refused task should ask again."""
        self._refill(now)
        return max(limits.BACKGROUND_PAUSE_SECONDS, -self._tokens / self.bytes_per_second)

    def _refill(self, now: float) -> None:
        if self._refilled_at is None:
            self._refilled_at = now
        added = max(0.0, now - self._refilled_at) * self.bytes_per_second
        self._refilled_at = max(now, self._refilled_at)
        self._tokens = min(self._burst * self.share, self._tokens + added)
        saved = self._repair_tokens + added * REPAIR_SHARE
        self._repair_tokens = min(self._burst * REPAIR_SHARE, saved)
