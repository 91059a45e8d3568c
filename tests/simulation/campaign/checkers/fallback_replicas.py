"""A receipt tells who stood in: nobody, except at the sloppy levels. In the end, whoever it names
as hinted has what it missed, before anybody has read it.

Knows: receipts, the owners of a row in the ring of the receipt, and what they hold when all hints
are gone. That they do go is looked at by ``quiet_phase.py``.
"""

from __future__ import annotations

from dynamokv.ring.record import replicas_of
from dynamokv.types import SLOPPY, NodeId
from dynamokv.wire.messages import GetDone
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.history import Acknowledged, Checker, Read
from tests.simulation.campaign.key_history import KeyHistory, Seen


class StandInsAreTold(Checker):
    """Held at every receipt whose owners are known."""

    def on_acknowledged(self, told: Acknowledged) -> None:
        """Only the sloppy levels count others than owners, and say so."""
        asked, done = told.asked, told.done
        if not told.owners:
            return
        holders = replicas_of(told.owners)
        owners = [replica for replica in done.replicas if replica in holders]
        others = len(done.replicas) - len(owners)
        if not done.sloppy:
            # Names whose owners have parted meanwhile are still answered together.
            if others and len(done.contexts) == 1 and done.contexts[0] not in told.history.parted:
                self._report(told, f"counts {others} that are no owners, and is not called sloppy")
        elif not (asked.sloppy and asked.level in SLOPPY):
            self._report(told, "counts stand-ins where owners were asked for")

    def on_read(self, read: Read, history: KeyHistory, seen: Seen, done: GetDone) -> None:
        """Only the sloppy levels ask stand-ins, and only an owner can call a key missing."""
        if done.sloppy and not read.may_be_sloppy:
            self.report(Rule.HINTS, read.key, "a strict read has counted stand-ins")
        if not (done.has_owner or seen.known):
            self.report(Rule.HINTS, read.key, "is called missing, but no owner has answered")

    def handed_over(self, key: bytes, history: KeyHistory, copies: dict[NodeId, bytes]) -> None:
        """No member has hints any more; ``copies``: what the owners of a row hold, by
        their ids."""
        if not self.durable:
            return
        for target, promised in history.promised.items():
            # What was noted on a disk that is lost is not delivered: reads repair it.
            excused = history.excused | history.collected
            missed = promised & ~excused & ~history.seen(copies.get(target)).known
            if target in copies and missed:
                text = f"{target.hex()[:8]} was never given {history.labels(missed)}"
                self.report(Rule.HINTS, key, text)

    def _report(self, told: Acknowledged, text: str) -> None:
        self.report(Rule.HINTS, told.asked.key, f"the receipt for {told.asked.value!r} {text}")
