"""The rule for letting go, asserted at every deletion of a row or a hint.

A member may delete its copy of a write only if, at that moment, one of these stores has the write
or one that replaced it:

- its own, in another row or hint;
- that of an owner of the key, as a row;
- that of a durable member which stays in the ring, as a hint;
- that of a former member, where ``rescue`` finds it.

Otherwise the write must have expired, be a tombstone that an owner collects, or never be
acknowledged. An owner is one by the topology of the deleting member, which may be cut off and
cannot know better, or by a later one. The checker reads the stores, and believes no member.

Limits:
    - A store may lose a write after its receipt. So one from which a fault takes writes counts with
      all that it has ever written. In a lossy run, each store does.
    - An older copy has lost its write watermark. Until it hears from a peer, a slow clock may date
      its writes below that, and they count as collected. The manual asks for a ``tombstone_grace``
      above any clock skew, which runs do not have.
    - Of a write that ``History`` does not follow, as a counter's, the vector clock is believed.
    - Atomic keys need no custody, because a majority has them (``protocol/replica/custody.py``).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Iterator, Sequence

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.causality.vector_clock import Dot, covers
from dynamokv.ports import Row
from dynamokv.protocol.base import effects as e
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.ring.record import MemberState, RingRecord, addresses_of
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.types import NodeId
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.history import Acknowledged, Checker, History
from tests.simulation.campaign.stores import Store, copy_in, records_of


def owners_in(topology: RingRecord, key: bytes) -> set[NodeId]:
    """The members that own a row, or to which it is moving."""
    partition = row_keys.partition_of(key)
    move = topology.moves[partition]
    return {*topology.owners[partition], *(move.next_owners if move else ())}


class Custody(Checker):
    """Also a watcher of a cluster, after the one that tells ``history`` of new writes.

    Attributes:
        destroyed: the members whose disks are gone for ever.
        topologies: each that was the newest one, in order.
        stores: those of all present and former members.
        collected: by row key, the dead records that an owner has deleted.
    """

    def __init__(
        self,
        history: History,
        happened: Counter[str],
        destroyed: Container[NodeId],
        *,
        durable: bool,
    ) -> None:
        super().__init__(history.report, durable=durable)
        self.history, self.happened, self.destroyed = history, happened, destroyed
        self.topologies: list[RingRecord] = []
        self.stores: dict[tuple[Machine, NodeId], Store] = {}
        self.collected: dict[bytes, set[bytes]] = defaultdict(set)
        self._abandoned: dict[tuple[bytes, Dot], str] = {}

    def watch(self, process: Process, _event: e.Event | None, effects: list[e.Effect]) -> None:
        """One step."""
        state = process.state
        if process.committer is None or (topology := state.ring.topology) is None:
            return
        if (store := self.stores.get((process.machine, state.node_id))) is None:
            store = self.stores[process.machine, state.node_id] = Store(process)
        store.process, store.disk = process, process.machine.disk
        if not self.topologies or topology.epoch > self.topologies[-1].epoch:
            self.adopt(topology)
        for effect in effects:
            if type(effect) is e.Write:
                self._on_write(store, effect.rows)
            elif type(effect) is e.DropRange:
                self._let_go(store, dict(store.scan(*effect)), "drops")
        if process.core.life.has_handed_over and not store.is_discarded:
            store.is_discarded = True
            rows = store.scan(b"", row_keys.END_OF_DATA) + store.hints()
            self._let_go(store, dict(rows), "discards")

    def adopt(self, topology: RingRecord) -> None:
        """Some member has a newer topology than all others."""
        self.topologies.append(topology)

    def on_copy(self, store: Store, key: bytes, record: bytes) -> None:
        """A member writes a row or a hint."""
        if self.has_forgotten(store) and not store.process.state.horizons.heard:
            self._excuse_backdated(store, key, record)
        store.written[key].add(record)

    def _excuse_backdated(self, store: Store, key: bytes, record: bytes) -> None:
        promised = max(it.process.state.horizons.watermark for it in self.stores.values())
        new = {*records.dots_of(record)}.difference(*map(records.dots_of, store.written[key]))
        if backdated := {dot for dot in new if dot.time < promised}:
            history = self.history.of(key)
            self.collected[key].add(record)
            history.collected |= sum(it.bit for it in history.minted if it.version.dot in backdated)
            self.history.lost_a_copy()

    def on_acknowledged(self, told: Acknowledged) -> None:
        """A receipt may arrive after the last copy has gone."""
        key = told.asked.key
        if told.minted and (text := self._abandoned.get((key, told.minted.version.dot))):
            self.report(Rule.CUSTODY, key, text)

    def lacking(self, key: bytes, dots: set[Dot], copies: Iterable[bytes | None]) -> set[Dot]:
        """Those writes that none of these records has, or has replaced. Reads as few as it can."""
        history, copies = self.history.of(key), filter(None, copies)
        while dots and (record := next(copies, None)):
            dots = dots.difference(records.dots_of(record))
            dots -= {
                dot
                for dot in dots
                if (
                    history.by_dot[dot].bit & history.seen(record).replaced
                    if dot in history.by_dot
                    else covers(records.context_of(record), dot)
                )
            }
        return dots

    def is_in_ring(self, store: Store) -> bool:
        return store.node_id in addresses_of(self.topologies[-1])

    def can_be_rescued(self, store: Store) -> bool:
        is_gone = store.is_discarded or store.node_id in self.destroyed
        return store.is_durable and not is_gone and not self.is_in_ring(store)

    def has_forgotten(self, store: Store) -> bool:
        return store.process.name in self.history.forgot_ns

    def _on_write(self, store: Store, rows: Sequence[Row]) -> None:
        deleted = {}
        for at, value in rows:
            key, record = copy_in(at, value)
            if record and not row_keys.is_atomic_row(key):
                self.on_copy(store, key, record)
            elif value is None and (row_keys.is_data_row(at) or at.startswith(row_keys.HINTS)):
                deleted[at] = store.get(at)
        self._let_go(store, deleted, "deletes")

    def _let_go(self, store: Store, rows: dict[bytes, bytes | None], verb: str) -> None:
        process = store.process
        for at, value in rows.items():
            key, record = copy_in(at, value)
            if not record or row_keys.is_atomic_row(key):
                continue
            what = "row" if at == key else "hint"
            is_owner = process.state.ring.holds(row_keys.partition_of(key))
            # The sweeper goes by the horizon, which may be ahead of this member's clock.
            wall_ms = max(process.clock.wall_ms(), wall_ms_of(self._horizon(key)))
            is_swept = is_owner and (verb, what) == ("deletes", "row")
            if is_swept and not records.live_values(record, wall_ms):
                self.collected[key].add(record)
                continue
            self.happened[f"{what}s let go"] += 1
            versions = records.decode(record).versions
            dots = {it.dot for it in versions if not 0 < it.expires_ms <= wall_ms}
            for dot in sorted(self.lacking(key, dots, self._other_copies(store, at, key, rows))):
                self._abandon(key, dot, f"{process.name} {verb} a {what} that no owner has")

    def _other_copies(
        self, store: Store, at: bytes, key: bytes, deleted: Container[bytes]
    ) -> Iterator[bytes | None]:
        """The records of a key on which a member may rely, the likeliest first."""
        known = store.process.state.ring.topology
        topologies = [known, *(it for it in self.topologies if it.epoch > known.epoch)]
        owners = set().union(*(owners_in(it, key) for it in topologies))
        others = [it for it in self.stores.values() if it is not store and not it.is_discarded]
        others.sort(key=lambda it: not it.process.alive)
        yield from (it.get(key) for it in others if it.node_id in owners)
        yield from self.collected[key]
        own = {key: store.get(key), **dict(store.hints()), **store.process.committer.staged}
        yield from records_of(key, (row for row in own.items() if row[0] not in deleted))
        receivers = owners if at == key else {row_keys.split_hint_row(at)[0]}
        for other in others:
            entries = (it.member(other.node_id) for it in topologies)
            if other.is_durable and any(it and it.state is MemberState.UP for it in entries):
                yield from records_of(key, other.hints())
            if self.can_be_rescued(other):
                yield from other.copies(key)
            if not self.durable or (other.node_id in receivers and self.has_forgotten(other)):
                yield from other.written[key]

    def _abandon(self, key: bytes, dot: Dot, text: str) -> None:
        """Owners refuse a write below their horizon. That is right if it has no receipt, which
        only ``History`` can tell, or if a lossy fault has hidden it from their round."""
        history = self.history.of(key)
        minted = history.by_dot.get(dot)
        if dot.time < self._horizon(key) and not (minted and self.durable):
            return
        text = self._abandoned[key, dot] = f"{text}: {minted.label if minted else dot}"
        if minted is None or minted.bit & history.acknowledged:
            self.report(Rule.CUSTODY, key, text)

    def _horizon(self, key: bytes) -> int:
        adopted = (it.process.state.horizons.adopted for it in self.stores.values())
        return max(it.get(row_keys.partition_of(key), 0) for it in adopted)
