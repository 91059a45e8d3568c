"""Whether a holder's leases pay: the reads that they save, against what they cost.

The unit is a quorum read that was not made. A write costs a part of that, because it waits for the
slowest holder, and so does a renewal.
"""

from __future__ import annotations

from typing import Final

COST: Final = 0.25
"""Of a write, and of a renewal."""

TRIAL_COST: Final = 1.0
"""Of a write, until leases begin. They begin only where reads outnumber writes, because a read
soon after a write saves nothing."""

ADVANCE: Final = 500.0
"""What leases may cost before the first copies are hit."""

SAVINGS_MAX: Final = 5000.0
"""What earlier hits may pay for, such as a burst of writes."""

PAUSE_SECONDS: Final = (1.0, 16.0)
"""The least and the most time without leases, after they have cost more than they saved."""


COPIES_PER_SECOND: Final = 1000
COPIES_AT_ONCE: Final = 4096
"""The token bucket of new keys in the table. Reads of keys that are never read again must not each
pay for one, and displace the others. Each hit in the table earns another."""


class Balance:
    """The account of one holder.

    Args:
        least: leases begin when they would have saved so much.

    Attributes:
        pays: leases are worth asking for.
    """

    def __init__(self, least: float) -> None:
        self.pays = False
        self._least = least
        self._amount = self._paused_until = 0.0
        self._pause = PAUSE_SECONDS[0]

    def estimate(self, reads: int, writes: int, now: float) -> None:
        """Account for a time without leases, as if each read could have been saved."""
        self._add(reads - writes * TRIAL_COST)
        if self._amount <= 0:
            self.pays, self._amount = False, 0.0
        elif not self.pays and self._amount >= self._least and now >= self._paused_until:
            self.pays, self._amount = True, ADVANCE

    def count(self, hits: int, writes: int, renewals: int, now: float) -> None:
        """Account for a time with leases."""
        self._add(hits - (writes + renewals) * COST)
        if self._amount >= 2 * ADVANCE:
            self._pause = PAUSE_SECONDS[0]
        elif self._amount < 0:
            self.pays, self._amount, self._paused_until = False, 0.0, now + self._pause
            self._pause = min(2 * self._pause, PAUSE_SECONDS[1])

    def _add(self, amount: float) -> None:
        self._amount = min(self._amount + amount, SAVINGS_MAX)
