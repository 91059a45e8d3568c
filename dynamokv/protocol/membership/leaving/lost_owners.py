"""Lost owners: the partitions of which too few owners are left to copy from.

A *lost* member is one that the ring has given up. An acknowledged write is on W of a partition's N
owners, so any N - W + 1 of them have all such writes together. With fewer, a removal is refused,
and a recovery goes on with what is left if the operator accepts the loss. The functions here only
compute with a ring record. They use the keys of ``record.region_of`` as the set of all members.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from shlex import quote

from dynamokv.errors import ANY_ADDRESS, recover_advice
from dynamokv.ring.record import MemberState, MovePhase, RingRecord, ids_in_state, next_era
from dynamokv.ring.regions import have_all_writes
from dynamokv.ring.service import GroupService
from dynamokv.types import NodeId


def lost_members(record: RingRecord) -> set[NodeId]:
    """The members that are lost, and still in the record until their partitions are copied."""
    return ids_in_state(record.members, MemberState.LOST)


def partitions_at_risk(record: RingRecord, without: Collection[NodeId]) -> list[int]:
    """The partitions that may lack an acknowledged write without these members: fewer than
    N - W + 1 of their owners are left in some region."""
    return GroupService(record, record.region_of.keys() - without).incomplete()


def expendable(record: RingRecord, members: Iterable[NodeId]) -> list[NodeId]:
    """The members of this list that can be given up together, because each of their partitions
    keeps enough owners. Earlier members of the list are preferred."""
    left = record.region_of.keys() - lost_members(record)
    owner_sets = set(record.owners)
    given_up = []
    for node_id in members:
        rest = left - {node_id}
        if all(have_all_writes(record, owners, rest) for owners in owner_sets if node_id in owners):
            given_up.append(node_id)
            left = rest
    return given_up


def shrinks_to_lost(record: RingRecord, partition: int) -> bool:
    """Whether a partition is moving to fewer owners in some region, one of whom is lost.

    Such a move must not go on. The present owners may have a quorum without the lost member, while
    the smaller group of next owners has none.
    """
    move = record.moves[partition]
    owners = record.owners[partition]
    if move is None or (len(move.next_owners) >= len(owners) and not record.regions):
        return False
    lost = lost_members(record)
    present = record.by_region(owners)
    return any(
        len(part) < len(present.get(region, ())) and not lost.isdisjoint(part)
        for region, part in record.by_region(move.next_owners).items()
    )


def removed(record: RingRecord, node_id: NodeId, contact: str = ANY_ADDRESS) -> RingRecord:
    """The next record, in which this member is lost.

    Raises:
        ValueError: partitions would have too few owners left.
    """
    if incomplete := partitions_at_risk(record, without=lost_members(record) | {node_id}):
        raise ValueError(
            f"cannot remove the member: {len(incomplete)} partitions would have too few owners "
            f"left to copy from; start another lost member first; {recover_advice(contact)}"
        )
    return record.marked(node_id, MemberState.LOST)


def too_few(partitions: list[int]) -> str:
    """Why members cannot be given up, and what helps."""
    return (
        f"{len(partitions)} partitions, such as {partitions[0]}, have too few owners left, so "
        "acknowledged writes may be lost: start one of the lost members, or pass "
        "accept_loss=True (--accept-loss) to continue with the remaining copies"
    )


def recover_command(contact: str, addresses: Iterable[str]) -> str:
    """The command that gives up exactly these members, through the one at ``contact``."""
    names = " ".join(map(quote, sorted(set(addresses))))
    return f"`python -m dynamokv recover {contact} --accept-loss {names}`"


def with_what_is_left(record: RingRecord, partitions: list[int]) -> RingRecord:
    """The next record, in which these partitions have no lost owners. They get a new *version*,
    because their quorums now count other owners."""
    epoch = record.epoch + 1
    versions = list(record.versions)
    for partition in partitions:
        versions[partition] = epoch
    return without_lost_owners(replace(record, epoch=epoch, versions=tuple(versions)), partitions)


def without_lost_owners(record: RingRecord, partitions: list[int]) -> RingRecord:
    """The record in which these partitions go on without their lost owners.

    A partition keeps its remaining owners. If none is left, it goes to the remaining *next owners*,
    to which it was moving. If none of those is left either, it goes to any members. In the joint
    phase of a move, the next owners have acknowledged writes too, and any of them may have the last
    copy of a write. So they stay beside the owners, even if that makes more than ``n``. All these
    owners compare their copies, and later moves bring their number to ``n``.

    After such a loss, indexes may lack entries, and feeds may lack changes. A bucket's *fence* is
    the lowest version of its list of indexes and feeds that a writer must know. ``next_era`` raises
    it above every existing version, which marks the bucket's indexes and feeds as outdated.
    """
    left = [m.node_id for m in record.members if m.state != MemberState.LOST and record.may_own(m)]
    owners = list(record.owners)
    moves = list(record.moves)
    for partition in partitions:
        move = moves[partition]
        next_owners = move.next_owners if move is not None else ()
        counted = next_owners if move is not None and move.phase is MovePhase.JOINT else ()
        # In the order of preference. The first group that has a member left gets the partition.
        groups = ([*dict.fromkeys(owners[partition] + counted)], next_owners)
        remaining = ([owner for owner in group if owner in left] for group in groups)
        holders = next(filter(None, remaining), None)
        # All members that hold data stay owners, up to the most that a record allows in a region.
        # If no member holds data, the partition starts empty on only ``safe_n`` members, which
        # is ``n`` but at most three. The planner adds any further copies later, because it places
        # them better.
        most = record.owners_max if holders else record.safe_n
        parts = record.by_region(holders or left).values()
        owners[partition] = sum([part[:most] for part in parts], ())
        moves[partition] = None
    fences = [(bucket, next_era(fence) if partitions else fence) for bucket, fence in record.fences]
    return replace(record, owners=tuple(owners), moves=tuple(moves), fences=tuple(fences))
