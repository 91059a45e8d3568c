"""Spreads the results of tombstone collection, so that a member that has missed or lost them can
catch up. An owner that has missed a round of collection may still hold deleted values, and does not
know that their tombstones are gone. So members tell each other how far they have come.

A *statement*, the message ``Horizons``, has the sender's Merkle roots and these times:

    - Its *write watermark*: it has promised to create no write below this time.
    - The *horizon* of each partition: the owners have agreed on all writes below it. So an unknown
      version below it must have been deleted, and is refused.
    - The *collected* time of each partition: all owners have such a horizon, so older tombstones
      may go.

A member whose horizon is behind adopts the peer's if both hold the same records. Otherwise it may
hold deleted values, which ``Resync`` removes first.

The tombstone collector sends a statement over each new connection, and now and then to a random
member. The lists in a statement are parallel, with one entry for each partition. A statement only
describes its sender at the time of sending. So it stays true even if the sender has lost data
since.

``on_horizons`` first takes over the peer's watermark. Then it compares the horizons by partition:
    - This member's horizon is lower, and the roots are equal: set a *fence*, which refuses unknown
      writes below the peer's horizon. Once the queued writes are applied, ``on_write_barrier``
      compares again, and adopts the horizon or lifts the fence.
    - This member's horizon is lower, and the roots differ: resynchronize. A later statement tries
      again.
    - The horizons are equal: take over the peer's collected time.
    - This member's horizon is higher: answer with a statement.
"""

from __future__ import annotations

from dynamokv.ports import Row
from dynamokv.protocol.base.effects import Effect, Send, Write, WriteBarrier
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.tombstone_gc.resync import Resync
from dynamokv.protocol.repair.tombstone_gc.sweeper import TombstoneSweeper
from dynamokv.types import NodeId
from dynamokv.wire.messages.rounds import Horizons


