"""Hedged reads: when a waiting read asks one more owner, and how often it may.

A hedge cuts the tail latency of reads (Dean and Barroso, "The Tail at Scale", 2013), at the price
of redundant work. Without a budget, hedging doubles the load of a ring that is slow because it is
overloaded (scylladb/scylladb#3156).

This class holds only the policy. ``AnswerTimes`` passes it the times of recent reads (``adapt``). A
read sets its timer by ``delay`` or ``early``, and takes a token from ``budget`` for each hedge.

Rules:
    - A read is late after the 95th percentile of this node's recent answer times. The delay is at
      least a floor and at most the setting ``hedge_after``. The round trips to far owners are left
      out here, and added for each read.
    - A read that asks a *lagging* peer, whose recent answers were late, is hedged early: as soon as
      the answer is an *outlier*, at about twice the usual time. The percentile would be a poor
      guide for such a read, because that peer's own slow answers may have raised it.
    - A token bucket limits hedges to a tenth of the reads. Without a token, the read waits for the
      owners that it asked, and tries again after twice the delay.
    - An owner that still owes a late answer is asked last by new reads, which avoids their hedges.
"""

from __future__ import annotations

from typing import Final

from dynamokv import limits
from dynamokv.protocol.overload.retry_budget import RetryBudget

PERCENTILE: Final = 0.95
"""At this value, normal operation uses half of the hedging budget."""

EARLY_TOKENS: Final = limits.HEDGE_BURST / 2
"""An early hedge is made only while the hedging budget has at least this many tokens.

So early hedges leave these tokens for reads that wait for a frozen peer.
"""


class Hedging:
    """The hedging policy of one node.

    Attributes:
        delay: seconds after which the answer of a near owner is late.
        percentile: the 95th percentile of the times of recent reads, which is ``delay`` without its
            lower and upper bounds; 0 until it is known.
        budget: tokens for asking one more owner.
    """

    def __init__(self, hedge_after: float) -> None:
        self.delay = hedge_after
        self.percentile = 0.0
        self.budget = RetryBudget(limits.HEDGE_SHARE, limits.HEDGE_BURST)
        self._longest = hedge_after

    def adapt(self, ordered: list[float]) -> None:
        """Take the delay from the sorted times of recent reads."""
        self.percentile = late = ordered[int(PERCENTILE * len(ordered))]
        self.delay = min(self._longest, max(limits.HEDGE_FLOOR_SECONDS, late))

    def early(self, outlier: float, delay: float) -> float:
        """The delay for a read that asks a lagging peer, in the place of the normal ``delay``.

        Args:
            outlier: seconds after which the answer is an outlier.
        """
        if self.budget.tokens < EARLY_TOKENS:
            return delay
        return min(delay, max(limits.HEDGE_FLOOR_SECONDS, outlier))
