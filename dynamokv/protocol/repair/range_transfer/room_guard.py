"""Admission control at the receiver of a move: it stops copying before its store is full.

The ring's leader plans moves by the average size of a partition, but partitions differ in size. So
each member also guards its own *reserve*, the last part of its size limit, which is kept for puts.
A copy that would reach the reserve goes through two stages:

    - It is *held back*: nothing more is fetched for it. It stays in this stage while the member
      deletes partitions that have moved away, because those will make room.
    - If no such deletion is under way, the copy is *stopped* after ``STOP_SECONDS``. The member
      reports that, and the leader aborts the move, which frees its rows.

Rules:
    - A copy in its *joint* phase is never held back. That is the last phase of a move, in which
      requests need both the old and the new owners. The copy lacks only the latest writes then, and
      requests wait for it.
    - A partition that returns to this member is not held back either. In a region of two members,
      one may *step aside*: it leaves its partitions to the other, keeps their rows, and takes them
      back later. The member has to remember which partitions it has owned, because the topology
      cannot tell. The topology would look the same if another member had left in a hurry, and this
      member were a newcomer that has to copy everything.
    - If a copy had received rows when it was stopped, its partition counts as twice as large from
      then on. So a partition that cannot fit is tried only a few times. The assumed size is
      forgotten when the partition's owners store less.
    - A new member's start may wait until the member has copied its partitions. If one of these
      copies is stopped, the start fails.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Final, Protocol

from dynamokv.protocol.base.effects import Effect, JoinFailed, Report
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.range_transfer.incoming_partitions import IncomingPartitions
from dynamokv.ring.cures import with_cure
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_plan import region_of_member, residents_of, stepped_aside
from dynamokv.ring.room import MemberRoom, partition_bytes, reserve_of
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import JoinReason

STOP_SECONDS: Final = 2.0
"""Copies are held back for this long before they count as stopped. A store takes a second to
notice what was deleted."""

ROW_BYTES: Final = 200
"""Roughly the bytes that a store needs for each row, in addition to the row's record."""

SHRUNK_SHARE: Final = 7 / 8
"""The owners of a large partition have shrunk if they store less than this share of what they
stored when its copy was stopped."""


class _AssumedSize(NamedTuple):
    """The size of a partition whose copy was stopped, and what its owners stored at that time."""

    size_bytes: int
    owners_bytes: int


class RoomReports(Protocol):
    """What the members tell each other about their room. ``known`` has each member's report: the
    bytes that it has ``used``, its ``limit``, and the copies that it has ``stopped``."""

    known: Mapping[NodeId, MemberRoom]

    def tell(self, room: MemberRoom, now: float) -> list[Effect]:
        """Tell the others of this member's present room."""


