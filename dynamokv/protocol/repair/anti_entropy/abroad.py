"""Tells the anti-entropy scheduler which owners *abroad*, in other regions, to compare with.

If all pairs of owners compared, a missing record could cross between two regions of three owners
nine times. So normally only *delegates* compare across regions. The delegate of a region is the
partition's first owner that is up. A delegate passes what it receives on to the other owners of its
region. To *compare* a partition is to check its Merkle trees with one other owner, and to repair
what differs.
"""

from __future__ import annotations

from collections.abc import Iterator

from dynamokv.protocol.base.nearby import delegates
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import MovePhase
from dynamokv.types import NodeId


class ComparisonsAbroad:
    """Chooses the comparisons of one node.

    Attributes:
        returned, broken: the members that are up again, and the members whose links broke, each
            with the time at which to compare. The scheduler adds the entries. It chooses a time in
            the near future, because the links to a region tend to change together, and the
            delegates are known only after all have changed.
    """

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self.returned: dict[NodeId, float] = {}
        self.broken: dict[NodeId, float] = {}

    @property
    def waiting(self) -> int:
        """The number of members whose comparisons are yet to be chosen."""
        return len(self.returned) + len(self.broken)

    def is_routine(self, peer: NodeId, partition: int) -> bool:
        """Whether this node normally compares with this owner. With an owner abroad, it does so
        only if both are delegates, or if ``needs_all`` is true."""
        state = self._state
        if peer not in state.ring.abroad or self.needs_all(partition):
            return True
        chosen = delegates(state.ring, state.peers, partition).values()
        return peer in chosen and state.node_id in chosen

    def needs_all(self, partition: int) -> bool:
        """Whether this node's copy has to be compared with all owners: it is damaged, may have lost
        acknowledged writes (is *in doubt*), or has to be proved complete for a move."""
        state = self._state
        is_unsure = (
            partition in state.trees.unreadable or partition in state.health.doubt.partitions
        )
        return is_unsure or is_proving(state.ring, partition)

    def awaits_hints(self, peer: NodeId, now: float) -> bool:
        """Whether comparisons with this peer wait, because hints from another region are arriving.
        The comparisons and the hints would carry the same records."""
        return now < self._state.hints.arriving_until and peer in self._state.ring.abroad

    def delegates(self, partition: int) -> list[NodeId]:
        """The partition's delegates in the other regions."""
        state = self._state
        found = delegates(state.ring, state.peers, partition).values() if state.ring.abroad else ()
        return [delegate for delegate in found if delegate in state.ring.abroad]

    def after_missed_write(self, partition: int) -> list[NodeId]:
        """The owners to compare with after some owner has missed a write for which no hint was
        stored.

        These are all owners in this region, the delegates abroad, and the owners known to have
        missed a write (the keys of ``hints.missed_ms``). Owners that have just returned are left to
        ``after_link_changes``.
        """
        ring = self._state.ring
        chosen = {*self.delegates(partition), *self._state.hints.missed_ms} - self.returned.keys()
        return [it for it in ring.other_owners(partition) if it not in ring.abroad or it in chosen]

    def after_link_changes(self, now: float) -> Iterator[tuple[NodeId, int]]:
        """The owners and partitions to compare now, because links came back or broke."""
        state = self._state
        for peer, partition in self._pop_due(self.returned, now):
            if self.is_routine(peer, partition):
                yield peer, partition
        # The peer may have been relaying writes to other owners of its region. Those writes may be
        # lost, and no hint records them. So compare with the delegate of the peer's region, even if
        # that is this node's own region.
        for peer, partition in self._pop_due(self.broken, now):
            region = state.ring.record.region_of[peer]
            delegate = delegates(state.ring, state.peers, partition).get(region)
            if delegate is not None and delegate != state.node_id:
                yield delegate, partition

    def _pop_due(self, times: dict[NodeId, float], now: float) -> Iterator[tuple[NodeId, int]]:
        """Remove the members that are due from ``times``. Yields each with every partition that it
        shares with this node."""
        state = self._state
        for peer in [peer for peer, due in times.items() if due <= now]:
            del times[peer]
            # This node's partitions: those with a Merkle tree, and the damaged ones.
            for partition in [*state.trees.by_partition, *state.trees.unreadable]:
                if peer in state.ring.other_owners(partition):
                    yield peer, partition


def is_proving(ring: RingMap, partition: int) -> bool:
    """Whether a partition moves to this node, and the move waits until this node has *proved* its
    copy complete by comparing it with the owners' copies."""
    move = ring.topology.moves[partition] if ring.topology is not None else None
    if move is None or ring.node_id not in move.next_owners:
        return False
    # New owners compare in every phase of the move. Owners that keep the partition compare only in
    # the move's last, *joint* phase, in which writes go to both the old and the new owners.
    return move.phase is MovePhase.JOINT or ring.node_id not in ring.owners[partition]
