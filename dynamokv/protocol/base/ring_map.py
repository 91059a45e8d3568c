"""Ownership: which members own a key, and which take its writes, by this node's topology alone."""

from __future__ import annotations

from collections.abc import Iterable

from dynamokv.ring.consistent_hashing import partition_shift, position_of
from dynamokv.ring.record import ClearMark, JointOwners, MemberState, RingRecord, replicas_of
from dynamokv.types import NodeId
from dynamokv.wire.stored import keys as row_keys

NO_OWNERS: tuple[NodeId, ...] = ()


class Ownership:
    """The topology as one node knows it.

    Attributes:
        epoch: of the topology; 0 before there is one.
        version: the latest version of a partition. Requests carry it
            (``membership/request_gate.py``).
        clears: the marks of cleared caches (``cleared.py``).
        owners: those of each partition, the primary first; none before there is a ring.
        member_ids: the members, without lost ones.
        members_epoch: since this epoch, they are the same.
        copying: partitions that this node copies as a next owner, each with the epoch at which the
            move began. Nothing is left of earlier copies.
        owns_data: this node is an owner of some partition.
        owns_all: it is one of the ``shared_owners``.
        unprepared: partitions for which this node counts, but still has to delete the rows of an
            earlier copy. It serves nothing of them.
        shared_owners: the owners of all partitions, if they are the same everywhere.
    """

    def __init__(self, node_id: NodeId) -> None:
        self.node_id = node_id
        self.topology: RingRecord | None = None
        self.epoch = self.version = self.members_epoch = 0
        self.owners: tuple[tuple[NodeId, ...], ...] = ()
        self.member_ids: tuple[NodeId, ...] = ()
        self.clears: tuple[ClearMark, ...] = ()
        self.copying: dict[int, int] = {}
        self.owns_data = self.owns_all = False
        self.unprepared: set[int] = set()
        self.shared_owners: tuple[NodeId, ...] | None = None
        self._owners: tuple[tuple[NodeId, ...], ...] = ()
        self._stages: list[tuple[int, int, int]] = []
        self._seed = 0
        self._shift = 64
        self._prefixes: tuple[bytes, ...] = ()

    def set_topology(self, topology: RingRecord) -> frozenset[int]:
        """Make this topology the current one. Returns the partitions whose owners or moves have
        changed."""
        is_same_ring = self.topology is not None and self.topology.cluster_id == topology.cluster_id
        before = self._stages if is_same_ring else []
        self.topology = topology
        self.epoch, self.owners = topology.epoch, topology.owners
        self.version = max(topology.versions)
        self.clears = topology.clears
        member_ids = tuple([m.node_id for m in topology.members if m.state is not MemberState.LOST])
        if set(member_ids) != set(self.member_ids):
            self.members_epoch = topology.epoch
        self.member_ids = member_ids
        self.owns_data = any(self.node_id in owners for owners in set(topology.owners))
        self._owners = _requested_owners(topology)
        self.shared_owners = self._owners[0] if len(set(self._owners)) == 1 else None
        self.owns_all = self.node_id in (self.shared_owners or NO_OWNERS)
        self._stages = _stages(topology)
        changed = frozenset(range(topology.partitions))
        if before:
            pairs = enumerate(zip(before, self._stages, strict=True))
            changed = frozenset([p for p, (old, new) in pairs if old != new])
        self.unprepared = {
            partition
            for partition, owners in enumerate(self._owners)
            if type(owners) is JointOwners and self.counts_without_copy(partition)
        }
        self._seed = topology.seed
        self._shift = partition_shift(topology.partitions)
        if len(self._prefixes) != topology.partitions:
            self._prefixes = tuple(
                row_keys.row_key(partition, b"") for partition in range(topology.partitions)
            )
        return changed

    def locate(self, name: bytes) -> tuple[bytes, tuple[NodeId, ...]]:
        """The row key of a name, and its owners."""
        partition = position_of(name, self._seed) >> self._shift
        return self._prefixes[partition] + name, self._owners[partition]

    def owns(self, name: bytes) -> bool:
        """Whether this node is an owner of the key."""
        return self.node_id in self.locate(name)[1]

    def locate_all(self, names: list[bytes]) -> tuple[list[bytes], tuple[NodeId, ...] | None]:
        """The row keys of names, and their common owners; ``None`` if the owners differ."""
        if len(names) == 1:
            # ``locate``, inlined: nearly every request comes here.
            partition = position_of(names[0], self._seed) >> self._shift
            return [self._prefixes[partition] + names[0]], self._owners[partition]
        if self.shared_owners is not None:
            seed, shift, prefixes = self._seed, self._shift, self._prefixes
            return [
                prefixes[position_of(name, seed) >> shift] + name for name in names
            ], self.shared_owners
        found = [self.locate(name) for name in names]
        shared = {owners for _, owners in found}
        return [key for key, _ in found], shared.pop() if len(shared) == 1 else None

    def owner_sets(self, keys: Iterable[bytes]) -> tuple[tuple[NodeId, ...], ...]:
        return tuple(dict.fromkeys([self._owners[row_keys.partition_of(key)] for key in keys]))

    def owners_of(self, partition: int) -> tuple[NodeId, ...]:
        """The owners of a partition, the first owner first; empty if there is no such partition."""
        return self.owners[partition] if partition < len(self.owners) else NO_OWNERS

    def other_owners(self, partition: int) -> list[NodeId]:
        """The owners with which this node can compare a partition; none if it has no copy."""
        if partition >= len(self.owners) or not self.holds(partition):
            return []
        return [o for o in self.owners[partition] if o != self.node_id and o in self.member_ids]

    def requested_owners(self, partition: int) -> tuple[NodeId, ...]:
        """The owners of a partition as ``locate`` returns them."""
        return self._owners[partition]

    def replicas(self, partition: int) -> tuple[NodeId, ...]:
        """The members that take the writes of a partition: its owners, and in a joint move the next
        owners."""
        return replicas_of(self._owners[partition])

    def groups(self, partition: int) -> tuple[tuple[NodeId, ...], ...]:
        """The groups of members in each of which a request has to reach its level."""
        owners = self._owners[partition]
        return (owners,) if type(owners) is not JointOwners else (tuple(owners), owners.next_owners)

    def holds(self, partition: int) -> bool:
        """Whether this node has a copy of a partition, or is copying it."""
        assert self.topology is not None
        if self.node_id in self.topology.owners[partition]:
            return True
        move = self.topology.moves[partition]
        return (
            move is not None
            and self.node_id in move.next_owners
            and self.copying.get(partition) == move.began
        )

    def address_of(self, node_id: NodeId) -> str:
        member = self.topology.member(node_id) if self.topology is not None else None
        return member.address if member is not None else node_id.hex()[:8]

    def agrees(self, partition: int, epoch: int) -> bool:
        """Whether a peer whose topology has this epoch names the same owners of a partition, as far
        as this node can tell."""
        topology = self.topology
        if topology is None or partition >= topology.partitions:
            return False
        return topology.versions[partition] <= epoch <= topology.epoch

    def is_moving(self, partition: int) -> bool:
        assert self.topology is not None
        return self.topology.moves[partition] is not None

    def counts_without_copy(self, partition: int) -> bool:
        """Whether this node counts for a partition, and has not begun its copy. A write that it
        took now would be deleted with what an earlier copy has left."""
        return self.node_id in self.replicas(partition) and not self.holds(partition)

    def is_member(self, peer: bytes) -> bool:
        """Whether the topology has this peer, and it is not lost."""
        return peer in self.member_ids


def _stages(topology: RingRecord) -> list[tuple[int, int, int]]:
    """For each partition, what identifies its owners and its move."""
    return [
        (version, 0, 0) if move is None else (version, move.began, move.phase)
        for version, move in zip(topology.versions, topology.moves, strict=True)
    ]


def _requested_owners(record: RingRecord) -> tuple[tuple[NodeId, ...], ...]:
    """The owners that requests ask, for each partition. Those in the same state share a tuple."""
    found: dict[tuple[int, int], tuple[NodeId, ...]] = {}
    rows = []
    for partition, state in enumerate(
        zip(map(id, record.owners), map(id, record.moves), strict=True)
    ):
        if state not in found:
            found[state] = record.owners_of(partition)
        rows.append(found[state])
    return tuple(rows)
