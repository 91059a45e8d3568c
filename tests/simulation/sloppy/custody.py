"""The rule for letting go, asserted at every deletion of a row or a hint.

A member may delete its copy of a write only if, at that moment, one of these stores has the write
or one that replaced it:

- its own, in another row or hint;
- that of an owner of the key, as a row;
- that of a durable member which stays in the ring, as a hint;
- that of a former member, where ``rescue`` finds it.

Otherwise the write must have expired, or be a tombstone that an owner collects. An owner is one by
the newest topology, or by that of the deleting member, which may be cut off and cannot know better.

``Custody.watch`` is a watcher for any cluster whose machines have a ``MemoryDisk``. It reads the
disks, and asks no member what it believes the others to hold.
"""

from __future__ import annotations

from collections import Counter

from dynamokv.cli import rescue
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.replica.hint_store import HintKind, StoredHint
from dynamokv.ring.record import MemberState, addresses_of
from dynamokv.wire.stored import keys as row_keys
from dynamokv.wire.stored import record as records


def copy_in(key, value):
    """The row key and the record in a stored row or hint. Both are empty for other rows."""
    if value and row_keys.is_data_row(key):
        return key, value
    if value and row_keys.HINTS <= key < row_keys.END_OF_HINTS:
        hint = StoredHint.read(key, value)
        if hint.kind is HintKind.DATA:
            return hint.key, hint.content
    return b"", b""


def copies_in(rows):
    """The row keys and records among these rows and hints."""
    return [copy for row in rows if (copy := copy_in(*row))[1]]


def owners_in(topology, key):
    """The members that own a row, or to which it is moving."""
    partition = row_keys.partition_of(key)
    move = topology.moves[partition]
    return {*topology.owners[partition], *(move.next_owners if move else ())}


class Store:
    """What one member has stored, across its restarts.

    Attributes:
        process: its last run.
        out_since: the epoch since which the ring does not have the member; 0 while it does.
    """

    def __init__(self, process):
        self.process, self.node_id = process, process.state.node_id
        self.is_durable = process.state.settings.durable
        self.out_since, self._detached = 0, None

    @property
    def disk(self):
        return self._detached or self.process.machine.disk

    @property
    def machine(self):
        """None once the store was taken out of it."""
        return None if self._detached else self.process.machine

    def detach(self):
        """Take it out of its machine, which gets an empty disk."""
        self._detached = self.disk
        self.process.machine.wipe()

    def newest(self):
        """All rows, with those that are on their way to the disk."""
        staged = self.process.state.reader.staged if self.process.alive else {}
        return {**self.disk.rows, **staged}

    def rescued(self):
        """The row keys and records that the command ``rescue`` reads."""
        return [*rescue._copies_in(self.disk)] if self.is_durable and self.out_since else []


class Custody:
    """The stores of a ring's present and former members, and the deletions in them.

    Args:
        writes_in: the dots of the writes that a record has, or has replaced.

    Attributes:
        topology: the newest one that any member has.
        stores: by node id, all that still exist.
        abandoned: by dot, how the rule was broken. That matters if the write is acknowledged, and
            was neither evicted nor cleared, which only the caller knows.
        collected: the writes in dead rows that an owner has deleted.
    """

    def __init__(self, writes_in, seen=None):
        self.writes_in, self.seen = writes_in, Counter() if seen is None else seen
        self.topology, self.stores = None, {}
        self.abandoned, self.collected = {}, set()

    def watch(self, process, _event, effects):
        state = process.state
        if process.committer is None or (topology := state.ring.topology) is None:
            return
        if (store := self.stores.get(state.node_id)) is None:
            store = self.stores[state.node_id] = Store(process)
        store.process = process
        if self.topology is None or topology.epoch > self.topology.epoch:
            self.adopt(topology)
        for effect in effects:
            if type(effect) is e.Write:
                self.on_write(store, effect.rows)
            elif type(effect) is e.DropRange:
                self._let_go(store, [key for key, _ in store.disk.scan(*effect)], "drops")

    def adopt(self, topology):
        self.topology, members = topology, addresses_of(topology)
        for store in self.stores.values():
            store.out_since = 0 if store.node_id in members else store.out_since or topology.epoch

    def on_write(self, store, rows):
        if deleted := [key for key, value in rows if value is None]:
            self._let_go(store, deleted, "deletes")

    def store_on(self, machine):
        """None if no member with a place in the ring has run on its disk."""
        return next((it for it in self.stores.values() if it.machine is machine), None)

    def discard(self, store):
        """A stopped member gives up its whole store, because it has handed everything over."""
        self._let_go(store, [*store.disk.rows], "discards")
        del self.stores[store.node_id]
        store.detach()

    def _let_go(self, store, keys, verb):
        process, rows = store.process, store.disk.rows
        for at in keys:
            key, record = copy_in(at, rows.get(at))
            if not record:
                continue
            what, wall_ms = "row" if at == key else "hint", process.clock.wall_ms()
            self.seen[f"{what}s let go"] += 1
            is_owner = store.node_id in owners_in(process.state.ring.topology, key)
            is_swept = at == key and is_owner and verb == "deletes"
            if is_swept and not records.live_values(record, wall_ms):
                self.collected |= self.writes_in(record)
            versions = records.decode(record).versions
            left = {it.dot for it in versions if not 0 < it.expires_ms <= wall_ms} - self.collected
            others = self._other_copies(store, key, keys)
            while left and (other := next(others, None)):
                left -= self.writes_in(other)
            for dot in left:
                seconds = process.world.schedule.now_ns / 1e9
                text = f"{seconds:.3f} {process.name} {verb} a {what} that no owner has"
                self.abandoned.setdefault(dot, text)

    def _other_copies(self, store, key, deleted):
        """The records of a key on which a member may rely when it deletes these rows."""
        known = store.process.state.ring.topology
        owners = owners_in(known, key) | owners_in(self.topology, key)
        others = [it for it in self.stores.values() if it is not store]
        yield from filter(None, (it.disk.get(key) for it in others if it.node_id in owners))
        copies = copies_in(row for row in store.newest().items() if row[0] not in deleted)
        for other in others:
            entries = (it.member(other.node_id) for it in (known, self.topology))
            if other.is_durable and any(it and it.state is MemberState.UP for it in entries):
                copies += copies_in(other.disk.scan(row_keys.HINTS, row_keys.END_OF_HINTS))
            copies += other.rescued()
        yield from (record for at, record in copies if at == key)
