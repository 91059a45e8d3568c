"""Tells a lease holder that its event loop is blocked too often to hold leases.

Every write of a leased key waits until the holder has confirmed it. A holder whose application
blocks the event loop confirms late, and so slows the writers on all other hosts. One late timer
proves nothing, because a garbage collection can cause it. So a late renewal of the leases earns
strikes, and punctual renewals take them back slowly. The holder does without leases only while it
has many strikes.
"""

from __future__ import annotations

from typing import Final

LATE_SHARE: Final = 1 / 8
"""A renewal is late if its timer fires this share of the lease time after it was due."""

STRIKES_PER_DELAY: Final = 3
"""A renewal that is late while keys are written earns three strikes. Any other renewal takes one
strike back."""


class LoopLag:
    """The strikes of one holder.

    Attributes:
        is_high: whether the holder should hold no leases. It becomes true at the second late
            renewal in a short time, and stays true until all strikes are taken back.
    """

    def __init__(self) -> None:
        self.is_high = False
        self._strikes = 0

    def count_renewal(self, *, has_delayed_writes: bool) -> None:
        change = STRIKES_PER_DELAY if has_delayed_writes else -1
        self._strikes = min(max(self._strikes + change, 0), 2 * STRIKES_PER_DELAY)
        tolerated = 0 if self.is_high else STRIKES_PER_DELAY
        self.is_high = self._strikes > tolerated