class RoomGuard(Mechanism):
    """The guard of one member. It does nothing if the store has no limit.

    Args:
        incoming: has the copies of the partitions that move to this member (``moving``), and the
            partitions whose old rows it has yet to delete (``leftovers``).
        on_room: called when copies that were held back should ask again.
        awaits_share: whether this member is new, and its start waits for its partitions.
    """

    def __init__(
        self,
        state: NodeState,
        incoming: IncomingPartitions,
        reports: RoomReports,
        on_room: Callable[[], None],
        awaits_share: Callable[[], bool],
    ) -> None:
        self._state = state
        self._incoming = incoming
        self._reports = reports
        self._on_room = on_room
        self._awaits_share = awaits_share
        self._store = state.store.room  # its size and limit; ``None`` if it has no limit
        # The partitions that this member owns, or takes back after it has stepped aside.
        self._owned = frozenset[int]()
        # The partitions whose rows fill its store: it owns them, has copied them, or has yet to
        # delete them.
        self._taking_room = frozenset[int]()
        self._stopped = frozenset[int]()
        self._has_held_back = False  # since the last upkeep
        self._has_seen_topology = False
        self._refused: dict[int, int] = {}  # by partition, the size of records that did not fit
        self._growth = 1.0  # bytes in the store for each byte of the latest fetched records
        self._stuck_since = inf  # since when copies lack room that no deletion will bring
        # The partitions whose copies were stopped. Their assumed sizes are reported to the leader.
        self._large: dict[int, _AssumedSize] = {}

    def holds_back(self, partition: int, coming_bytes: int = 0) -> bool:
        """Ask before a fetch: whether nothing more may be copied of this partition now. If so,
        ``on_room`` is called later. ``coming_bytes`` were fetched, and are not in the store yet."""
        if not self._is_unfinished(partition):
            return False
        is_held_back = self._refused.get(partition, 0) + coming_bytes >= self._bytes_left()
        self._has_held_back |= is_held_back
        return is_held_back

    def refuse_if_too_large(self, partition: int, records: Sequence[bytes]) -> bool:
        """Refuse these fetched records if they do not fit, and return whether they were refused.
        The partition is then held back until they would fit, so as not to fetch them in a loop."""
        self._refused.pop(partition, None)
        if not (sizes := [len(record) for record in records if record]):
            return False
        size_bytes = sum(sizes) + len(sizes) * ROW_BYTES
        self._growth = size_bytes / sum(sizes)
        if is_refused := self.holds_back(partition, size_bytes):
            self._refused[partition] = size_bytes
        return is_refused

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        me = self._state.node_id
        if self._store is None or (record := self._state.ring.topology) is None:
            return
        owned = [p for p, owners in enumerate(record.owners) if me in owners]
        returning = self._owned_before(record) if me in stepped_aside(record) else ()
        self._owned = frozenset([*owned, *returning])
        self._taking_room |= self._owned
        self._has_seen_topology = True

    def _owned_before(self, record: RingRecord) -> list[int]:
        """The partitions that move to this member, and were its own until then. After a restart,
        the member does not remember which partitions those are. In a region of two members, it then
        takes all moving partitions whose rows it has kept."""
        state = self._state
        moving = self._incoming.moving
        if self._has_seen_topology:
            return [it for it in moving if it in self._owned]
        # Whether this member's region has exactly two members that can own data.
        is_pair = len(residents_of(region_of_member(record, state.node_id))) == 2
        return [it for it in moving if is_pair and state.ring.holds(it)]

    def upkeep(self, now: float) -> list[Effect]:
        """Measure the room, and stop or resume the copies."""
        state = self._state
        store = self._store
        incoming = self._incoming
        if store is None or store.limit_bytes == inf or not state.ring.is_member(state.node_id):
            return []
        copied = [p for p, copy in incoming.moving.items() if copy.done or copy.joint]
        leftovers = self._taking_room.intersection(incoming.leftovers.partitions)
        self._taking_room = self._owned.union(copied, leftovers)
        self._refused = {p: size for p, size in self._refused.items() if self._is_unfinished(p)}
        if self._has_held_back:
            self._has_held_back = False
            self._on_room()
        left = self._bytes_left()
        unfinished = filter(self._is_unfinished, incoming.moving)
        without_room = frozenset([p for p in unfinished if self._refused.get(p, 0) >= left])
        # Stuck: some copy lacks room, and no partition that fills the store can be deleted now.
        is_stuck = without_room and leftovers.isdisjoint(incoming.leftovers.deletable())
        self._stuck_since = min(self._stuck_since, now) if is_stuck else inf
        is_overdue = now - self._stuck_since >= STOP_SECONDS
        effects = self._stop(without_room if is_overdue else frozenset())
        self._large = {
            partition: assumed
            for partition, assumed in self._large.items()
            if partition not in self._taking_room
            and self._fullest_owner_bytes(partition) >= assumed.owners_bytes * SHRUNK_SHARE
        }
        room = MemberRoom(
            used=int(self._used_bytes()),
            limit=int(store.limit_bytes),
            held=self._taking_room,
            stopped=self._stopped,
            large={partition: assumed.size_bytes for partition, assumed in self._large.items()},
        )
        return effects + self._reports.tell(room, now)

    def _stop(self, partitions: frozenset[int]) -> list[Effect]:
        """Make these partitions the set of stopped copies, and report those that are new in it."""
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
                self._large[partition] = _AssumedSize(
                    max(2 * size, refused), self._fullest_owner_bytes(partition)
                )
        state = self._state
        # Name the limit that was reached, and what an operator can do about it.
        text = self._store.bound.text(f"member {state.settings.address}")
        text = with_cure(text, state.ring.topology, state.node_id)
        if self._awaits_share():
            text = f"this member's share of the data does not fit: {text}"
            return [JoinFailed(JoinReason.REFUSED, text)]
        text = f"stops copying {len(new)} partitions, and keeps its last room for puts: {text}"
        return [Report("ring", "WARNING", f"this member {text}")]

    def _is_unfinished(self, partition: int) -> bool:
        """Whether the bulk of a partition is still being copied, so that it can be held back."""
        copy = self._incoming.moving.get(partition)
        return copy is not None and not (copy.joint or copy.done or partition in self._owned)

    def _bytes_left(self) -> float:
        """What the store may take before it reaches its reserve."""
        if self._store is None:
            return inf
        limit_bytes = self._store.limit_bytes
        queued_bytes = self._state.reader.queued_bytes * self._growth
        return limit_bytes - reserve_of(limit_bytes) - self._used_bytes() - queued_bytes

    def _used_bytes(self) -> float:
        """The size of the data, without what the store removes when it needs room: garbage, cache
        entries, and the old rows that are kept for backups."""
        assert self._store is not None
        return max(0.0, self._store.lasting_bytes - self._state.reader.image_bytes)

    def _fullest_owner_bytes(self, partition: int) -> int:
        """The most bytes that one of the partition's owners stores."""
        known = self._reports.known
        owners = self._state.ring.owners[partition]
        return max([known[it].used for it in owners if it in known], default=0)
