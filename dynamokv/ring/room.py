"""Admission control for moves: a member takes only the partitions that it has room for.

Each member tells the others its ``MemberRoom`` (``agreeing/rooms.py``). This module is the pure
arithmetic over these reports. ``lacking`` says whether the end result of a change fits, so that a
dry run can report that, or the change can be refused. A ``RoomLedger`` tells the member that plans
the moves whether the next ones fit. A member's limit is divided like this::

    0                                        95 %       97.5 %      limit
    | its data, and the moves that may begin | margin   | reserve   |

Rules:
    - A move begins only if it fits below the margin, beside all moves that are under way. A
      partition that moves away frees its room only once it is deleted.
    - No store knows the size of each partition. All partitions count as being of the average size,
      and the margin absorbs the error. A member that has used up its margin stops copying, so the
      reserve is left for puts.
    - A partition whose copying had to be stopped counts as larger than the average from then on.
      Otherwise it would be copied and deleted for ever.
    - Cache entries take no room, because eviction removes them.
    - A member that has sent no report counts as having room: its store is in memory and has no
      limit, or it has only just joined.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from math import ceil, inf
from typing import Final

from dynamokv.limits import MiB
from dynamokv.ring.record import RingRecord
from dynamokv.ring.regions import Owners, final_owners
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple

RESERVE_SHARE: Final = 1 / 40
RESERVE_BYTES_MAX: Final = 4096 * MiB
"""The *reserve* is the part of a member's limit that moves never fill: ``RESERVE_SHARE`` of the
limit, but at most ``RESERVE_BYTES_MAX``. The margin has the same size. A larger reserve would
refuse changes that fit, and a smaller one would be used up by the rows that are on their way when a
copy stops."""


class MemberRoom(NamedTuple):
    """What one member says about its store.

    Attributes:
        used: the bytes of its data, without cache entries.
        limit: the bytes at which it refuses puts, by its settings or its disk.
        held: the partitions that make up ``used``: those that it owns, has copied, or has yet to
            delete.
        stopped: the partitions that it has stopped copying, because it has reached its reserve.
        large: the sizes that it assumes for partitions whose copies it had to stop.
    """

    used: int
    limit: int
    held: frozenset[int]
    stopped: frozenset[int] = frozenset()
    large: Mapping[int, int] = {}

    @property
    def free(self) -> float:
        """The bytes for which moves may begin; negative within the margin."""
        return self.limit - 2 * reserve_of(self.limit) - self.used


def reserve_of(limit: float) -> float:
    """The bytes of this limit that are kept for puts."""
    return min(limit * RESERVE_SHARE, RESERVE_BYTES_MAX)


def partition_bytes(rooms: Mapping[NodeId, MemberRoom]) -> float:
    """The average size of a partition's copy; 0 if no member has reported any partitions."""
    holding = [room for room in rooms.values() if room.held]
    return sum(it.used for it in holding) / (sum(len(it.held) for it in holding) or 1)


def lacking(after: RingRecord, rooms: Mapping[NodeId, MemberRoom]) -> dict[NodeId, int]:
    """The members that cannot hold their partitions of this record once its moves have ended, each
    with the bytes that it lacks. A member that does not grow lacks nothing, however full it is."""
    return {
        node_id: ceil(-room.free)
        for node_id, room in rooms_after(after, rooms).items()
        if room.free < 0 and room.used > rooms[node_id].used
    }


def rooms_after(after: RingRecord, rooms: Mapping[NodeId, MemberRoom]) -> dict[NodeId, MemberRoom]:
    """What the members would report once the moves of this record have ended."""
    average = partition_bytes(rooms)
    predicted = {}
    for node_id, partitions in _partitions_of(final_owners(after), rooms).items():
        room = rooms[node_id]
        gained = sum(_size(room, it, average) for it in partitions - room.held)
        growth = round(gained - average * len(room.held - partitions))
        predicted[node_id] = room._replace(used=room.used + growth, held=frozenset(partitions))
    return predicted


