"""What becomes of acknowledged writes when members go, unless the run is lossy.

Rules:
    - In the end, the owners have each acknowledged write, or one that replaced it. It may be
      missing only if every disk that had it is gone or has lost it, or if ``rescue`` finds it.
    - A write at ``QUORUM`` may be missing only if a copy went with a data directory that was lost,
      or whose member an operator has sent away. ``remove_after`` and members in memory excuse
      nothing.
    - A write that only removed members have is stored by no member that knows of their removal.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from itertools import chain
from typing import Any, Final

from dynamokv.causality.vector_clock import Dot
from dynamokv.records import record as records
from dynamokv.ring.record import MemberState, RingRecord, addresses_of
from dynamokv.types import Consistency
from tests.simulation.campaign.checkers.custody import Custody, owners_in
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.history import Acknowledged
from tests.simulation.campaign.stores import Store

RARE_STATES: Final = (
    *("rows let go", "hints let go"),
    *("writes of a removed member", "writes that only rescue has"),
)


class Survival(Custody):
    """``Custody`` that also follows the writes of members that are removed, or lose their disks."""

    def __init__(self, *args: Any, durable: bool) -> None:
        super().__init__(*args, durable=durable)
        self._acknowledged: dict[bytes, set[Dot]] = defaultdict(set)
        self._at_quorum: dict[bytes, set[Dot]] = defaultdict(set)
        self._holders: dict[tuple[bytes, Dot], set[Store]] = defaultdict(set)

    def adopt(self, topology: RingRecord) -> None:
        before = self.topologies[-1] if self.topologies else topology
        super().adopt(topology)
        for store in self.stores.values():
            if self.is_in_ring(store):
                store.removed_in = 0  # A newcomer may ask for a place again.
            elif store.node_id in addresses_of(before):
                was_staying = before.member(store.node_id).state is MemberState.UP
                if was_staying or topology.member(store.node_id):
                    store.removed_in = topology.epoch

    def on_acknowledged(self, told: Acknowledged) -> None:
        super().on_acknowledged(told)
        if told.minted and self.durable:
            self._acknowledged[told.asked.key].add(told.minted.version.dot)
            if told.asked.level in (Consistency.QUORUM, Consistency.ALL):
                self._at_quorum[told.asked.key].add(told.minted.version.dot)

    def on_copy(self, store: Store, key: bytes, record: bytes) -> None:
        super().on_copy(store, key, record)
        epoch = store.process.state.ring.epoch
        for dot in records.dots_of(record) if self.durable else ():
            holders = self._holders[key, dot]
            if store.removed_in:
                self.happened["writes of a removed member"] += not holders
            elif holders and all(0 < it.removed_in <= epoch for it in holders):
                # A stream brings rows without a write.
                others = [it for it in self.stores.values() if not 0 < it.removed_in <= epoch]
                text = f"{store.process.name} takes a write of a removed member"
                self._report(key, {dot} - self._held(key, {dot}, others), text)
            holders.add(store)

    def is_delivered(self) -> bool:
        """Whether no member of the ring keeps an acknowledged write from its owners."""
        return not any(self._kept_back(key, self._missing(key)) for key in self._acknowledged)

    def check(self) -> None:
        """The ring has healed, and has had time to deliver its hints."""
        for key in self._acknowledged:
            if missing := self._missing(key):
                self._check_missing(key, missing)

    def _check_missing(self, key: bytes, missing: set[Dot]) -> None:
        self._report(key, self._kept_back(key, missing), "never delivered to an owner")
        stores = self.stores.values()
        forgotten = (it.written[key] for it in stores if self.has_forgotten(it))
        missing = self.lacking(key, missing, chain(*forgotten))
        former = [it for it in stores if not self.is_in_ring(it) and not it.is_discarded]
        taken = self._held(key, missing, former)
        self._report(key, missing - taken, "acknowledged and gone, and rescue lacks it")
        rescued = self._held(key, taken, filter(self.can_be_rescued, former))
        self.happened["writes that only rescue has"] += len(rescued)
        self.happened["writes whose disks are all gone"] += len(taken - rescued)
        taken &= self._at_quorum[key]
        taken -= self._held(key, taken, filter(self._was_given_up, former))
        self._report(key, taken & rescued, "acknowledged at QUORUM, and taken by remove_after")
        self._report(key, taken - rescued, "acknowledged at QUORUM, and lost by members in memory")

    def _was_given_up(self, store: Store) -> bool:
        """In a run with ``remove_after``, no operator removes a member."""
        is_automatic = store.removed_in and store.process.state.settings.remove_after
        return store.is_durable and (store.node_id in self.destroyed or not is_automatic)

    def _missing(self, key: bytes) -> set[Dot]:
        owners = owners_in(self.topologies[-1], key) & addresses_of(self.topologies[-1]).keys()
        rows = (it.get(key) for it in self.stores.values() if it.node_id in owners)
        return self.lacking(key, self._acknowledged[key], chain(rows, self.collected[key]))

    def _kept_back(self, key: bytes, missing: set[Dot]) -> set[Dot]:
        return self._held(key, missing, filter(self.is_in_ring, self.stores.values()))

    def _held(self, key: bytes, dots: set[Dot], stores: Iterable[Store]) -> set[Dot]:
        return dots - self.lacking(key, dots, (copy for it in stores for copy in it.copies(key)))

    def _report(self, key: bytes, dots: set[Dot], text: str) -> None:
        for dot in sorted(dots):
            minted = self.history.of(key).by_dot.get(dot)
            self.report(Rule.CUSTODY, key, f"{text}: {minted.label if minted else dot}")
