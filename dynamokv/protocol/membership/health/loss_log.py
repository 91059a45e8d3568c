"""Loss log: warns when the ring goes on without most voters, or most copies of a partition.

``Lifecycle`` passes each new topology to ``on_record``. ``alerts.losses`` describes what the ring
has lost with that topology. The health log calls ``warnings`` to fetch the delayed warnings.

A program may run several members in memory, without data directories. When it ends, it closes them
one by one, and the last member sees the others as lost. That deserves no warning, because the ring
is about to end too. So a ring in memory logs a loss at INFO, and warns only if it still runs a
moment later. A forced recovery always causes a warning at once.
"""

from __future__ import annotations

from typing import Final

from dynamokv.ports import Clock
from dynamokv.protocol.base.effects import Effect, Report
from dynamokv.protocol.membership.health.alerts import losses
from dynamokv.ring.record import RingRecord

GOES_ON_SECONDS: Final = 5.0
"""How long a ring in memory delays its warning: longer than closing two more members can take."""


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
        """Return the delayed warnings that have become due, and forget them."""
        before = self._due
        self._due = {text: at for text, at in self._due.items() if at > now}
        return [Report("ring", "WARNING", text) for text in before if text not in self._due]
