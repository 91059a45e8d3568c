"""Admission control at the receiver of a move: it stops copying before its store is full.

The leader plans by the average size of a partition (``ring/room.py``), and a leader of an earlier
release does not plan for room at all. So each member also guards its own *reserve*, the last part
of its limit, which is kept for puts. Streams and anti-entropy ask ``holds_back`` before they fetch,
and anti-entropy also whether it ``refuses`` what has come. ``upkeep`` measures the member's
``MemberRoom``, which the other members are told.

Rules:
    - Only the first phase of a copy is held back. A joint one lacks only the latest writes, and
      requests wait for it. Nor is the way back of a member that has stepped aside, which has kept
      its rows.
    - A way back leads only to partitions that the member has owned. The record looks the same if a
      hurried leave has left one owner, and the next one has to copy everything.
    - While it deletes partitions that have moved away, the member only waits. Otherwise it reports
      its unfinished copies as *stopped*. The leader then aborts their moves, which frees the rows.
    - A stopped copy that had got rows counts as twice as large from then on. So a partition that
      cannot fit is tried only a few times. That is forgotten when its owners have shrunk.
    - A new member whose start waits for its share is refused if it has to stop.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Final, Protocol

from dynamokv.protocol.base.effects import Effect, JoinFailed, Report
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.range_transfer.incoming_partitions import PartitionCopies
from dynamokv.ring.cures import with_cure
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_plan import home_of, residents_of, stepped_aside
from dynamokv.ring.room import MemberRoom, partition_bytes, reserve_of
from dynamokv.types import NodeId
from dynamokv.wire.messages import JoinReason

STOP_SECONDS: Final = 2.0
"""Copies are held back for this long before they count as stopped. A store takes a second to
notice what was deleted."""

ROW_BYTES: Final = 200
"""About what a store needs for a row beside its record."""

SHRUNK_SHARE: Final = 7 / 8
"""The owners of a large partition have shrunk if they store less than this share of before."""


class RoomReports(Protocol):
    """The members' reports (``agreeing/rooms.py``)."""

    known: Mapping[NodeId, MemberRoom]

    def tell(self, room: MemberRoom, now: float) -> list[Effect]:
        """Take this member's present room."""


