"""Rate limiting of background work: a token bucket in bytes, whose rate adapts to foreground
latency.

Anti-entropy, hint delivery and range transfers run on the same event loop and disk as the
application's requests (the *foreground*). A fixed rate would suit no ring: a low one lets a join
take hours on an idle machine, and a high one slows the requests of a busy one. So the rate adapts,
like TCP's congestion window.

Each task asks ``turn`` before it moves data, and reports the amount with ``spend``. A row costs
more than its bytes, because reading, merging and writing it takes time whatever its size.

The latencies of the foreground come to ``answered``. Twice a second, ``tick`` decides on the rate.
It lowers the rate if the foreground was *hindered*, that is, slower than usual, or if a peer has
sent a notice that the peer's foreground was hindered. Otherwise it raises the rate. The rate is
kept as ``share``: a multiple of the *base rate*, which is the configured limit or else a default.
A *decision* is one such adjustment, and the *floor* is the lowest rate that a decision may choose.

Rules:
    - The rate halves at each decision while requests take longer than usual, or the event loop is
      late. Otherwise it grows, and the growth speeds up the longer nothing has been hindered, as in
      CUBIC (RFC 9438). So after a decrease, the rate stays for a while near the rate that last did
      harm. Yet on an idle machine, it reaches full speed within a second or two.
    - Only a configured limit bounds the rate of an idle node. The hand-over of a leaving member may
      exceed a low limit, because what it has not copied by its deadline is lost.
    - Above the base rate, the next rate is computed from what was really used, and not from what
      was allowed (RFC 7661). Otherwise a busy node would begin its next repair at a rate that was
      never tried, and halving it would change nothing.
    - While background work may be the cause of a high latency, that latency does not count towards
      the usual latency. Otherwise the delay that a long transfer causes would come to look normal,
      and the transfer would speed up further.
    - Requests that took as long as a distant member needs to answer are ignored, because they say
      nothing about the load. Otherwise a region that is added, or is back after a cut, would lower
      the rate to its floor.
    - The bucket's size, and the work of one step (``part_of``), shrink with the rate. Otherwise a
      lower rate would hold up requests less often, but each delay would be as long as before.
    - The rate never falls below a floor. Otherwise a ring that is always busy would never repair
      itself. The floor depends on how urgent the work is (``Pace``).
    - A peer's notice that arrives just after a decrease describes the time before that decrease,
      and so does not lower the rate again.
    - Tasks that must wait are served in the order in which they came. Otherwise the task that asks
      most often would take the whole rate.
    - A read repair is not retried, so it cannot queue. While other tasks queue, read repairs
      and listings of keys together have a fixed share of the rate.
    - A task may overdraw the bucket once. The next one waits until the debt is paid, so no page has
      to be cut to fit the remaining tokens.
    - There is no clock here: each call passes the time.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Hashable
from enum import Enum, auto
from typing import Final

from dynamokv import limits

DECISION_SECONDS: Final = 0.5
"""Interval between two decisions about the rate."""

LATENCY_RATIO: Final = 1.5
"""The foreground counts as hindered when its requests take this many times their usual latency,
plus ``LATENCY_SECONDS``."""

LATENCY_SECONDS: Final = 0.001
"""Slowdowns below this are ignored: a large ratio of a tiny latency means nothing."""

LAG_SECONDS: Final = 0.05
"""An event loop that is late by this much counts as hindered, whatever the cause."""

LASTING_LAG_SECONDS: Final = 0.015
"""A smaller lag of the event loop that counts as hindered if it lasts for two decisions.

This applies only while background work exceeds the base rate. Background work that keeps the loop
busy delays each callback of the application by about this much.
"""

DISTANT_ROUND_TRIPS: Final = 4
"""The most round trips to the farthest member that a request needs if it waits in no queue."""

USUAL_RISE_DECISIONS: Final = 64
"""The number of decisions over which the usual latency follows a lasting increase: half a
minute."""

USUAL_FALL_DECISIONS: Final = 4
"""The number of decisions over which the usual latency follows a decrease.

