"""Retry budget: a token bucket that limits extra work to a share of all work.

Retries have one such bucket, and hedged reads, which ask one more owner when an answer is late,
have another. The buckets ensure that they cannot multiply the load of an overloaded ring. Each
request earns ``share`` of a token, and each extra message costs a whole one. So the bucket needs no
clock. It holds at most ``burst`` tokens.
"""

from __future__ import annotations


class RetryBudget:
    """A token bucket that starts full.

    Attributes:
        tokens: extra work that is allowed now.
        refused: extra work that was refused for lack of tokens.
    """

    __slots__ = ("burst", "refused", "share", "tokens")

    def __init__(self, share: float, burst: float) -> None:
        self.share = share
        self.burst = burst
        self.tokens = burst
        self.refused = 0

    def earn(self) -> None:
        self.tokens = min(self.burst, self.tokens + self.share)

    def spend(self, wanted: int) -> int:
        """Take up to ``wanted`` tokens. Returns how many were granted."""
        granted = min(wanted, int(self.tokens))
        self.tokens -= granted
        self.refused += wanted - granted
        return granted
