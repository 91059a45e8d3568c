"""Rebalancing planner: says which partitions get which owners next, after members have joined, left
or failed. A pure function of the members and the present owners.

Plain consistent hashing would recompute every placement, and so move more data than a change needs.
Here a partition moves only for a reason, and earlier reasons take priority:

1. The copies of a partition are spread evenly over as many zones as there are. Otherwise the loss
   of one zone could take all of them.
2. Each member owns its fair share by weight, as far as rule 1 allows (``ring/quotas.py``), within a
   tenth or one partition. Otherwise one member would limit the whole ring.
3. The fewest copies move. Missing copies go to the members that are furthest below their shares.
   Then, a member that is further below its share takes a partition from one that is further above
   its share, as long as the two differ by more than one copy. So a newcomer gets its share, and
   little else moves.
4. A move adds one owner for each missing copy. If no copy is missing, it adds one owner at most. So
   a request during the move asks at most one member more than usual. Later plans contain the
   partition's other changes.
5. With ``regroup``, and when nothing else moves, the partitions gather in few sets of owners, in a
   few rounds (``ring/copysets.py``). Such a move may replace several owners at once. A new ring
   begins with few sets. A change of n also ends with few sets, if that takes hardly any more
   copying.
6. A partition with more than n owners first drops the surplus, in a move that copies nothing and so
   needs no room. Owners that are down go first. Otherwise the partition could be left with no more
   running owners than a quorum needs.

The planner first finds the final owners in an ``OwnerTable``, whose members are indices: ``repair``
sees to the number of copies and to rule 1, ``balance`` to rules 2 and 3, and the ``gather``
functions to rule 5. It then takes one move towards those owners. ``plan_in_steps`` yields between
its passes, so that the event loop can go on, and ``plan`` is the same without the pauses. In the
code, ``following`` stands for the next owners.

Further rules:
    - The result depends on the arguments only: members are sorted by id, and no set is iterated.
    - A lost or unknown owner holds no copy. A leaving owner holds one until it is replaced.
    - A replacement inherits the partitions of its predecessor. If it also has the same zone and
      weight, nothing else moves.
    - The first owner of a partition coordinates the writes that others forward. To spread that
      work, every member is the first owner of the same fraction of its partitions. Only a move
      changes the first owner, so these fractions drift apart after changes of weights and zones.

Source: Dynamo (DeCandia et al., SOSP 2007), section 6.2, strategy 3: partitions of equal size, of
which a newcomer "steals" some from the other members.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import Enum
from typing import Final

from dynamokv.ring.copysets import gather, gather_at_once, gather_resized
from dynamokv.ring.owner_table import COPY, OwnerTable
from dynamokv.ring.stepwise import Stepwise, at_once
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple


class PlannedState(Enum):
    """Whether a member may own partitions, and whether its copies count."""

    UP = "up"
    """It may own partitions. A member that is down, but expected back, is ``UP`` as well."""
    LEAVING = "leaving"
    """It serves its partitions until others have copied them, and gets no new ones."""
    LOST = "lost"
    """Its copies are lost permanently."""


class PlannedMember(NamedTuple):
    """A member, as far as the planner has to know it.

    Attributes:
        node_id: unique among the members.
        zone: failure domain; "" if the member shares none with others.
        weight: relative share of the data, 1 or more.
        state: see ``PlannedState``.
        replaces: its predecessor, whose partitions it inherits unless the predecessor is itself
            ``UP`` and may own them. The predecessor need not be among the members any more.
        visitor: a member in memory, in a ring that was founded with data directories. It owns
            partitions only while fewer than n other members are ``UP``. Those other members then
            own every partition, so that no data depends on visitors alone.
        down: it cannot take writes at the moment. This matters only for rule 6.
    """

    node_id: NodeId
    zone: str = ""
    weight: int = 1
    state: PlannedState = PlannedState.UP
    replaces: NodeId | None = None
    visitor: bool = False
    down: bool = False


class Move(NamedTuple):
    """The next owners of one partition, its coordinator first."""

    partition: int
    owners: tuple[NodeId, ...]


def plan_in_steps(
    members: Iterable[PlannedMember],
    owners: Sequence[Sequence[NodeId]],
    n: int,
    *,
    moves_max: int,
    moving: Collection[int] = frozenset(),
    regroup: bool = False,
) -> Stepwise[list[Move]]:
    """The next moves towards the rules above; none if the ring meets them, or no member is ``UP``.

    Plan again when the moves are done or the members have changed. The next plan then has the moves
    that ``moves_max`` and rule 4 held back.

    Args:
        members: in any order.
        owners: the owners of each partition, () in a new ring. For a partition that is moving, give
            its next owners, because the plan assumes that the move ends.
        n: copies of each partition, if there are enough members.
        moves_max: the greatest number of moves to return.
        moving: partitions that cannot start another move yet, best as a set.
        regroup: whether rule 5 applies. A round's moves have to begin together, or the loads would
            be uneven. So a round with more than ``moves_max`` moves is left out.

    Returns:
        At most one move for each partition. Those with the most copies missing come first, then
        those that copy least.

    Raises:
        ValueError: n is less than 1, or ``moves_max`` less than 0.
    """
    if n < 1 or moves_max < 0:
        raise ValueError(f"n must be 1 or more and moves_max 0 or more, not {n} and {moves_max}")
    known = {member.node_id: member for member in members}
    chosen = _may_own(known.values(), n)
    if not chosen or not owners:
        return []
    replicas = min(n, len(chosen))
    heirs = _heirs(chosen, known)
    residents = [index for index, member in enumerate(chosen) if not member.visitor]
    held = [_holders(present, heirs) for present in owners]
    table = OwnerTable(
        chosen,
        replicas,
        held=[[*holders] for holders in held],
        # If visitors own partitions, each of the other members owns all of them.
        owning_all=residents if len(residents) < len(chosen) else (),
    )
    yield
    table.repair()
    yield
    first_owners = [heirs.get(present[0]) if present else None for present in owners]
    table.balance(first_owners)
    if not any(owners):
        gather_at_once(table)
    elif all(owners) and any(len(present) != replicas for present in owners):
        gather_resized(table, held)
    yield
    changes = _changes(table, chosen, owners)
    if regroup and not changes and not moving and gather(table, first_owners):
        changes = _changes(table, chosen, owners)
        following = changes if len(changes) <= moves_max else {}
    else:
        movable = {p: target for p, target in changes.items() if p not in moving}
        following = dict(_steps(movable, owners, known, n)[:moves_max])
    yield
    # With three replicas, a member should be the first owner of a third of its share.
    fair = {m.node_id: share // replicas for m, share in zip(chosen, table.shares, strict=True)}
    return _with_coordinators(following, owners, fair)


plan: Final = at_once(plan_in_steps)


def _may_own(members: Iterable[PlannedMember], n: int) -> list[PlannedMember]:
    """The members that may own partitions, sorted by id."""
    up = sorted([m for m in members if m.state is PlannedState.UP], key=lambda m: m.node_id)
    residents = [member for member in up if not member.visitor]
    return residents if len(residents) >= n else up


def _heirs(
    chosen: Sequence[PlannedMember], known: Mapping[NodeId, PlannedMember]
) -> dict[NodeId, int]:
    """Owner -> the index of the member that counts as the holder of its partitions: itself, or its
    replacement, or the replacement's replacement."""
    heirs = {member.node_id: index for index, member in enumerate(chosen)}
    for index, member in enumerate(chosen):
        old = member.replaces
        while old is not None and old not in heirs:
            heirs[old] = index
            old = known[old].replaces if old in known else None
    return heirs


