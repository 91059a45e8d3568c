"""Planning from the ring record: which partitions should move, who gets them, and who may vote.

The planner (``planner.py``) takes a plain list of members and owners, and knows no regions. These
functions translate the record for it, one region at a time, and join the results into ``Moves``.
A ``Stepwise`` function is a generator that pauses now and then; ``at_once`` runs it to its end.

A *visitor* is a member without a data directory, in a ring that was founded with data directories.
It forgets everything when it stops, so it never votes, and owns data only where members with disks
are too few. The other members are *residents*.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Set

from dynamokv import limits
from dynamokv.ring import planner
from dynamokv.ring.extra_copies import placed_n, takers_of
from dynamokv.ring.record import MemberState, MovePhase, RingMember, RingRecord, ids_in_state
from dynamokv.ring.regions import Owners, Region, final_owners, region_in, regions_in
from dynamokv.ring.stepwise import Stepwise, at_once
from dynamokv.types import NodeId

type Moves = dict[int, Owners]
"""By partition, its next owners."""


def residents_of(region: Region | RingRecord) -> list[NodeId]:
    """The members that are neither lost nor visitors."""
    return [
        member.node_id
        for member in region.members
        if member.state is not MemberState.LOST and (member.durable or not region.durable)
    ]


def eligible_voters(record: RingRecord) -> list[NodeId]:
    """The members that may vote: the residents whose region owns data, or is getting it
    (``may_own``). A visitor may not, because it forgets its votes."""
    owning = {member.node_id for member in record.members if record.may_own(member)}
    return [node_id for node_id in residents_of(record) if node_id in owning]


def due_regions(record: RingRecord, up: Set[NodeId]) -> list[str]:
    """The regions that can begin to own data, because ``n`` of their members are up. There is a
    limit on the copies of a key in all regions together. A region that fits under that limit only
    because ``n`` was lowered waits until the surplus copies are dropped."""
    able = up & set(residents_of(record))
    counts = Counter(
        member.region
        for member in record.members
        if member.node_id in able and member.state is MemberState.UP and not record.may_own(member)
    )
    # How many more regions fit under the limit on the copies of a key. ``widest`` is the copies
    # per region: ``n``, or more while some partition still has more owners in one region.
    room = limits.REPLICAS_MAX // record.widest - len(record.regions) if counts else 0
    return [name for name, count in counts.items() if count >= record.n][:room]


def plan_moves(record: RingRecord, up: Set[NodeId], *, regroup: bool = False) -> Moves:
    """The next owners of partitions that should move now. ``regroup``: if nothing else has to move,
    gather the partitions in few sets of owners."""
    return at_once(in_each_region)(record, lambda region: plan_region(region, up, regroup=regroup))


def in_each_region(
    record: RingRecord, plan: Callable[[Region], Stepwise[Moves]]
) -> Stepwise[Moves]:
    """The moves of the whole ring, given the plan that each region makes for its own copies.

    A region without a member that stays gives up its copies. While a partition is moving in one
    region, another region that lacks no copy of it waits for that move to end, because a change of
    the next owners would make the move begin again.
    """
    if not record.regions:
        return (yield from plan(region_in(record, "")))
    plans: dict[str, Moves] = {}
    for name, region in regions_in(record).items():
        staying = ids_in_state(region.members, MemberState.UP)
        planned = (
            (yield from plan(region)) if staying else dict.fromkeys(range(record.partitions), ())
        )
        wanted = placed_n(region)  # the copies that each partition is to have here
        # Drop a planned move if the partition is moving in another region only, and this region
        # lacks no copy of it.
        plans[name] = {
            partition: following
            for partition, following in planned.items()
            if record.moves[partition] is None
            or region.moves[partition] is not None
            or len(staying.intersection(region.owners[partition])) < wanted
        }
    # A partition's next owners are those of all regions together.
    moves = {}
    for partition, (owners, move) in enumerate(zip(record.owners, record.moves, strict=True)):
        before = owners if move is None else move.next_owners
        parts = record.by_region(before)
        chosen = [planned.get(partition, parts.get(name, ())) for name, planned in plans.items()]
        following = sum(chosen, ())
        is_joint = move is not None and move.phase is MovePhase.JOINT
        # A move is *joint* once requests need a quorum of the next owners too. It is then never
        # redirected. Another order of the same owners is no move. A plan that leads back to the
        # present owners names them in their present order.
        if following and set(following) != set(before) and not is_joint:
            moves[partition] = owners if set(following) == set(owners) else following
    return moves


def plan_region(
    region: Region,
    up: Set[NodeId],
    states: Mapping[NodeId, planner.PlannedState] | None = None,
    *,
    regroup: bool = False,
) -> Stepwise[Moves]:
    """The planner's moves within a region. A member that owns nothing yet gets partitions only
    while it can be reached. A visitor that owns nothing gets no partitions if at least three
    residents stay, even if those residents are down or full. ``states`` overrides the members'
    states in the record."""
    owning = {owner for owners in region.owners for owner in owners}
    # ``has_disks``: enough residents stay (``takers_of``), so that no visitor is needed.
    has_disks = len(takers_of(region)) >= limits.SAFE_COPIES
    # The members that may get a first partition.
    welcome = up & set(residents_of(region)) if has_disks else up
    known = [it for it in region.members if it.node_id in welcome or it.node_id in owning]
    # ``placed_n`` is ``n``, less any copies beyond the third that would make the ring less safe.
    n = placed_n(region._replace(members=tuple(known)))
    members = [
        candidate(member, durable=region.durable)._replace(down=member.node_id not in up)
        for member in known
    ]
    if states:
        members = [it._replace(state=states.get(it.node_id, it.state)) for it in members]
    moving = {partition for partition, move in enumerate(region.moves) if move is not None}
    owners = final_owners(region)
    moves = yield from planner.plan_in_steps(
        members, owners, n, moves_max=len(owners), moving=moving, regroup=regroup
    )
    return {move.partition: move.owners for move in moves}


def region_of_member(record: RingRecord, node_id: NodeId) -> Region:
    """The region of a member."""
    return region_in(record, record.region_of.get(node_id, ""))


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
    """Whether a plan would give this member partitions, once the moves under way have ended."""
    region = region_of_member(record, node_id)
    members = [candidate(it, durable=record.durable) for it in region.members if record.may_own(it)]
    owners = final_owners(region)
    moves = planner.plan(members, owners, placed_n(region), moves_max=len(owners))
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
        if member.node_id != node_id and record.may_own(member)
    )


def depends_on(record: RingRecord, node_id: NodeId, *, or_soon: bool = False) -> bool:
    """Whether a ring with data directories is too small for a majority without this member: it is
    the only voter, or one of at most two owners of a partition that should have more.
    ``or_soon``: also if the member is still copying such a partition, and does not own it yet."""
    region = region_of_member(record, node_id)
    residents = residents_of(region)
    if record.n == 1 or not record.durable or node_id not in residents or len(residents) == 1:
        return False
    if record.n == 2 and len(residents) > 2:  # two owners are all that a partition should have
        return False
    moves = (move for move in region.moves if move and (or_soon or move.phase is MovePhase.JOINT))
    groups = {*region.owners, *(move.next_owners for move in moves)}
    return record.voters == (node_id,) or any(
        node_id in group and len(group) <= 2 for group in groups
    )


def stepped_aside(record: RingRecord) -> set[NodeId]:
    """The members that have *stepped aside*: in order to restart, they have left their partitions
    to the only other member, and have not taken them back yet. The ring record that makes the other
    member the only owner also begins the move back. So they are recognised by a move from one owner
    to two that began at the partition's present version."""
    return {
        node_id
        for region in regions_in(record).values()
        for owners, version, move in zip(region.owners, record.versions, region.moves, strict=True)
        if move and move.began == version and (len(owners), len(move.next_owners)) == (1, 2)
        for node_id in move.next_owners
        if node_id not in owners
    }
