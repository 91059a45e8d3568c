"""What becomes of acknowledged writes when members go.

Rules:
    - In the end, the owners have each acknowledged write, or one that replaced it. It may be
      missing only if every disk that had it is gone, or if ``rescue`` finds it.
    - A write at ``QUORUM`` may be missing only if a copy went with a data directory that was lost,
      or whose member an operator has sent away. ``remove_after`` and members in memory excuse
      nothing.
    - A write that only removed members have is stored by no member that knows of their removal.
"""

from __future__ import annotations

from dynamokv.ring.record import MemberState
from dynamokv.wire.stored import record as records
from tests.simulation.sloppy.custody import Custody, copies_in, owners_in


class Survival(Custody):
    """``Custody`` that also follows the writes of members that are removed, or lose their stores.

    Attributes:
        leaving, given_up: the ids of the members that an operator has told to leave, and of those
            that one has tried to remove or replace.
        wrong: the writes of removed members that have entered the ring.
    """

    def __init__(self, writes_in, seen=None):
        super().__init__(writes_in, seen)
        self.leaving, self.given_up, self.wrong = set(), set(), []
        self._stored, self._perished, self._on_lost_disks = set(), set(), set()
        # The writes that only removed members have, with the epoch of the last of these removals.
        self._barred, self._removed = {}, set()

    def adopt(self, topology):
        before = self._in_ring()
        super().adopt(topology)
        for store in self._in_ring():
            if store.node_id in self._removed:  # A newcomer may ask for a place again.
                self._removed.remove(store.node_id)
                for dot in self._writes_of([store]):
                    self._barred.pop(dot, None)
        for store in (it for it in before if it.out_since):
            entry = topology.member(store.node_id)
            is_lost = entry is not None and entry.state is MemberState.LOST
            if store.node_id in self.leaving - self.given_up and not is_lost:
                self.seen["members that left"] += 1
                continue
            self._removed.add(store.node_id)
            self.seen[f"members {self._how_removed(store)}"] += 1
            only_here = self._writes_of([store]) - self._writes_of(self._in_ring())
            self._barred |= dict.fromkeys(only_here, topology.epoch)

    def _how_removed(self, store):
        if not store.is_durable:
            return "in memory removed"
        return "removed " + ("on request" if store.node_id in self.given_up else "automatically")

    def on_write(self, store, rows):
        super().on_write(store, rows)
        dots = {dot for _, record in copies_in(rows) for dot in records.dots_of(record)}
        new, barred = dots - self._stored, dots & self._barred.keys()
        self._stored |= new
        if store.node_id in self._removed:
            self.seen["writes of a removed member"] += len(new)
            for dot in new | barred:
                self._barred[dot] = max(store.out_since, self._barred.get(dot, 0))
        elif not store.out_since:
            process = store.process
            if known := [it for it in barred if self._barred.pop(it) <= process.state.ring.epoch]:
                seconds = process.world.schedule.now_ns / 1e9
                self.wrong.append(
                    f"{seconds:.3f} {process.name} takes the writes of a removed member: {known}"
                )

    def lose(self, store):
        """The disk or the memory of a stopped member is gone."""
        del self.stores[store.node_id]
        store.detach()
        held = self._writes_of([store])
        self._perished |= held - self._writes_of(self.stores.values())
        if store.is_durable:
            self._on_lost_disks |= held

    def is_in_ring(self, dot):
        """Whether any member of the ring has this write, or one that replaced it."""
        return dot in self._writes_of(self._in_ring())

    def at_owners(self):
        """The writes that owners have or have collected, and those that these replaced."""
        rows = [
            record
            for store in self._in_ring()
            for key, record in copies_in(store.disk.rows.items())
            if store.node_id in owners_in(self.topology, key) and store.disk.get(key) == record
        ]
        return self.collected.union(*map(self.writes_in, rows))

    def findings(self, acknowledged, at_quorum):
        """What is wrong in a ring that has been repaired, given the dots of these writes."""
        wrong = [f"{text}: {dot}" for dot, text in self.abandoned.items() if dot in acknowledged]
        rescued, sent_away = set(), set(self._on_lost_disks)
        for store in self.stores.values():
            found = set().union(*(self.writes_in(record) for _, record in store.rescued()))
            rescued |= found
            if store.node_id in self.leaving | self.given_up:
                sent_away |= found
        missing = acknowledged - self.at_owners()
        self.seen["writes that only rescue has"] += len(missing & rescued)
        self.seen["writes whose disks are all gone"] += len(missing & self._perished - rescued)
        if lost := missing - rescued - self._perished:
            wrong.append(f"acknowledged writes are gone, and rescue lacks them: {sorted(lost)}")
        if taken := (missing - lost) & at_quorum - sent_away:
            how = "remove_after has taken" if taken & rescued else "members in memory have lost"
            wrong.append(f"{how} writes that were acknowledged at QUORUM: {sorted(taken)}")
        return self.wrong + wrong

    def _in_ring(self):
        return [it for it in self.stores.values() if not it.out_since]

    def _writes_of(self, stores):
        copies = [copy for it in stores for copy in copies_in(it.newest().items())]
        return set().union(*(self.writes_in(record) for _, record in copies))
