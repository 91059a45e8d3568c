"""Round trips: how far away each member is, without the time that answers spend in queues.

As in BBR (Cardwell and others, 2016), the estimate is a minimum, because a queue or a pause can
only make an answer later. Members time the probes of their failure detector. Clients time the
message in which they ask a member which features of the protocol it supports. Requests use the
result to ask near owners first, and to extend their timeouts for far owners.

Rules:
    - A quicker answer lowers the estimate at once.
    - The estimate rises only if several answers in a row were slower than the estimate, and all
      took equally long. A longer route delays all answers alike, and a queue does not. If any
      request is answered more quickly meanwhile, the cause was a queue, and no further probes are
      needed to find that out.
    - A member's *distance* is its round trip, or 0 within ``NEAR_SECONDS``. So in a local network
      all members are equally near, and no timeout is extended.
    - Timeouts are constants that suit a local network. ``patience`` extends one by twice the
      distance of the farthest peer that is awaited: with a peer at 80 ms, 30 ms become 190 ms. A
      coordinator has to ask other members before it can answer, so a wait for a coordinator is
      extended twice (``forward_late``).
    - The calling threads of a client read the distances, and lower them, without a lock. So the
      dict ``distances`` is replaced as a whole, and never changed in place.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from itertools import repeat
from math import inf
from typing import Final

from dynamokv import limits

NEAR_SECONDS: Final = 0.01
"""A member with a round trip up to this long counts as near. Even in the same rack, a busy process
may wait that long for its GIL."""

ROUND_TRIP_SECONDS_MAX: Final = 1.0
"""No network route takes longer, so a slower answer has waited in a queue, and is ignored. That
also limits how far a timeout can be extended."""

ALIKE_FACTOR: Final = 1.25
"""Two round trips count as alike if the longer is at most this multiple of the shorter, plus
``NEAR_SECONDS``."""

SAMPLES: Final = 4
"""How many answers it takes to confirm a member's first distance, or to raise its distance."""

SPREAD_FACTOR: Final = 1.1
"""Answers took equally long if the slowest is within this ratio of the quickest."""

PATIENCE_ROUND_TRIPS: Final = 2
"""By how many round trips a timeout is extended: one for the answer, and one for jitter or a lost
packet."""


class RoundTrips:
    """The round trips from one process to the members.

    Attributes:
        seconds: the estimated round trip to each member that has been measured.
        distances: the round trips of only those members that are not near. Empty in a local
            network.
        farthest: the largest distance, or 0.
        forward_late: seconds after which the answer to a forwarded request is late.
        rising: for each member whose latest answers were much slower than its estimate, the
            durations of these answers.
    """

    def __init__(self) -> None:
        self.seconds: dict[bytes, float] = {}
        self.distances: dict[bytes, float] = {}
        self.farthest = 0.0
        self.forward_late = limits.FORWARD_LATE_SECONDS
        self.rising: dict[bytes, list[float]] = {}
        self._samples: dict[bytes, int] = {}  # how often each member has been measured

    def measure(self, peer: bytes, seconds: float) -> bool:
        """Record the time of an answer that the peer could give without any work, such as the
        answer to a probe. Returns whether to measure again at once, because a pause may have made a
        new member seem far."""
        if seconds > ROUND_TRIP_SECONDS_MAX:
            return False
        known = self.seconds.get(peer, inf)
        slower = self.rising.pop(peer, [])
        self._set(peer, min(seconds, known))
        if seconds > _alike(known):
            slower = [*slower, seconds][-SAMPLES:]
            if len(slower) == SAMPLES and max(slower) <= SPREAD_FACTOR * min(slower):
                self._set(peer, min(slower))
            else:
                self.rising[peer] = slower
        self._samples[peer] = samples = self._samples.get(peer, 0) + 1
        return samples < SAMPLES and peer in self.distances

    def refute_rise(self, peer: bytes, seconds: float) -> None:
        """Drop the peer's slow answers, if a request has been answered clearly sooner."""
        if SPREAD_FACTOR * seconds < self.rising.get(peer, [0.0])[-1]:
            self.rising.pop(peer, None)

    def beyond(self, peer: bytes, seconds: float) -> float:
        """By how much an answer that took ``seconds`` was slower than the peer's distance. An
        answer that was quicker than the distance lowers the distance."""
        distance = self.distances.get(peer, 0.0)
        if seconds < distance:
            self._set(peer, seconds)
        return max(0.0, seconds - distance)

    def patience(self, seconds: float, peers: Iterable[bytes] | None = None) -> float:
        """How long to wait for these peers, if ``seconds`` is right in a local network. Without
        ``peers``, the wait is for any member."""
        if peers is None or not self.distances:
            return seconds + PATIENCE_ROUND_TRIPS * self.farthest
        distance = max(map(self.distances.get, peers, repeat(0.0)), default=0.0)
        return seconds + PATIENCE_ROUND_TRIPS * distance

    def ranks[PeerId: bytes](
        self, peers: Iterable[PeerId], lags: Mapping[PeerId, float]
    ) -> dict[PeerId, float]:
        """A sort key for each peer: 0 for the nearest peer and for those about as near, and the
        distance for all others. A peer's entry in ``lags``, the seconds by which its recent answers
        were late, is added to its distance first."""
        distances = self.distances
        costs = {peer: distances.get(peer, 0.0) + lags.get(peer, 0.0) for peer in peers}
        limit = _alike(min(costs.values(), default=0.0))
        return {peer: cost if cost > limit else 0.0 for peer, cost in costs.items()}

    def to_majority(self, owners: Collection[bytes]) -> float:
        """The distance within which a majority of these owners lies."""
        return sorted(map(self.distances.get, owners, repeat(0.0)))[len(owners) // 2]

    def forget(self, peer: bytes) -> None:
        """Drop a former member."""
        self._set(peer, 0.0)
        for known in (self.seconds, self.rising, self._samples):
            known.pop(peer, None)

    def _set(self, peer: bytes, seconds: float) -> None:
        self.seconds[peer] = seconds
        if self.distances.get(peer, 0.0) != (seconds if seconds > NEAR_SECONDS else 0.0):
            changed = self.distances | {peer: seconds}
            far = {member: trip for member, trip in changed.items() if trip > NEAR_SECONDS}
            self.distances = far
            self.farthest = max(far.values(), default=0.0)
            self.forward_late = self.patience(self.patience(limits.FORWARD_LATE_SECONDS))


def _alike(seconds: float) -> float:
    """The longest round trip that is like this one."""
    return ALIKE_FACTOR * seconds + NEAR_SECONDS
