"""Loss log: warns when the ring goes on without most voters, or most copies of a partition.

``Lifecycle`` reports each new topology, ``alerts.losses`` words what it has cost, and the health
log fetches the ``warnings``.

A program that ends closes its members in memory (without data directories) one by one, and the last
of them sees the others as lost. But that ring does not go on. So a ring in memory notes a loss at
INFO, and warns only if it still runs a moment later. A forced recovery is always warned of at once.
"""

from __future__ import annotations

from typing import Final

from dynamokv.ports import Clock
from dynamokv.protocol.base.effects import Effect, Report
from dynamokv.protocol.membership.health.alerts import losses
from dynamokv.ring.record import RingRecord

GOES_ON_SECONDS: Final = 5.0
"""Longer than the slowest close of two more members."""


class LossLog:
    """One member's delayed warnings, each with its due time on the monotonic clock."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._due: dict[str, float] = {}

    def on_record(self, before: RingRecord | None, after: RingRecord) -> list[Effect]:
        """The log lines for this change of the topology."""
        if before is None:
            return []
        texts = losses(before, after)
        # ``recoveries`` counts the records that were forced without a majority of the voters.
        if after.recoveries > before.recoveries or any(it.durable for it in before.members):
            return [Report("ring", "WARNING", text) for text in texts]
        self._due |= dict.fromkeys(texts, self._clock.monotonic() + GOES_ON_SECONDS)
        return [Report("ring", "INFO", text) for text in texts]

    def warnings(self, now: float) -> list[Effect]:
        """Those that have become due."""
        before = self._due
        self._due = {text: at for text, at in self._due.items() if at > now}
        return [Report("ring", "WARNING", text) for text in before if text not in self._due]
