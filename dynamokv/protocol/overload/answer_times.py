"""Answer times: which peers have lately answered later than is usual, and by how much.

A member shares its process with an application. While the application computes, the member answers
in milliseconds instead of microseconds. That delay is far too short for the failure detector to
notice, but it is most of the latency of a read that waits for this member.

Coordinators and clients report the time of each answer to ``answered``. When they choose which
owners to ask, they put the slow peers (``laggards``) last, like Cassandra's dynamic snitch.

Rules:
    - Only answers of the same kind are compared. Reads and writes of replicas, and gets and puts of
      coordinators, each have their own usual time: the lower quartile of the recent answers of all
      peers. Failures are not measured, so a peer cannot seem fast by refusing.
    - Time on the network does not count as lag. A far peer's round trip, its *distance*, is
      subtracted from each of its answer times. If the peer is a coordinator, the time that it may
      have waited for far owners is subtracted too.
    - Distances are measured by probes (``round_trips.py``). A quick answer is passed on to that
      module, because it shows that a slow probe was delayed by a queue, and not by a longer route.
    - An answer that takes clearly longer than usual is late. A peer's *lag* is the moving average
      of what its late answers took beyond the usual time. Each timely answer halves the lag, and a
      negligible lag is dropped.
    - Peers without a lag are equal, and so are peers with similar lags. Reads rotate over equal
      peers, so that the fastest one does not get the load of all.
    - If most owners of a key have a large lag, the ring is overloaded, and all owners of the key
      count as equal. Otherwise all callers would rush to the owner that was quickest a moment ago,
      and double its queue.
    - Writes go to all owners, so they keep the lags current. Without writes, a lag expires, and the
      next read measures the peer again.
    - The calling threads of a client record their answers too, without a lock. A race may lose a
      measurement, but must not raise.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from math import inf
from typing import Any, Final

from dynamokv.protocol.overload.round_trips import NEAR_SECONDS, RoundTrips
from dynamokv.types import NodeId
from dynamokv.wire import messages as m

SAMPLES: Final = 512
"""How many answer times the percentiles are computed from.

About 25 of them lie above the 95th percentile, which hedging uses.
"""

FIRST_SAMPLES: Final = 8
RECOMPUTE_SAMPLES: Final = 64
"""The percentiles are first computed after ``FIRST_SAMPLES`` answers.

After that, at most ``RECOMPUTE_SAMPLES`` answers lie between two computations.
"""

MARGIN_SECONDS: Final = 0.0005
"""Differences in answer time below this margin are ignored, as noise from the scheduler.

A peer that waits for the GIL loses a millisecond or more, and so is noticed.
"""

LATE_FACTOR: Final = 1.25
OUTLIER_FACTOR: Final = 2
"""The multiples of the usual time, plus the margin, after which an answer is late or an outlier.

A late answer only makes readers prefer another peer. That costs nothing, so the factor is small. An
outlier causes a hedge, which costs a second read, so that factor is larger.
"""

QUEUEING_SECONDS: Final = 0.02
"""A lag above this means that the peer has a queue. A wait for the GIL would be shorter."""

LAG_LIFETIMES: Final = 200
LAG_SECONDS_MAX: Final = 2.0
"""A lag expires after ``LAG_LIFETIMES`` times its length, or ``LAG_SECONDS_MAX`` at most.

