"""Progress of membership changes, for ``status()``: what is left to move, how fast it moves, and
what blocks it.

The functions only read the member's ``Lifecycle``. A move copies a partition from its owners to its
``next_owners``. A *lost* member is one that the ring has given up, and nothing is copied from it.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from dynamokv.errors import recover_advice
from dynamokv.protocol.membership.health.alerts import why_undecidable
from dynamokv.protocol.membership.leaving.lost_owners import lost_members, without_quorum
from dynamokv.protocol.membership.lifecycle import Lifecycle
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import MemberState
from dynamokv.ring.record_plan import newcomers
from dynamokv.ring.regions import have_all_writes
from dynamokv.types import NodeId
from dynamokv.wire.status import StatusOfChange

_CHANGES: Final = {
    MemberState.UP: "taking partitions",
    MemberState.LEAVING: "leaving",
    MemberState.LOST: "being replaced",
}


def changes(life: Lifecycle) -> dict[str, StatusOfChange]:
    """By member in hex: what it is doing, how many partitions and rows are left, how fast they
    move, and what they wait for. The rows are estimated from this member's own partitions; None if
    it has none. Changes that run at once share the rate of the ring, and the time left."""
    topology = life.state.ring.topology
    if topology is None:
        return {}
    coming = newcomers(topology)  # by member, the number of partitions that move to it
    owned = Counter(owner for owners in topology.owners for owner in owners)
    rows = _rows_of_partition(life.state)
    rate, moving = life.move_rate.per_second(), sum(map(bool, topology.moves))
    found: dict[str, StatusOfChange] = {}
    for member in topology.members:
        leaves = member.state is not MemberState.UP
        left = owned[member.node_id] if leaves else coming[member.node_id]
        if not left and not leaves:
            continue
        blocked = blocked_by(life, member.node_id, leaves=leaves)
        found[member.node_id.hex()] = {
            "change": _CHANGES[member.state],
            "partitions": left,
            "rows": None if rows is None else round(left * rows),
            "rows_per_second": rate * min(1, left / moving) * rows if rate and rows else None,
            "seconds_left": None if blocked else life.move_rate.seconds_left(),
            "blocked_by": blocked,
        }
    return found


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
    # The members that its moves wait for if they are down, or if their disks are full. Old owners
    # count only if the rest of them may lack an acknowledged write.
    needed: set[NodeId] = set()
    full: set[NodeId] = set()
    for owners, move in zip(topology.owners, topology.moves, strict=True):
        if move is not None and (node_id in (owners if leaves else move.next_owners)):
            new = set(move.next_owners) - set(owners)
            needed.update(new)
            if not have_all_writes(topology, owners, state.peers.up - lost):
                needed.update(set(owners) - lost)
            full.update(new & state.peers.full)
            if not have_all_writes(topology, owners, set(owners) - state.peers.full):
                full.update(state.peers.full.intersection(owners))
    missing = needed - state.peers.up
    if down := sorted(it.address for it in topology.members if it.node_id in missing):
        return f"waits for {', '.join(down)}, which cannot be reached"
    names = ", ".join(sorted(map(state.ring.address_of, full)))
    return f"waits for {names}, whose disk refuses writes: free space there" if full else ""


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
    sources = {owner for partition in new for owner in state.ring.owners[partition]}
    return {
        "replaces": False,
        "rows": rows,
        "rows_per_second": rows / seconds if seconds > 0 else 0.0,
        "bytes": size,
        "bytes_per_second": size / seconds if seconds > 0 else 0.0,
        "seconds": seconds,
        "seconds_left": life.move_rate.seconds_left(),
        "partitions": len(new),
        # By old owner: whether all copies from it have been found equal to its own.
        "sources": {
            source.hex(): all(
                source in copies.moving[p].equal for p in new if source in state.ring.owners[p]
            )
            for source in sorted(sources)
        },
        "damaged": {},
    }