class HorizonGossip:
    """Sends the horizons of one member, and handles those of others."""

    def __init__(self, state: NodeState, sweeper: TombstoneSweeper, resync: Resync) -> None:
        self.state = state
        self.sweeper = sweeper
        self.resync = resync

    def greet(self, peer: NodeId) -> list[Effect]:
        """The first statement over a new connection. It is sent even if this member has no
        watermark, because a peer that copies a partition from it waits for a statement before it
        counts its copy as done."""
        return self.show(peer) or [Send(peer, self._statement([]))]

    def show(self, peer: NodeId) -> list[Effect]:
        """Send this member's horizons of the partitions that the peer owns too. Without a watermark
        there is nothing to send."""
        horizons = self.state.horizons
        if not horizons.watermark:
            return []
        shared = [p for p in horizons.adopted if self._both_own(p, peer)]
        return [Send(peer, self._statement(sorted(shared)))]

    def show_to_random_member(self) -> list[Effect]:
        """Send the horizons to a random member that is up."""
        peers = sorted(self.state.peers.up - {self.state.node_id})
        return self.show(peers[int(self.state.rng.random() * len(peers))]) if peers else []

    def _statement(self, partitions: list[int]) -> Horizons:
        horizons = self.state.horizons
        return Horizons(
            epoch=self.state.ring.epoch,
            watermark=horizons.watermark,
            partitions=partitions,
            horizons=[horizons.adopted[p] for p in partitions],
            collected=[horizons.collected.get(p, 0) for p in partitions],
            trees=[self.state.trees.root(p) or b"" for p in partitions],  # the Merkle roots
        )

    def on_horizons(self, peer: bytes, message: Horizons) -> list[Effect]:
        """Catch up where the peer's statement is ahead, and answer where it is behind."""
        state = self.state
        ring = state.ring
        horizons = state.horizons
        if not ring.is_member(peer):
            state.counters["unexpected_messages"] += 1
            return []
        if state.health.holds_off_writes:
            return []  # Statements are repeated, and each would queue a write for a stalled disk.
        # In a move to this member, only the copies of owners in ``heard`` count. That ensures that
        # this member has adopted their watermarks before it becomes an owner.
        horizons.heard.add(peer)
        rows = self._adopt_watermark(message.watermark, max(message.horizons, default=0))
        effects: list[Effect] = []
        # ``same``: the indexes of the partitions whose horizons this member may be able to adopt.
        same = self._fence_or_resync(peer, message)
        if rows or same:
            # The event ``WriteBarrier`` brings that part of the statement to ``on_write_barrier``,
            # when all queued writes are applied.
            then = WriteBarrier(peer, _part(message, same), horizons.fences_set) if same else None
            effects.append(Write(state.reader.stage(rows), then, synced=bool(rows)))
        ours = horizons.adopted  # this member's horizons, by partition
        theirs = list(zip(message.partitions, message.horizons, strict=True))
        # Where the horizons are equal, take over the peer's collected time. ``agrees`` checks that
        # both members' topologies name the same owners.
        equal = {
            p: collected
            for (p, horizon), collected in zip(theirs, message.collected, strict=True)
            if horizon == ours.get(p) and ring.agrees(p, message.epoch)
        }
        # The answer names only horizons that are above the peer's, so it is not answered in turn.
        lower = [p for p, horizon in theirs if horizon < ours.get(p, 0)]
        ahead = [p for p in lower if ring.agrees(p, message.epoch) and self._both_own(p, peer)]
        effects += self.collect(equal)
        return effects + ([Send(peer, self._statement(ahead))] if ahead else [])

    def _adopt_watermark(self, watermark: int, agreed: int) -> list[Row]:
        """Adopt a peer's write watermark. If that is too far ahead of the clock, adopt only
        ``agreed``, the peer's highest horizon. Returns the rows to write."""
        state = self.state
        if watermark <= state.horizons.watermark:
            return []
        if not state.ring.owns_data:
            # A member that owns nothing yet took no part in the promise, but has to keep it once it
            # is an owner. So it advances its hybrid logical clock, however far ahead the watermark
            # is.
            state.hybrid.pass_by(watermark)
        elif not state.hybrid.observe(watermark, state.clock.wall_ms()):
            # The clock has refused the watermark as too far ahead, and a peer's wrong clock must
            # not advance this one.
            if agreed <= state.horizons.watermark:
                return []
            # But a horizon needs the promise of every member. So this member once made that
            # promise, and has lost it, as in a restore. Unless it promises again, the others drop
            # its new writes as deleted.
            watermark = agreed
            state.hybrid.pass_by(watermark)
            state.counters["promises_recalled"] += 1
        return state.horizons.promise(watermark)

    def _fence_or_resync(self, peer: bytes, message: Horizons) -> list[int]:
        """Handle the partitions whose horizons are behind the peer's: fence those with the same
        records, and resynchronize the others. Returns the fenced ones' indexes in the message."""
        ring = self.state.ring
        horizons = self.state.horizons
        same = []
        for at, (partition, root) in enumerate(zip(message.partitions, message.trees, strict=True)):
            horizon = message.horizons[at]
            if horizon <= horizons.adopted.get(partition, 0) or not self._both_own(partition, peer):
                continue
            if not ring.agrees(partition, message.epoch) or ring.is_moving(partition):
                continue
            if self.state.trees.root(partition) == root:
                # A *fence* refuses unknown writes below the horizon for a while. Such a write may
                # be queued for the disk already, so ``on_write_barrier`` compares the roots again.
                horizons.fence(partition, horizon, peer)
                same.append(at)
            else:
                self.state.counters["behind"] += 1
                self.resync.begin(peer, partition, horizon)
        return same

    def on_write_barrier(self, peer: bytes, message: Horizons, fences_set: int) -> list[Effect]:
        """All writes from before the fence are applied. Adopt the horizons of partitions that still
        equal the peer's."""
        state = self.state
        horizons = state.horizons
        rows: list[Row] = []
        times: dict[int, int] = {}
        for at, partition in enumerate(message.partitions):
            horizon = message.horizons[at]
            # The fence must have stood throughout. ``fences_set`` is the number of fences that had
            # been set when the statement was received.
            if not horizons.is_fenced(partition, horizon, peer, fences_set):
                continue
            if state.trees.root(partition) == message.trees[at]:
                rows.append(horizons.adopt(partition, horizon))
                times[partition] = message.collected[at]
            else:
                horizons.lift(partition, horizon, peer)
        state.counters["horizons_taken_over"] += len(rows)
        if not rows:
            return []
        return [Write(state.reader.stage(rows), synced=True), *self.collect(times)]

    def collect(self, times: dict[int, int]) -> list[Effect]:
        """All owners have these horizons, by partition. Sweep the rows that are dead below them."""
        rows: list[Row] = []
        for partition, time in times.items():
            if risen := self.state.horizons.collect(partition, time):
                rows += risen
                self.sweeper.begin(partition)
        return [Write(self.state.reader.stage(rows))] if rows else []

    def _both_own(self, partition: int, peer: bytes) -> bool:
        owners = self.state.ring.owners_of(partition)
        return self.state.node_id in owners and peer in owners


def _part(message: Horizons, indexes: list[int]) -> Horizons:
    """The statement, reduced to the partitions at these indexes."""
    return message._replace(
        partitions=[message.partitions[at] for at in indexes],
        horizons=[message.horizons[at] for at in indexes],
        collected=[message.collected[at] for at in indexes],
        trees=[message.trees[at] for at in indexes],
    )