class RoomGuard(Mechanism):
    """The guard of one member. It does nothing if the store has no limit.

    Args:
        on_room: called when copies that were held back should ask again.
        awaits_share: whether this member is new, and its start waits for its partitions.
    """

    def __init__(
        self,
        state: NodeState,
        copies: PartitionCopies,
        reports: RoomReports,
        on_room: Callable[[], None],
        awaits_share: Callable[[], bool],
    ) -> None:
        self._state = state
        self._copies = copies
        self._reports = reports
        self._on_room = on_room
        self._awaits_share = awaits_share
        self._store = state.store.room
        self._owned = self._held = self._stopped = frozenset[int]()
        self._has_held_back = self._has_seen_record = False
        self._refused: dict[int, int] = {}  # by partition, the size of records that did not fit
        self._growth = 1.0  # what the store needs for a byte of the latest records
        self._short_since = inf
        # By partition: its assumed size, and what its owners stored when that was assumed.
        self._large: dict[int, tuple[int, int]] = {}

    def holds_back(self, partition: int, coming_bytes: int = 0) -> bool:
        """Whether nothing more may be copied of this partition now. ``coming_bytes``: of rows that
        were fetched, and are not in the store yet."""
        if not self._is_unfinished(partition):
            return False
        is_held_back = self._refused.get(partition, 0) + coming_bytes >= self._bytes_left()
        self._has_held_back |= is_held_back
        return is_held_back

    def refuses(self, partition: int, records: Sequence[bytes]) -> bool:
        """Whether these fetched records must not be stored. The partition is then held back until
        they would fit, or it would fetch them again at once."""
        self._refused.pop(partition, None)
        if not (sizes := [len(record) for record in records if record]):
            return False
        size_bytes = sum(sizes) + len(sizes) * ROW_BYTES
        self._growth = size_bytes / sum(sizes)
        if is_refused := self.holds_back(partition, size_bytes):
            self._refused[partition] = size_bytes
        return is_refused

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        state = self._state
        me = self._state.node_id
        if self._store is None or (record := state.ring.topology) is None:
            return
        owned = [p for p, owners in enumerate(record.owners) if me in owners]
        way_back = self._owned_before(record) if me in stepped_aside(record) else ()
        self._owned = frozenset([*owned, *way_back])
        self._held |= self._owned
        self._has_seen_record = True

    def _owned_before(self, record: RingRecord) -> list[int]:
        """The partitions that move to this member, and were its own until then. A restart forgets
        that, so a member of two then assumes it of all whose rows it has kept."""
        state = self._state
        moving = self._copies.moving
        if self._has_seen_record:
            return [it for it in moving if it in self._owned]
        is_pair = len(residents_of(home_of(record, state.node_id))) == 2
        return [it for it in moving if is_pair and state.ring.holds(it)]

    def upkeep(self, now: float) -> list[Effect]:
        """Measure the room, and stop or resume the copies."""
        state = self._state
        store = self._store
        copies = self._copies
        if store is None or store.limit_bytes == inf or not state.ring.is_member(state.node_id):
            return []
        copied = [p for p, copy in copies.moving.items() if copy.done or copy.joint]
        leftovers = self._held.intersection(copies.leftovers.partitions)
        self._held = self._owned.union(copied, leftovers)
        self._refused = {p: size for p, size in self._refused.items() if self._is_unfinished(p)}
        if self._has_held_back:
            self._has_held_back = False
            self._on_room()
        left = self._bytes_left()
        unfinished = filter(self._is_unfinished, copies.moving)
        short = frozenset([p for p in unfinished if self._refused.get(p, 0) >= left])
        is_stuck = short and leftovers.isdisjoint(copies.leftovers.deletable())
        self._short_since = min(self._short_since, now) if is_stuck else inf
        effects = self._stop(short if now - self._short_since >= STOP_SECONDS else frozenset())
        self._large = {
            partition: (size, stored)
            for partition, (size, stored) in self._large.items()
            if partition not in self._held and self._stored_by(partition) >= stored * SHRUNK_SHARE
        }
        large = {partition: size for partition, (size, _) in self._large.items()}
        room = MemberRoom(
            int(self._used_bytes()), int(store.limit_bytes), self._held, self._stopped, large
        )
        return effects + self._reports.tell(room, now)

    def _stop(self, partitions: frozenset[int]) -> list[Effect]:
        """These copies are stopped now, and no others."""
        new = partitions - self._stopped
        self._stopped = partitions
        if not new:
            return []
        assert self._store is not None
        average = round(partition_bytes(self._reports.known))
        for partition in sorted(new):
            refused = self._refused.get(partition, 0)
            if refused or self._state.trees.rows(partition):
                size, _ = self._large.get(partition, (average, 0))
                self._large[partition] = max(2 * size, refused), self._stored_by(partition)
        state = self._state
        text = self._store.bound.text(f"member {state.settings.address}")
        text = with_cure(text, state.ring.topology, state.node_id)
        if self._awaits_share():
            text = f"this member's share of the data does not fit: {text}"
            return [JoinFailed(JoinReason.REFUSED, text)]
        text = f"stops copying {len(new)} partitions, and keeps its last room for puts: {text}"
        return [Report("ring", "WARNING", f"this member {text}")]

    def _is_unfinished(self, partition: int) -> bool:
        copy = self._copies.moving.get(partition)
        return copy is not None and not (copy.joint or copy.done or partition in self._owned)

    def _bytes_left(self) -> float:
        """What the store may take before it reaches its reserve."""
        if self._store is None:
            return inf
        limit_bytes = self._store.limit_bytes
        queued_bytes = self._state.reader.queued_bytes * self._growth
        return limit_bytes - reserve_of(limit_bytes) - self._used_bytes() - queued_bytes

    def _used_bytes(self) -> float:
        assert self._store is not None
        return max(0.0, self._store.lasting_bytes - self._state.reader.image_bytes)

    def _stored_by(self, partition: int) -> int:
        """The most bytes that one of the partition's owners stores."""
        known = self._reports.known
        owners = self._state.ring.owners[partition]
        return max([known[it].used for it in owners if it in known], default=0)
