"""Progress of membership changes, for ``status()``: what is left to move, how fast it moves, and
what blocks it.

A move of partitions can take hours, or wait forever for a member that is down. The operator has to
tell these cases apart, and has to know what to do about a move that waits. The functions only read
the member's ``Lifecycle``, which holds its membership state. A move copies a partition from its
owners to its next owners, which the code calls ``following``. A *lost* member is one that the ring
has given up, and nothing is copied from it.

Rules:
    - Moves that are *waiting*, and so are not in the topology yet, count like those that have
      begun. Otherwise a change that goes in several steps would report the end of the present step
      as its own end.
    - A move is not reported if it would only even out the loads, and its new owner has no room for
      it. Otherwise one small member would keep ``status --check`` from ever passing.
    - A change with an obstacle gets no estimate of its end, even while some of its partitions still
      move.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from functools import cached_property
from itertools import chain
from typing import Any, Final

from dynamokv.errors import recover_advice
from dynamokv.protocol.membership.agreeing.move_rate import begun
from dynamokv.protocol.membership.health.alerts import why_undecidable
from dynamokv.protocol.membership.leaving.lost_owners import lost_members, partitions_at_risk
from dynamokv.protocol.membership.lifecycle import Lifecycle
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.admission import needed
from dynamokv.ring.extra_copies import placed_by_region
from dynamokv.ring.record import MemberState
from dynamokv.ring.record_plan import Moves
from dynamokv.ring.regions import Owners, have_all_writes
from dynamokv.ring.room import RoomLedger, lacking_for_all
from dynamokv.types import NodeId
from dynamokv.wire.status import StatusOfChange

_CHANGES: Final = {
    MemberState.UP: "taking partitions",
    MemberState.LEAVING: "leaving",
    MemberState.LOST: "being replaced",
}

_DROPPING: Final = "dropping copies"
_WRONG_CLOCK: Final = (
    "whose clock is wrong, so that copies of recent writes are refused: synchronize the clocks of "
    "the hosts"
)

type _ByRole = defaultdict[tuple[NodeId, bool], set[NodeId]]
"""Maps a *role* to a set of members on which the moves in that role depend. A role is the pair
(member, whether it gives partitions rather than takes them).
"""


def changes(life: Lifecycle) -> dict[str, StatusOfChange]:
    """The progress of each member that gives or takes partitions, by its node id in hex.

    An entry says what the member is doing, how many partitions and rows are left, how fast they
    move, and what they wait for. The rows are estimated from this process's own partitions, and are
    None if it has none. Changes that run at once each get a share of the ring's rate, and all
    report the same time left.
    """
    topology = life.state.ring.topology
    if topology is None:
        return {}
    waiting = _waiting(life)
    wanted = placed_by_region(topology)  # by region, the copies that each partition is to have
    fewest = min(wanted.values())
    coming = Counter[NodeId]()  # by member, the partitions that move to it
    dropping = Counter[NodeId]()  # by member, the partitions that it drops as surplus copies
    for partition, following in (begun(topology) | waiting).items():
        owners = topology.owners[partition]
        coming.update(set(following).difference(owners))
        if len(owners) > fewest:
            by_region = topology.by_region(owners)
            surplus = [part for region, part in by_region.items() if len(part) > wanted[region]]
            dropping.update(set[NodeId]().union(*surplus).difference(following))
    owned = Counter(owner for owners in topology.owners for owner in owners)
    rows = _rows_of_partition(life.state)
    rate = life.move_rate.per_second()
    moving = sum(map(bool, topology.moves)) + len(waiting)
    obstacles = _Obstacles(life, waiting)
    seconds_left = life.move_rate.seconds_left(len(waiting))
    by_member: dict[str, StatusOfChange] = {}
    for member in topology.members:
        node_id = member.node_id
        change = _CHANGES[member.state]
        if member.state is not MemberState.UP:
            left = owned[node_id]
        elif coming[node_id]:
            left = coming[node_id]
        elif dropping[node_id]:
            left = dropping[node_id]
            change = _DROPPING
        else:
            continue
        blocked = obstacles.of(node_id, leaves=change != _CHANGES[MemberState.UP])
        by_member[node_id.hex()] = {
            "change": change,
            "partitions": left,
            "rows": None if rows is None else round(left * rows),
            "rows_per_second": rate * min(1, left / moving) * rows if rate and rows else None,
            "seconds_left": None if blocked else seconds_left,
            "blocked_by": blocked,
        }
    return by_member


def _waiting(life: Lifecycle) -> Moves:
    """The moves that have yet to begin, as the next owners by partition. Finding them takes a run
    of the planner, which delays requests. So the planner is skipped in the usual case, in which no
    move can be waiting.
    """
    record = life.state.ring.record
    rooms = life.changes.rooms.known  # by member, what is known of its free space
    crowded = RoomLedger(record, rooms).crowded  # the members without room for another partition
    # No move waits if each partition has just the copies that it needs, no member goes, and room is
    # no concern. ``replicas`` and ``widest`` are the fewest and the most copies of a partition in a
    # region, and ``safe_n`` is the smaller of ``n`` and three. ``large`` has the sizes of
    # partitions whose copying a member had to stop for lack of room.
    is_usual = (
        record.replicas == record.widest == record.safe_n
        and all(member.state is MemberState.UP for member in record.members)
        and not any(room.large for room in rooms.values())
        and not crowded
    )
    waiting = {} if is_usual else life.move_rate.waiting(life.state.member_ids_up())
    # Leave out the moves to a member without room, if they would only even out the loads.
    if not (full_owners := crowded and crowded.intersection(chain(*record.owners))):
        return waiting
    add_missing_copy = set(needed(record, waiting))
    return {
        p: following
        for p, following in waiting.items()
        if p in add_missing_copy
        or not full_owners.intersection(following).difference(record.owners[p])
    }


def _rows_of_partition(state: NodeState) -> float | None:
    """The average number of rows in the partitions of which this node has a whole copy."""
    trees = state.trees.by_partition.items()  # Merkle trees count their rows
    me = state.node_id
    rows = [tree.rows for partition, tree in trees if me in state.ring.owners_of(partition)]
    return sum(rows) / len(rows) if rows else None


def blocked_by(life: Lifecycle, node_id: NodeId, *, leaves: bool) -> str:
    """What the partitions of this member wait for; empty while they make progress."""
    return _Obstacles(life, _waiting(life)).of(node_id, leaves=leaves)


class _Obstacles:
    """What the moves of a ring wait for, found in one pass for all members."""

    def __init__(self, life: Lifecycle, waiting: Moves) -> None:
        state = life.state
        record = state.ring.record
        self._life = life
        self._lost = lost_members(record)
        self._working = state.peers.up - state.peers.full - self._lost
        self._wrong_clocks = life.reach.vitals.wrong_clocks()
        self._needed: _ByRole = defaultdict(set)  # the members that a member's moves need
        self._involved: _ByRole = defaultdict(set)  # the members whose clocks matter to its moves
        self._crowded: _ByRole = defaultdict(set)  # the members without room for its moves
        moves = begun(record) | waiting
        if self._wrong_clocks or not self._working.issuperset(record.region_of):
            # Some member does not work, or has a wrong clock. Moves between the same owners depend
            # on the same members, so each such kind is looked at once.
            kinds = {(record.owners[p], following, p in waiting) for p, following in moves.items()}
            for owners, following, is_waiting in kinds:
                self._note_members(owners, following, is_waiting=is_waiting)
        rooms = life.changes.rooms.known
        has_stopped = any(it.large or it.stopped for it in rooms.values())
        # Room matters only if a copy has run out of it, or some member could not hold all data.
        if moves and (has_stopped or lacking_for_all(record, rooms)):
            self._note_rooms(moves)

    def _note_members(self, owners: Owners, following: Owners, *, is_waiting: bool) -> None:
        """Note which members a move from ``owners`` to ``following`` depends on."""
        record = self._life.state.ring.record
        working = self._working
        new = set(following).difference(owners)
        required = set[NodeId]()
        # The move needs all present owners only if the working ones may lack an acknowledged write.
        if not have_all_writes(record, owners, working):
            required.update(owners)
        # It needs all next owners if, in some region, the working ones are no majority.
        parts = record.by_region(following).values()
        if any(2 * len(working.intersection(part)) <= len(part) for part in parts):
            required.update(following)
        for member in (*owners, *new):
            gives = member not in new
            # A move that has not begun can still be planned without a new owner that is down. So
            # until it begins, a new owner does not depend on the other new owners.
            self._needed[member, gives] |= required | (new if gives or not is_waiting else {member})
            self._involved[member, gives].update(owners, new)

    def _note_rooms(self, moves: Moves) -> None:
        """Note the new owners that have no room for these moves."""
        record = self._life.state.ring.record
        rooms = self._life.changes.rooms
        # ``book`` reserves room for a partition at a member, and returns False if there is none.
        ledger = RoomLedger(record, rooms.known)
        for partition, following in moves.items():
            owners = record.owners[partition]
            new = set(following).difference(owners)
            crowded = {
                taker
                for taker in new
                if rooms.is_stopped(partition, [taker]) or not ledger.book(partition, (taker,))
            }
            if not crowded:
                continue
            for member in (*owners, *new):
                gives = member not in new
                # A new owner whose move has not begun waits only for its own room.
                needs_all = gives or record.moves[partition]
                self._crowded[member, gives] |= crowded if needs_all else crowded & {member}

    @cached_property
    def _common_obstacle(self) -> str:
        """The obstacle that blocks all moves; empty if there is none."""
        state = self._life.state
        # The partitions whose remaining owners may lack an acknowledged write.
        if self._lost and (incomplete := partitions_at_risk(state.ring.record, without=self._lost)):
            return (
                f"{len(incomplete)} partitions have too few owners to copy from: start the members "
                f"that are down; {recover_advice(state.contact)}"
            )
        return ""

    def of(self, node_id: NodeId, *, leaves: bool) -> str:
        """What a member's moves wait for; empty while they make progress. These are the moves away
        from the member if ``leaves`` is set, and otherwise the moves to it.
        """
        state = self._life.state
        role = (node_id, leaves)
        if undecided := why_undecidable(state):
            return undecided
        if hints := self._life.changes.hint_reports.hints_left(node_id):
            text = f"it has {hints:,} hints to hand on, which may be the only copies of writes"
            cure = ": start it; remove it from the ring if it is permanently gone"
            return text if node_id in state.peers.up else text + cure
        if self._common_obstacle:
            return self._common_obstacle
        # This member's store is at its size limit, so it cannot take partitions.
        if (bound := state.health.memory_full) and node_id == state.node_id and not leaves:
            return bound.text
        awaited = self._needed[role] - self._lost
        causes = (
            (awaited - state.peers.up, "which cannot be reached"),
            (awaited & state.peers.full, "whose disk refuses writes: free space there"),
            (self._involved[role] & self._wrong_clocks, _WRONG_CLOCK),
        )
        for members, cause in causes:
            if members:
                names = ", ".join(sorted(map(state.ring.address_of, members)))
                return f"waits for {names}, {cause}"
        # "waits for room at ...", or empty if no member lacks room for these moves.
        return self._life.changes.rooms.awaited(self._crowded[role])


def filling(life: Lifecycle) -> dict[str, Any] | None:
    """Progress of the copying of partitions to this member: what was copied, how fast, and from
    which members. None when it has nothing to copy.
    """
    state = life.state
    copies = life.transfers
    # The partitions that this member copies, and does not own yet.
    new = [p for p in copies.moving if state.node_id not in state.ring.owners[p]]
    if not new:
        return None
    seconds = state.clock.monotonic() - copies.began
    # The counters run since the start, so their values from before the copying are subtracted.
    rows = state.counters["repaired_by_exchange_fetched"] - copies.rows_before
    size = state.counters["copied_bytes"] - copies.bytes_before
    waiting = _waiting(life)
    blocked = _Obstacles(life, waiting).of(state.node_id, leaves=False)
    sources = {owner for partition in new for owner in state.ring.owners[partition]}
    return {
        "rows": rows,
        "rows_per_second": rows / seconds if seconds > 0 else 0.0,
        "bytes": size,
        "bytes_per_second": size / seconds if seconds > 0 else 0.0,
        "seconds": seconds,
        "seconds_left": None if blocked else life.move_rate.seconds_left(len(waiting)),
        "partitions": len(new)
        + sum(
            state.node_id in following and state.node_id not in state.ring.owners[partition]
            for partition, following in waiting.items()
        ),
        # By old owner: whether this member's copies match that owner's, in all partitions that this
        # member copies from it.
        "sources": {
            source.hex(): all(
                source in copies.moving[p].equal for p in new if source in state.ring.owners[p]
            )
            for source in sorted(sources)
        },
    }
