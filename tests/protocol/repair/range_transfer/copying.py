"""A member that copies partitions, among owners that are only names."""

from __future__ import annotations

from typing import Any

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.repair.range_transfer.incoming_partitions import IncomingPartitions
from dynamokv.ring.record import RingRecord
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from tests.protocol.fakes import Store
from tests.protocol.single_node import Bench
from tests.ring import rings
from tests.ring.records import newcomer, ring_record, with_all_voters

NEW = rings.node_id(3)
PARTITION = 2


def moving_ring(*, joint: bool = False) -> RingRecord:
    """Three owners everywhere. A fourth member takes the place of the last one in PARTITION."""
    ring = with_all_voters(ring_record(3, partitions=8)).with_member(newcomer(3))
    ring = ring.begun({PARTITION: (*ring.owners[PARTITION][:2], NEW)})
    return ring.joint([PARTITION]) if joint else ring


class Copying(Bench):
    """The next owner, connected to all members."""

    owners_have_all = True
    """So no leftovers wait for a handoff."""

    def __init__(
        self,
        ring: RingRecord | None = None,
        *,
        node_id: NodeId = NEW,
        store: Store | None = None,
        **settings: Any,
    ) -> None:
        ring = ring or moving_ring()
        mine = ring.member(node_id)
        assert mine is not None
        super().__init__(node_id, ring, store=store, **{"address": mine.address, **settings})
        self.durable()
        self.owners = [owner for owner in ring.owners[PARTITION] if owner != node_id]
        for member in ring.members:
            if member.node_id != node_id:
                self.peer_up(member.node_id)
                self.state.horizons.heard.add(member.node_id)

    def step(self, event: e.Event) -> list[e.Effect]:
        for partition in self.state.custody.owed() if self.owners_have_all else ():
            self.state.custody.on_receipt(partition, b"")
        return super().step(event)

    @property
    def copies(self) -> IncomingPartitions:
        return self.node.life.transfers

    def settle(self, seconds: float = 0.1) -> list[e.Effect]:
        """Let it work for so long, on a disk that takes everything. Returns all effects."""
        effects: list[e.Effect] = []
        for _ in range(round(seconds / 0.02)):
            effects += self.after(0.02)
            effects += self.durable()
            effects += self.last
        return effects

    def equals(self, *owners: NodeId) -> None:
        """Anti-entropy has found the copy equal to those of these owners."""
        for owner in owners:
            self.copies.on_equal(owner, PARTITION)


def reports(effects: list[e.Effect]) -> list[m.CopyReport]:
    sends = [effect for effect in effects if type(effect) is e.Send]
    return [send.message for send in sends if type(send.message) is m.CopyReport]