The number is small, because a low latency proves at once that the foreground can be that fast.
"""

TURN_SECONDS: Final = 0.5
"""How late a queued task may ask again before it loses its turn."""

REPAIR_SHARE: Final = 1 / 4
"""The share of the rate that read repairs get while other tasks queue.

Hints, transfers and anti-entropy get the same share each when all of them are active.
"""

GROWTH: Final = 1 / 8
"""The rate grows by this part of itself for each decision since it was last lowered."""

GROWTH_MAX: Final = 4.0
"""The largest factor by which one decision raises the rate.

On a member that serves requests, the new rate is also at most this multiple of the rate that was
really used.
"""

STREAMING_FLOOR: Final = 1 / 2
"""The lowest rate of a node that receives partitions as streams, as a share of the default rate.

This floor can be high, because processes of low priority do most of the work of a stream. With the
ordinary floor of ``Pace.PATIENT``, noise in the latency would stall a join.
"""

SHARE_MAX: Final = 256.0
"""Without a limit, the rate ends at this multiple of the base rate: 4 GiB/s, which no member
reaches. The bound only keeps the rate finite, so that metrics can show it."""


class Pace(Enum):
    """How urgent a node's background work is."""

    PATIENT = auto()
    """Partitions move, and no copy is missing."""

    USUAL = auto()
    """Repair, hints and collection."""

    URGENT = auto()
    """This node restores the copies of a lost member."""


