"""Retry budget: a token bucket that limits extra work to a share of all work.

Requests earn the tokens, so the bucket needs no clock. An idle node saves no more than the burst.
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
