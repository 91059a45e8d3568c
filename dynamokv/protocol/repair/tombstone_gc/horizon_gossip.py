"""Horizon gossip: members exchange their horizons and write watermarks, so that a member that is
behind can catch up.

Rules:
    - If a member is behind, but holds the same records as a peer that is not, it adopts the peer's
      horizon. It sets a fence first, and compares again when all earlier writes are applied.
      Otherwise an old write in progress could slip in below the horizon.
    - If a member is behind and holds other records, it is resynchronized from the peer
      (``resync``).
    - If a member receives a horizon that is behind its own, it answers with its own, once.
    - A member that owns nothing yet adopts any write watermark, whatever its own clock shows. It
      took no part in the rounds that set it. Its copy of a partition counts only with the
      watermarks of the owners that it was compared with.
    - Other members have made their own promise. They ignore a watermark that is far ahead of their
      clock, because a peer's wrong clock must not advance theirs.
    - A horizon is different: every member has promised to create no write below it. If a member
      receives a horizon above its own watermark, it has lost that promise, with its disk or in a
      restore. It renews the promise however slow its clock is. Otherwise the others would drop its
      new writes as deleted.
    - A statement describes its sender at the time of sending. It remains valid if the sender has
      lost data since.
"""

from __future__ import annotations

from typing import Any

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
        """The first statement over a new connection, also without a watermark. So the peer knows
        that there is none."""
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
            self.state.ring.epoch,
            horizons.watermark,
            partitions,
            [horizons.adopted[p] for p in partitions],
            [horizons.collected.get(p, 0) for p in partitions],
            [self.state.trees.root(p) or b"" for p in partitions],
        )

    def on_horizons(self, peer: bytes, message: Horizons) -> list[Effect]:
        state, ring, horizons = self.state, self.state.ring, self.state.horizons
        if not ring.is_member(peer):
            state.counters["unexpected_messages"] += 1
            return []
        horizons.heard.add(peer)
        rows = self._watermark(message.watermark, max(message.horizons, default=0))
        effects: list[Effect] = []
        same = self._same(peer, message)
        if rows or same:
            then = WriteBarrier(peer, _part(message, same), horizons.drawn) if same else None
            effects.append(Write(self.state.reader.stage(rows), then, synced=bool(rows)))
        ours = horizons.adopted
        theirs = list(zip(message.partitions, message.horizons, strict=True))
        equal = {
            p: collected
            for (p, horizon), collected in zip(theirs, message.collected, strict=True)
            if horizon == ours.get(p) and ring.agrees(p, message.epoch)
        }
        lower = [p for p, horizon in theirs if horizon < ours.get(p, 0)]
        ahead = [p for p in lower if ring.agrees(p, message.epoch) and self._both_own(p, peer)]
        effects += self.collect(equal)
        return effects + ([Send(peer, self._statement(ahead))] if ahead else [])

    def _watermark(self, watermark: int, agreed: int) -> list[Row]:
        """Adopt a peer's write watermark, or at least the horizon that all have ``agreed`` upon.
        Returns the rows to write."""
        state = self.state
        if watermark <= state.horizons.watermark:
            return []
        if not state.ring.owns_data:
            state.hybrid.pass_by(watermark)
        elif not state.hybrid.observe(watermark, state.clock.wall_ms()):
            if agreed <= state.horizons.watermark:
                return []
            watermark = agreed
            state.hybrid.pass_by(watermark)
            state.counters["promises_recalled"] += 1
        return state.horizons.promise(watermark)

    def _same(self, peer: bytes, message: Horizons) -> list[int]:
        """Indexes of partitions in which this member is behind, and holds the same records.
        Resynchronize the partitions in which the records differ."""
        ring = self.state.ring
        horizons, same = self.state.horizons, []
        for at, (partition, root) in enumerate(zip(message.partitions, message.trees, strict=True)):
            horizon = message.horizons[at]
            if horizon <= horizons.adopted.get(partition, 0) or not self._both_own(partition, peer):
                continue
            if not ring.agrees(partition, message.epoch) or ring.is_moving(partition):
                continue
            if self.state.trees.root(partition) == root:
                horizons.fence(partition, horizon, peer)
                same.append(at)
            else:
                self.state.counters["behind"] += 1
                self.resync.begin(peer, partition, horizon)
        return same

    def on_write_barrier(self, peer: bytes, message: Horizons, drawn: int) -> list[Effect]:
        """All writes from before the fence are applied. Adopt the horizons of partitions that still
        equal the peer's."""
        state, horizons = self.state, self.state.horizons
        rows: list[Row] = []
        times: dict[int, int] = {}
        for at, partition in enumerate(message.partitions):
            horizon = message.horizons[at]
            if not horizons.is_fenced(partition, horizon, peer, drawn):
                continue
            if self.state.trees.root(partition) == message.trees[at]:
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
            risen = self.state.horizons.collect(partition, time)
            if risen:
                rows += risen
                self.sweeper.begin(partition)
        return [Write(self.state.reader.stage(rows))] if rows else []

    def _both_own(self, partition: int, peer: bytes) -> bool:
        owners = self.state.ring.owners_of(partition)
        return self.state.node_id in owners and peer in owners


def _part(message: Horizons, indexes: list[int]) -> Horizons:
    """The statement, reduced to the partitions at these indexes."""
    lists: tuple[list[Any], ...] = message[2:]
    parts = ([items[at] for at in indexes] for items in lists)
    return Horizons(message.epoch, message.watermark, *parts)