class BackgroundRate:
    """The background rate of one node.

    Args:
        limit: the highest rate in bytes per second, which is also the base rate. With None, the
            base rate is ``limits.BACKGROUND_BYTES_PER_SECOND``, and the rate may exceed the base
            rate.

    Attributes:
        share: the rate now, as a multiple of the base rate.
        pace: how urgent the work is, which decides the floor.
        is_streaming: partitions come to this node as streams, which raises the ``PATIENT`` floor.
        has_deadline: a member that leaves is about to be stopped. The code that moves partitions
            sets ``pace``, ``is_streaming`` and ``has_deadline``.
        hindered: number of decisions that lowered the rate.
        hinders_peer: since the last decision, an owner has asked this node to copy more slowly.
    """

    def __init__(self, limit: int | None) -> None:
        self.share = self._share_max = SHARE_MAX if limit is None else 1.0
        self.pace = Pace.USUAL
        self.is_streaming = self.has_deadline = False
        self.hindered = 0
        self.hinders_peer = False
        self._base_rate = limit or limits.BACKGROUND_BYTES_PER_SECOND
        self._burst = self._base_rate * limits.BACKGROUND_BURST_SECONDS
        self._tokens = self._burst * self.share
        # A second bucket, which limits ``take`` while tasks queue.
        self._repair_tokens = self._burst * REPAIR_SHARE
        self._refilled_at: float | None = None
        self._decided_at: float | None = None
        self._spent = 0  # bytes since the last decision
        # Decisions since the rate was last lowered.
        self._calm_decisions = math.inf
        self._is_serving = False  # requests were answered between the last two decisions
        self._total = 0.0  # the sum of the latencies since the last decision
        self._count = 0  # and their number
        # The range of the latencies that distance explains.
        self._distant_from = self._distant_until = math.inf
        self._distant_total = 0.0  # the part of ``_total`` in that range
        self._distant_count = 0  # and of ``_count``
        self._before = (0, 0.0)  # ``answers()`` at the last decision
        self._usual_latency: float | None = None
        self._lag = 0.0  # of the event loop, at the last decision
        # The tasks that wait, oldest first, each with the time at which it loses its turn.
        self._queue: dict[Hashable, float] = {}
        self._suspended_until = -math.inf  # see ``suspend``
        self._rests_until: dict[Hashable, float] = {}  # by task; see ``rest``

    @property
    def bytes_per_second(self) -> float:
        return self._base_rate * self.share

    @property
    def floor(self) -> float:
        """The lowest value of ``share``, which background work keeps under any load."""
        if self.is_streaming and self.pace is Pace.PATIENT:
            default = limits.BACKGROUND_BYTES_PER_SECOND / self._base_rate
            return max(limits.BACKGROUND_FLOOR / 4, STREAMING_FLOOR * min(1.0, default))
        if self.pace is Pace.PATIENT:
            return limits.BACKGROUND_FLOOR / 4  # Several members copy at once, so floors add up.
        if self.pace is Pace.URGENT:
            # This floor is a fixed number of bytes per second. It may exceed the base rate only if
            # a leaving member has a deadline.
            restoring = limits.RESTORING_BYTES_PER_SECOND / self._base_rate
            allowed = restoring if self.has_deadline else min(1.0, restoring)
            return max(limits.BACKGROUND_FLOOR, allowed)
        return limits.BACKGROUND_FLOOR

    @property
    def due(self) -> float:
        """When ``tick`` has to be called, in monotonic seconds.

        There is a deadline only while a move of partitions may hinder this node's requests. At
        other times, the ticks that other work causes are frequent enough.
        """
        if self._decided_at is None or self.pace is Pace.USUAL or not self._is_serving:
            return math.inf
        return self._decided_at + DECISION_SECONDS

    def part_of(self, count: int) -> int:
        """Scale a number of rows or pages down to the current rate.

        ``count`` is the number that suits the base rate. The result is between 1 and ``count``.
        """
        return max(1, round(count * min(1.0, self.share)))

    def slow_start(self) -> None:
        """Lower the rate, because much work is about to begin. The rate has grown while it was not
        used, so nothing shows that the foreground can bear it. A node that serves no requests
        starts higher, and relies on its peers' notices."""
        start = limits.BACKGROUND_BYTES_PER_SECOND / self._base_rate
        self.share = max(self.floor, limits.BACKGROUND_FLOOR if self._is_serving else min(1, start))
        # After ``1 / GROWTH`` calm decisions, the rate about doubles at the next one.
        self._calm_decisions = 1 / GROWTH if self._is_serving else math.inf

    # --- measurements of the foreground -----------------------------------------------------------

    def answered(self, seconds: float) -> None:
        """Record the latency of a foreground request."""
        self._total += seconds
        self._count += 1
        if self._distant_from <= seconds <= self._distant_until:
            self._distant_total += seconds
            self._distant_count += 1

    def set_distances(self, seconds: Collection[float]) -> None:
        """Set the round-trip times to the distant members."""
        self._distant_from = min(seconds, default=math.inf)
        self._distant_until = DISTANT_ROUND_TRIPS * max(seconds, default=math.inf)

    def tick(self, now: float, lag: float) -> bool:
        """Adapt the rate if a decision is due; ``lag``: seconds by which the event loop was late.
        Returns whether the decision found this node's own foreground hindered."""
        if self._decided_at is None:
            self._decided_at = now
        if now < self._decided_at + DECISION_SECONDS:
            return False
        self._refill(now)
        # The rate that background work has used since the last decision, as a share.
        used = self._spent / (now - self._decided_at) / self._base_rate
        fills_loop = used > 1 and min(lag, self._lag) > LASTING_LAG_SECONDS
        is_hindered = self._requests_are_slow(used) or lag > LAG_SECONDS or fills_loop
        self._is_serving = self._count > 0
        share = self._next_share(used, is_hindered=is_hindered)
        self.share = max(self.floor, min(self._share_max, share))
        self._before = self.answers()
        self._decided_at = now
        self._lag = lag
        self._total = 0.0
        self._count = 0
        self._spent = 0
        self._distant_total = 0.0
        self._distant_count = 0
        self.hinders_peer = False
        return is_hindered

    def _next_share(self, used: float, *, is_hindered: bool) -> float:
        """The share after a decision, before floor and limit. ``used``: the share that was spent
        since the last decision."""
        if is_hindered or (self.hinders_peer and self._calm_decisions > 0):
            self.hindered += 1
            self._calm_decisions = 0
            return min(self.share, max(1.0, used)) / 2
        self._calm_decisions += 1
        # A notice just after a decrease: neither lower the rate again, nor raise it.
        if self.hinders_peer:
            return self.share
        grown = self.share * min(GROWTH_MAX, 1 + self._calm_decisions * GROWTH)
        return min(grown, max(1.0, used * GROWTH_MAX)) if self._is_serving else grown

    def answers(self) -> tuple[int, float]:
        """The number of requests since the start, and the sum of their latencies."""
        count, seconds = self._before
        return count + self._count, seconds + self._total

    def _requests_are_slow(self, used: float) -> bool:
        """Whether the latency since the last decision was well above the usual latency.

        This method also updates the usual latency. Requests that a far member has delayed are left
        out.
        """
        if self._count == self._distant_count:
            return False
        mean = (self._total - self._distant_total) / (self._count - self._distant_count)
        usual = mean if self._usual_latency is None else self._usual_latency
        is_background_idle = used < self.floor  # background work cannot have caused the latency
        # A lasting latency becomes the usual one, so that a ring that is slow permanently repairs
        # itself at the full rate again.
        if mean <= usual:
            self._usual_latency = usual + (mean - usual) / USUAL_FALL_DECISIONS
        elif is_background_idle or self.share <= self.floor:
            self._usual_latency = usual + (mean - usual) / USUAL_RISE_DECISIONS
        return mean > usual * LATENCY_RATIO + LATENCY_SECONDS

    # --- requests of background tasks -------------------------------------------------------------

    def suspend(self, until: float) -> None:
        """Let no task work until then, because the disk has stalled."""
        self._suspended_until = until

    def may_work(self, now: float) -> bool:
        """Whether the bucket has tokens, and work is not suspended."""
        self._refill(now)
        return self._tokens > 0 and now >= self._suspended_until

    def turn(self, now: float, task: Hashable) -> bool:
        """Whether this task may move data now.

        If not, the task is queued, and keeps its turn as long as it asks again in time. Tasks
        before it in the queue go first. A resting task is not queued, so it holds up no other.
        """
        if self.is_resting(now, task):
            return False
        queue = self._queue = {other: until for other, until in self._queue.items() if until > now}
        if self.may_work(now) and next(iter(queue), task) == task:
            queue.pop(task, None)
            return True
        queue[task] = now + self.pause(now) + TURN_SECONDS
        return False

    def rest(self, now: float, task: Hashable, until: float) -> None:
        """Give a task no turn until then, because its reads have waited for the disk."""
        self._rests_until = {it: end for it, end in self._rests_until.items() if end > now}
        self._rests_until[task] = until

    def is_resting(self, now: float, task: Hashable) -> bool:
        return task in self._rests_until and now < self._rests_until[task]

    def spend(self, now: float, size_bytes: int, rows: int = 0) -> None:
        """Take tokens for data that is being moved."""
        self._refill(now)
        cost = size_bytes + rows * limits.BACKGROUND_ROW_BYTES
        self._tokens -= cost
        self._spent += cost

    def take(self, now: float, size_bytes: int, rows: int = 0) -> bool:
        """Take tokens for work that does not queue, such as a read repair or a page of a listing.
        Returns whether there were any, so that the work may be done."""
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
        refill_seconds = -self._tokens / self.bytes_per_second
        return max(limits.BACKGROUND_PAUSE_SECONDS, refill_seconds, self._suspended_until - now)

    def _refill(self, now: float) -> None:
        if self._refilled_at is None:
            self._refilled_at = now
        added = max(0.0, now - self._refilled_at) * self.bytes_per_second
        self._refilled_at = max(now, self._refilled_at)
        self._tokens = min(self._burst * self.share, self._tokens + added)
        saved = self._repair_tokens + added * REPAIR_SHARE
        self._repair_tokens = min(self._burst * REPAIR_SHARE, saved)
