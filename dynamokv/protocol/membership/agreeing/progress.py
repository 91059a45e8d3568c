"""Progress of membership changes, for ``status()``: what is left to move, how fast it moves, and
what blocks it.

The functions only read the member's ``Lifecycle``. A move copies a partition from its owners to its
``next_owners``. A *lost* member is one that the ring has given up, and nothing is copied from it.

Rules:
    - Moves that are *waiting*, and so are not in the topology yet, count like those that have
      begun. Otherwise a change that goes in steps would promise the end of each step as its own.
    - A change with an obstacle promises no end, even while some of its partitions still move.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from dynamokv.errors import recover_advice
from dynamokv.protocol.membership.health.alerts import why_undecidable
from dynamokv.protocol.membership.leaving.lost_owners import lost_members, without_quorum
from dynamokv.protocol.membership.lifecycle import Lifecycle
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.extra_copies import placed_by_region
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.ring.record_plan import Moves
from dynamokv.ring.regions import have_all_writes
from dynamokv.ring.room import RoomLedger
from dynamokv.types import NodeId
from dynamokv.wire.status import StatusOfChange

_CHANGES: Final = {
    MemberState.UP: "taking partitions",
    MemberState.LEAVING: "leaving",
    MemberState.LOST: "being replaced",
}

_DROPPING: Final = "dropping copies"


def changes(life: Lifecycle) -> dict[str, StatusOfChange]:
    """By member in hex: what it is doing, how many partitions and rows are left, how fast they
    move, and what they wait for. The rows are estimated from this member's own partitions; None if
    it has none. Changes that run at once share the rate of the ring, and the time left."""
    topology = life.state.ring.topology
    if topology is None:
        return {}
    waiting, wanted = _waiting(life), placed_by_region(topology)
    fewest = min(wanted.values())
    # By member, the number of partitions that move to it, and of those that it drops as surplus.
    coming, dropping = Counter[NodeId](), Counter[NodeId]()
    for partition, following in (_begun(topology) | waiting).items():
        owners = topology.owners[partition]
        coming.update(set(following).difference(owners))
        if len(owners) > fewest:
            surplus = [it for at, it in topology.by_region(owners).items() if len(it) > wanted[at]]
            dropping.update(set[NodeId]().union(*surplus).difference(following))
    owned = Counter(owner for owners in topology.owners for owner in owners)
    rows = _rows_of_partition(life.state)
    rate, moving = life.move_rate.per_second(), sum(map(bool, topology.moves)) + len(waiting)
    found: dict[str, StatusOfChange] = {}
    for member in topology.members:
        node_id, change = member.node_id, _CHANGES[member.state]
        if member.state is not MemberState.UP:
            left = owned[node_id]
        elif coming[node_id]:
            left = coming[node_id]
        elif dropping[node_id]:
            left, change = dropping[node_id], _DROPPING
        else:
            continue
        blocked = blocked_by(life, node_id, leaves=change != _CHANGES[MemberState.UP])
        found[node_id.hex()] = {
            "change": change,
            "partitions": left,
            "rows": None if rows is None else round(left * rows),
            "rows_per_second": rate * min(1, left / moving) * rows if rate and rows else None,
            "seconds_left": None if blocked else life.move_rate.seconds_left(len(waiting)),
            "blocked_by": blocked,
        }
    return found


def _begun(record: RingRecord) -> Moves:
    return {partition: move.next_owners for partition, move in enumerate(record.moves) if move}


def _waiting(life: Lifecycle) -> Moves:
    """The moves that have yet to begin. A plan holds up requests, so none is made for a ring in
    which all moves begin at once."""
    record, rooms = life.state.ring.record, life.changes.rooms.known
    is_usual = (
        record.replicas == record.widest == record.safe_n
        and all(member.state is MemberState.UP for member in record.members)
        and not any(room.large for room in rooms.values())
        and not RoomLedger(record, rooms).crowded
    )
    return {} if is_usual else life.move_rate.waiting(life.state.member_ids_up())


def _rows_of_partition(state: NodeState) -> float | None:
    """The average over the partitions of which this node has a whole copy."""
    trees, me = state.trees.by_partition.items(), state.node_id  # Merkle trees count their rows
    rows = [tree.rows for partition, tree in trees if me in state.ring.owners_of(partition)]
    return sum(rows) / len(rows) if rows else None


def blocked_by(life: Lifecycle, node_id: NodeId, *, leaves: bool) -> str:
    """What the partitions of this member wait for; empty while they make progress."""
    state, topology = life.state, life.state.ring.record
    if undecided := why_undecidable(state):
        return undecided
    if hints := life.changes.hint_reports.hints_left(node_id):
        text = f"it has {hints:,} hints to hand on, which may be the only copies of writes"
        cure = ": start it; remove it from the ring if it is permanently gone"
        return text if node_id in state.peers.up else text + cure
    lost = lost_members(topology)
    # The partitions whose remaining owners may lack an acknowledged write.
    if incomplete := without_quorum(topology, lost):
        return (
            f"{len(incomplete)} partitions have too few owners to copy from: start the members "
            f"that are down; {recover_advice(state.contact)}"
        )
    # This member's store is at its size limit, so it cannot take partitions.
    if (bound := state.health.memory_full) and node_id == state.node_id and not leaves:
        return bound.text
    return _awaited(life, node_id, leaves=leaves)


def _awaited(life: Lifecycle, node_id: NodeId, *, leaves: bool) -> str:
    """Names the members that the moves of this one wait for: because they are down, their disks
    refuse writes, or they have no room."""
    state, topology, rooms = life.state, life.state.ring.record, life.changes.rooms
    lost, waiting = lost_members(topology), _waiting(life)
    ledger = RoomLedger(topology, rooms.known)
    working = state.peers.up - state.peers.full - lost
    needed, crowded = set[NodeId](), set[NodeId]()
    for partition, following in (_begun(topology) | waiting).items():
        owners = topology.owners[partition]
        new = set(following).difference(owners)
        if node_id not in (owners if leaves else new):
            continue
        if partition in waiting and not leaves:
            new = {node_id}  # the move can go around the others
        needed |= new
        # The owners count only if those that work may lack an acknowledged write, or are no quorum.
        if not have_all_writes(topology, owners, working):
            needed.update(owners)
        parts = topology.by_region(following).values()
        if any(2 * len(working.intersection(part)) <= len(part) for part in parts):
            needed.update(following)
        crowded.update(it for it in new if rooms.is_stopped(partition, [it]))
        if not ledger.book(partition, tuple(new)):
            crowded |= ledger.lacks(partition, new)
    if down := sorted(map(state.ring.address_of, needed - lost - state.peers.up)):
        return f"waits for {', '.join(down)}, which cannot be reached"
    if full := sorted(map(state.ring.address_of, (needed - lost) & state.peers.full)):
        return f"waits for {', '.join(full)}, whose disk refuses writes: free space there"
    return rooms.awaited(crowded)


def filling(life: Lifecycle) -> dict[str, Any] | None:
    """Progress of this member's copies: what was copied, how fast, and from which members. None
    when it has none to make."""
    state, copies = life.state, life.transfers
    new = [p for p in copies.moving if state.node_id not in state.ring.owners[p]]
    if not new:
        return None
    seconds = state.clock.monotonic() - copies.began
    # ``copies.moving`` has the partitions that this member copies. The counters run since the
    # start, so their values from when the copying ``began`` are taken off.
    rows = state.counters["repaired_by_exchange_fetched"] - copies.rows_before
    size = state.counters["copied_bytes"] - copies.bytes_before
    waiting, blocked = _waiting(life), blocked_by(life, state.node_id, leaves=False)
    sources = {owner for partition in new for owner in state.ring.owners[partition]}
    return {
        "replaces": False,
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
        # By old owner: whether all copies from it have been found equal to its own.
        "sources": {
            source.hex(): all(
                source in copies.moving[p].equal for p in new if source in state.ring.owners[p]
            )
            for source in sorted(sources)
        },
        "damaged": {},
    }