def lacking_for_all(record: RingRecord, rooms: Mapping[NodeId, MemberRoom]) -> dict[NodeId, int]:
    """The members that could not hold a copy of all data, each with the bytes that it lacks."""
    average = partition_bytes(rooms)
    growths = {it: average * (record.partitions - len(room.held)) for it, room in rooms.items()}
    return {
        node_id: ceil(growth - rooms[node_id].free)
        for node_id, growth in growths.items()
        if growth > max(rooms[node_id].free, 0)
    }


class RoomLedger:
    """The room that each member has left, after the moves that a ring record has under way.
    ``book`` subtracts the room for a further move."""

    def __init__(self, record: RingRecord, rooms: Mapping[NodeId, MemberRoom]) -> None:
        self._rooms = rooms
        self._average = partition_bytes(rooms)
        pairs = zip(record.owners, final_owners(record), strict=True)
        coming = _partitions_of([now + then for now, then in pairs], rooms)
        # By member: the partitions whose room is taken, and the bytes that are left.
        self._booked = {node: coming[node] | room.held for node, room in rooms.items()}
        self._free = {
            node: room.free - sum(_size(room, p, self._average) for p in coming[node] - room.held)
            for node, room in rooms.items()
        }

    @property
    def crowded(self) -> frozenset[NodeId]:
        """The members that have no room for another partition of the average size."""
        return frozenset([it for it, free in self._free.items() if free < self._average])

    def capacity(self, node_id: NodeId) -> float:
        """The number of partitions of the average size that a member could hold."""
        if node_id not in self._rooms:
            return inf
        return len(self._booked[node_id]) + self._free[node_id] / (self._average or 1)

    def is_usual(self, partition: int) -> bool:
        """Whether no member counts this partition as larger than the average."""
        return not any(partition in room.large for room in self._rooms.values())

    def lacks(self, partition: int, owners: Iterable[NodeId]) -> set[NodeId]:
        """Those of these next owners that have no room for the partition."""
        return {it for it, size in self._sizes(partition, owners) if size > self._free[it]}

    def book(self, partition: int, owners: Owners) -> bool:
        """Take the room for a move to these next owners, if all of them have it."""
        if self.lacks(partition, owners):
            return False
        for node_id, size in self._sizes(partition, owners):
            self._free[node_id] -= size
            self._booked[node_id].add(partition)
        return True

    def _sizes(self, partition: int, owners: Iterable[NodeId]) -> list[tuple[NodeId, float]]:
        """The owners that need room for the partition, each with its bytes."""
        return [
            (it, _size(self._rooms[it], partition, self._average))
            for it in owners
            if it in self._booked and partition not in self._booked[it]
        ]


def halted_at(
    record: RingRecord, moves: Mapping[int, Owners], rooms: Mapping[NodeId, MemberRoom]
) -> set[NodeId]:
    """The members at which these moves would come to a halt for lack of room; empty if all moves
    get through. The moves are simulated in steps: each step makes all moves that fit, and the room
    that they free is available to the next step."""
    average = partition_bytes(rooms)
    left = dict(moves)
    free = {node_id: room.free for node_id, room in rooms.items()}
    while left:
        freed = list[NodeId]()
        before = len(left)
        for partition, following in list(left.items()):
            owners = record.owners[partition]
            takers = [it for it in following if it in free and it not in owners]
            if all(free[it] >= average for it in takers):
                del left[partition]
                free.update({it: free[it] - average for it in takers})
                freed += [it for it in owners if it in free and it not in following]
        if len(left) == before:
            takers = [it for p, then in left.items() for it in then if it not in record.owners[p]]
            return {it for it in takers if free.get(it, average) < average}
        for node_id in freed:
            free[node_id] += average
    return set()


def _size(room: MemberRoom, partition: int, average: float) -> float:
    """The bytes that this member assumes for a partition."""
    return max(average, room.large.get(partition, 0))


def _partitions_of(owners: Iterable[Owners], members: Iterable[NodeId]) -> dict[NodeId, set[int]]:
    """The partitions of each of these members, given the owners of each partition."""
    found = defaultdict[NodeId, set[int]](set)
    for partition, nodes in enumerate(owners):
        for node_id in nodes:
            found[node_id].add(partition)
    return {node_id: found[node_id] for node_id in members}
