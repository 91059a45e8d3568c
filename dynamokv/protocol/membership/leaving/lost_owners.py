"""Lost owners: the partitions of which too few owners are left to copy from."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace

from dynamokv.errors import RECOVER_ADVICE
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.types import Consistency, NodeId, replicas_needed


def lost_members(record: RingRecord) -> set[NodeId]:
    """The members that are lost, and still owners."""
    return {member.node_id for member in record.members if member.state is MemberState.LOST}


def without_quorum(record: RingRecord, lost: Collection[NodeId]) -> list[int]:
    """Partitions whose other owners may lack an acknowledged write: fewer than N - W + 1 are
    left."""
    found = []
    for partition, owners in enumerate(record.owners):
        if len(set(owners).difference(lost)) < copies_needed(owners):
            found.append(partition)
    return found


def expendable(record: RingRecord, members: Iterable[NodeId]) -> list[NodeId]:
    """Those of these members that can be given up together, because each of their partitions keeps
    enough owners. The first ones go before the others."""
    lost, owned = lost_members(record), {node_id: list[int]() for node_id in members}
    spare: list[int] = []
    for partition, owners in enumerate(record.owners):
        spare.append(len(set(owners) - lost) - copies_needed(owners))
        for owner in owned.keys() & owners:
            owned[owner].append(partition)
    found = []
    for node_id, partitions in owned.items():
        if all(spare[partition] > 0 for partition in partitions):
            found.append(node_id)
            for partition in partitions:
                spare[partition] -= 1
    return found


def copies_needed(owners: Collection[NodeId]) -> int:
    """How many owners have each acknowledged write among them: N - W + 1."""
    return len(owners) - replicas_needed(Consistency.QUORUM, len(owners)) + 1


def removed(record: RingRecord, node_id: NodeId) -> RingRecord:
    """The next record, in which this member is lost.

    Raises:
        ValueError: partitions would have too few owners left.
    """
    if incomplete := without_quorum(record, lost_members(record) | {node_id}):
        raise ValueError(
            f"cannot remove the member: {len(incomplete)} partitions would have too few owners "
            f"left to copy from; start another lost member first; {RECOVER_ADVICE}"
        )
    return record.marked(node_id, MemberState.LOST)


def too_few(partitions: list[int]) -> str:
    """Why members cannot be given up, and what helps."""
    return (
        f"{len(partitions)} partitions, such as {partitions[0]}, have too few owners left, so "
        "acknowledged writes may be lost: start one of the lost members, or pass "
        "accept_loss=True (--accept-loss) to continue with the remaining copies"
    )


def with_what_is_left(record: RingRecord, partitions: list[int]) -> RingRecord:
    """The next record, in which these partitions have a new version, and no lost owners."""
    epoch, versions = record.epoch + 1, list(record.versions)
    for partition in partitions:
        versions[partition] = epoch
    return without_lost_owners(replace(record, epoch=epoch, versions=tuple(versions)), partitions)


def without_lost_owners(record: RingRecord, partitions: list[int]) -> RingRecord:
    """These partitions belong to what is left of their owners, or else of their next owners, or
    else to any member. Moves then add the missing copies."""
    left = [m.node_id for m in record.members if m.state is not MemberState.LOST]
    owners, moves = list(record.owners), list(record.moves)
    for partition in partitions:
        move = moves[partition]
        groups = (owners[partition], move.next_owners if move is not None else (), left)
        staying = next(filter(None, ([o for o in group if o in left] for group in groups)))
        owners[partition], moves[partition] = tuple(staying[: record.n]), None
    return replace(record, owners=tuple(owners), moves=tuple(moves))
