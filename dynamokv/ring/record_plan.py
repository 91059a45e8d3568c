"""The ring record as the planner sees it: which partitions should move, who gets them, and who may
vote."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Set

from dynamokv.ring import planner
from dynamokv.ring.record import MemberState, MovePhase, RingMember, RingRecord
from dynamokv.types import NodeId


def voters_of(record: RingRecord) -> list[NodeId]:
    """The members that may vote. One without a data directory forgets its votes, so it votes only
    in a ring in memory."""
    return [
        member.node_id
        for member in record.members
        if member.state is not MemberState.LOST and (member.durable or not record.durable)
    ]


def plan_moves(
    record: RingRecord, up: Set[NodeId], states: Mapping[NodeId, planner.PlannedState] | None = None
) -> dict[int, tuple[NodeId, ...]]:
    """The next owners of partitions that should move now. A member that owns nothing yet gets
    partitions only while it can be reached. ``states``: in place of those in the record."""
    owning = {owner for owners in record.owners for owner in owners}
    members = [
        candidate(member, durable=record.durable)
        for member in record.members
        if member.node_id in up or member.node_id in owning
    ]
    if states:
        members = [it._replace(state=states.get(it.node_id, it.state)) for it in members]
    moving = {partition for partition, move in enumerate(record.moves) if move is not None}
    pairs = zip(record.owners, record.moves, strict=True)
    owners = [owners if move is None else move.next_owners for owners, move in pairs]
    moves = planner.plan(members, owners, record.n, moves_max=len(owners), moving=moving)
    return {move.partition: move.owners for move in moves}


def candidate(member: RingMember, *, durable: bool) -> planner.PlannedMember:
    """A member, as the planner sees it. ``durable``: the ring was founded with data directories."""
    return planner.PlannedMember(
        member.node_id,
        member.zone,
        member.weight,
        planner.PlannedState[member.state.name],
        visitor=durable and not member.durable,
    )


def has_share(record: RingRecord, node_id: NodeId) -> bool:
    """Whether a member has partitions to expect, now or when others have moved."""
    members = [candidate(member, durable=record.durable) for member in record.members]
    pairs = zip(record.owners, record.moves, strict=True)
    owners = [owners if move is None else move.next_owners for owners, move in pairs]
    moves = planner.plan(members, owners, record.n, moves_max=len(owners))
    return any(node_id in move.owners for move in moves)


def newcomers(topology: RingRecord) -> Counter[NodeId]:
    """The members that partitions are moving to, with the number of these partitions."""
    pairs = zip(topology.owners, topology.moves, strict=True)
    return Counter(
        node
        for owners, move in pairs
        if move is not None
        for node in move.next_owners
        if node not in owners
    )


def is_joining_beside_others(record: RingRecord, node_id: NodeId) -> bool:
    """Whether other members than this one are still to get their share, or are leaving."""
    settled = set[NodeId]().union(*record.owners) - newcomers(record).keys()
    return any(
        member.state is MemberState.LEAVING
        or (member.state is MemberState.UP and member.node_id not in settled)
        for member in record.members
        if member.node_id != node_id
    )


def depends_on(record: RingRecord, node_id: NodeId, *, or_soon: bool = False) -> bool:
    """Whether a ring with data directories is too small for a majority without this member: it is
    the only voter, or one of at most two owners of a partition that should have more.
    ``or_soon``: also if it is only copying such a partition yet."""
    residents = voters_of(record)
    if record.n == 1 or not record.durable or node_id not in residents or len(residents) == 1:
        return False
    if record.n == 2 < len(residents):
        return False
    moves = (move for move in record.moves if move and (or_soon or move.phase is MovePhase.JOINT))
    groups = {*record.owners, *(move.next_owners for move in moves)}
    return record.voters == (node_id,) or any(node_id in it and len(it) <= 2 for it in groups)


def stepped_aside(record: RingRecord) -> set[NodeId]:
    """The members that have left partitions to the other member of two, and not taken them back.
    Their way back began in the record that made the other the only owner."""
    return {
        node_id
        for owners, version, move in zip(record.owners, record.versions, record.moves, strict=True)
        if move is not None and move.began == version and len(move.next_owners) == 2 > len(owners)
        for node_id in move.next_owners
        if node_id not in owners
    }