def _holders(present: Sequence[NodeId], heirs: Mapping[NodeId, int]) -> list[int]:
    """The holders of a partition, each once: a replacement may own it besides its predecessor."""
    return list(dict.fromkeys([heirs[owner] for owner in present if owner in heirs]))


def _changes(
    table: OwnerTable, chosen: Sequence[PlannedMember], owners: Sequence[Sequence[NodeId]]
) -> dict[int, list[NodeId]]:
    """Partition -> its owners in the table, where they are not the present ones."""
    targets = [[chosen[index].node_id for index in held] for held in table.held]
    return {at: target for at, target in enumerate(targets) if set(target) != set(owners[at])}


def _steps(
    targets: Mapping[int, list[NodeId]],
    owners: Sequence[Sequence[NodeId]],
    known: Mapping[NodeId, PlannedMember],
    n: int,
) -> list[tuple[int, list[NodeId]]]:
    """Each partition with its owners after one move towards its target, the most urgent first."""
    steps = []
    for partition, target in targets.items():
        present = owners[partition]
        alive = [o for o in present if o in known and known[o].state is not PlannedState.LOST]
        staying = [known[owner] for owner in alive if known[owner].state is PlannedState.UP]
        if len(staying) > n:
            following = _without_surplus(staying, target)
        else:
            following = _next_owners(alive, target, known)
        copied = sum([owner not in present for owner in following])
        # The sort key: the most missing copies first, and then the fewest new owners.
        steps.append((min(0, len(alive) - len(target)), copied, partition, following))
    return [(partition, following) for _, _, partition, following in sorted(steps)]