For example, a lag of 5 ms expires after one second, and the next read tries the peer again. So a
caller spends about 0.5 % of its time on finding out that a peer is still slow.
"""


class RecentAnswers:
    """The times of the recent answers of one kind, from all peers.

    Attributes:
        usual: the lower quartile of the times, which stays low even if most peers are slow.
        late: seconds after which an answer adds to its peer's lag.
        outlier: seconds after which a read of a lagging peer is hedged. ``load_control.py`` and
            ``coordinator/routing.py`` use it.
        tail: their 99th percentile; 0 until it is known. A forwarded get is hedged after it.
        due: the number of further answers after which these figures are computed again.
    """

    __slots__ = ("_listener", "due", "late", "outlier", "samples", "tail", "usual")

    def __init__(self, listener: Callable[[list[float]], None] | None = None) -> None:
        self.samples: deque[float] = deque(maxlen=SAMPLES)
        self.usual = self.late = self.outlier = inf
        self.tail = 0.0
        self.due = FIRST_SAMPLES
        self._listener = listener

    def recompute(self) -> None:
        ordered = sorted(self.samples.copy())
        self.due = min(len(ordered), RECOMPUTE_SAMPLES)
        self.usual = ordered[len(ordered) // 4]
        self.tail = ordered[len(ordered) * 99 // 100]
        self.late = LATE_FACTOR * self.usual + MARGIN_SECONDS
        self.outlier = OUTLIER_FACTOR * self.usual + MARGIN_SECONDS
        if self._listener is not None:
            self._listener(ordered)


class AnswerTimes:
    """The answer times of the peers of one process.

    Args:
        on_reads: is given the sorted times of replicas' reads, whenever they are computed. Hedging
            takes its delay from their 95th percentile.
        trips: the measured round trips. Its ``distances`` is empty in a local network.

    Attributes:
        reads: the answers of replicas to reads.
        gets: the answers of coordinators to gets.
        lags: by peer, its lag in seconds and when that expires. An expired lag stays until the
            peer answers in time.
        heard_at: by peer, when its last answer came. The failure detector makes no extra probe of a
            peer that has just answered.
    """

    def __init__(self, on_reads: Callable[[list[float]], None], trips: RoundTrips) -> None:
        self._round_trips = trips
        self.reads = RecentAnswers(on_reads)
        self.gets = RecentAnswers()
        writes = RecentAnswers()
        self.lags: dict[bytes, tuple[float, float]] = {}
        self.heard_at: dict[bytes, float] = {}
        self._by_answer: dict[type[Any], RecentAnswers] = {
            m.DigestMatch: self.reads,
            m.Fetched: self.reads,
            m.Replicated: writes,
            m.Siblings: writes,
            m.GetDone: self.gets,
            m.PutDone: RecentAnswers(),
        }

    def answered(self, peer: bytes, kind: type[Any], seconds: float, now: float) -> None:
        """Record how long a peer took to send an answer of this type."""
        recent = self._by_answer.get(kind)
        if recent is None:
            return
        self.heard_at[peer] = now
        if peer in self._round_trips.rising:
            # The peer's latest probes were slow, and a few more would raise its distance. If this
            # answer is clearly quicker, those probes were only delayed by a queue, and
            # ``refute_rise`` drops them.
            self._round_trips.refute_rise(peer, seconds)
        if self._round_trips.distances:
            # Take off the peer's distance.
            seconds = self._round_trips.beyond(peer, seconds)
            # Up to ``NEAR_SECONDS`` (10 ms), a coordinator cannot have waited for a far owner: a
            # member with so short a round trip counts as near.
            if seconds > NEAR_SECONDS and kind in (m.GetDone, m.PutDone):
                # Take off the coordinator's own wait, too. ``patience(0.0)`` is two round trips to
                # the farthest member.
                seconds -= self._round_trips.patience(0.0)
                if seconds <= 0:
                    return  # It has asked far owners, which says nothing about its own speed.
        if seconds > recent.late:
            self._average(peer, seconds - recent.usual, now)
        elif peer in self.lags:
            self._average(peer, 0.0, now)
        recent.samples.append(seconds)
        recent.due -= 1
        if recent.due <= 0:
            recent.recompute()

    def laggards(
        self, peers: Iterable[NodeId], now: float, tolerance: float = 0.0
    ) -> dict[NodeId, float]:
        """The peers that lag clearly more than the quickest of these peers, each with its lag.

        A peer is returned if its lag exceeds twice the smallest lag plus ``tolerance`` seconds. The
        routing of puts passes a tolerance, so that a put avoids the key's first owner only for a
        clear gain. The reason is that puts at two different coordinators may become siblings.
        """
        lag_of = {}
        queueing = 0
        for peer in peers:
            lag, expires = self.lags.get(peer, (0.0, inf))
            lag_of[peer] = lag if now < expires else 0.0
            queueing += 1 if lag_of[peer] > QUEUEING_SECONDS else 0
        if 2 * queueing > len(lag_of):
            return {}  # the ring is overloaded
        similar_lag_max = 2 * min(lag_of.values(), default=0.0) + tolerance
        return {peer: lag for peer, lag in lag_of.items() if lag > similar_lag_max}

    def forget(self, peer: bytes) -> None:
        """Drop what is known of a peer whose connection has ended."""
        self.lags.pop(peer, None)
        self.heard_at.pop(peer, None)

    def _average(self, peer: bytes, excess: float, now: float) -> None:
        """Move a peer's lag halfway to ``excess``, and drop it once it is negligible."""
        # An expired lag counts too: one timely answer halves it, as it would a current one.
        before, _ = self.lags.pop(peer, (0.0, now))
        lag = (before + excess) / 2
        if lag > MARGIN_SECONDS / 2:
            self.lags[peer] = lag, now + min(lag * LAG_LIFETIMES, LAG_SECONDS_MAX)