def _without_surplus(staying: Sequence[PlannedMember], target: Sequence[NodeId]) -> list[NodeId]:
    """As many of the present owners as the target has, preferring the target's members (rule 6)."""
    kept: list[PlannedMember] = []
    for _ in target:
        zones = [member.zone for member in kept if member.zone]
        # Keep members that are no visitors first, then those that are not down, then those of the
        # target, and then those whose zones have the fewest copies so far.
        ranks = {
            it: (it.visitor, it.down, it.node_id not in target, zones.count(it.zone))
            for it in staying
            if it not in kept
        }
        kept.append(min(ranks, key=ranks.__getitem__))
    return [member.node_id for member in kept]


def _next_owners(
    alive: Sequence[NodeId], target: Sequence[NodeId], known: Mapping[NodeId, PlannedMember]
) -> list[NodeId]:
    """The owners after one move (rule 4).

    Args:
        alive: the present owners that are not lost.
        target: the owners after the last move.
        known: all members.
    """
    kept = [owner for owner in alive if owner in target]
    added = [owner for owner in target if owner not in alive]
    following = kept + added[: max(1, len(target) - len(alive))]
    # Some owners that are not in the target stay until a later move. Prefer to keep those whose
    # zone has no other copy.
    zones = [known[owner].zone for owner in following if known[owner].zone]
    others = [owner for owner in alive if owner not in target]
    others.sort(key=lambda owner: known[owner].zone in zones)
    return following + others[: len(target) - len(following)]


def _with_coordinators(
    following: Mapping[int, list[NodeId]],
    owners: Sequence[Sequence[NodeId]],
    fair: Mapping[NodeId, int],
) -> list[Move]:
    """The moves, with a first owner for each partition so that members are first equally often.

    Args:
        following: partition -> its next owners.
        owners: the present owners of all partitions.
        fair: member -> how many partitions it should be the first owner of, in units of ``COPY``,
            the fixed-point integer for one partition.
    """
    excess = defaultdict(int, {node: -share for node, share in fair.items()})
    for partition, present in enumerate(owners):
        for first in following.get(partition, present)[:1]:
            excess[first] += COPY
    # For each moving partition, put first the owner that is furthest below its fair number of first
    # places. Repeat until no such exchange makes these numbers more even.
    changed = True
    while changed:
        changed = False
        for nodes in following.values():
            first = nodes[0]
            lowest = min(nodes, key=excess.__getitem__)
            if excess[first] - excess[lowest] > COPY:
                excess[first] -= COPY
                excess[lowest] += COPY
                nodes.remove(lowest)
                nodes.insert(0, lowest)
                changed = True
    return [Move(partition, tuple(nodes)) for partition, nodes in following.items()]
