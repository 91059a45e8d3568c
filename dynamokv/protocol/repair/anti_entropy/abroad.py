"""Anti-entropy between regions: which comparisons with owners in other regions are made.

If all pairs of owners compared, a missing record could cross between two regions nine times.

Rules:
    - Routine comparisons, and those after an owner's return, are made by the regions' delegates
      (``nearby``). What they repair is passed on in each region.
    - A copy that has to prove itself is compared with all owners: that of a next owner, a damaged
      one, and one in doubt.
    - When a link breaks, writes may be lost on their way through a relay, and leave no hint. So
      this node compares with the delegate of that member's region, which may be its own.
    - It also compares with the delegates when an owner has missed a write without a hint, and
      after a repair at home.
    - While hints from another region are arriving, comparisons with other regions wait, on both
      sides. They would move the same records.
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
        returned, broken: the members that are up again, and those whose links broke, each with the
            time of the comparisons. By then the other links have followed, so the delegates are
            known.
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
        """Whether this node compares with this owner without a special reason."""
        state = self._state
        if peer not in state.ring.abroad or self.needs_all(partition):
            return True
        chosen = delegates(state.ring, state.peers, partition).values()
        return peer in chosen and state.node_id in chosen

    def needs_all(self, partition: int) -> bool:
        """Whether this node's copy has to be compared with all owners."""
        state = self._state
        in_doubt = state.health.doubt.partitions
        is_unsure = partition in state.trees.unreadable or partition in in_doubt
        return is_unsure or is_proving(state.ring, partition)

    def awaits_hints(self, peer: NodeId, now: float) -> bool:
        """Whether comparisons with this peer wait for hints."""
        return now < self._state.hints.arriving_until and peer in self._state.ring.abroad

    def delegates(self, partition: int) -> list[NodeId]:
        """Those of the other regions."""
        state = self._state
        found = delegates(state.ring, state.peers, partition).values() if state.ring.abroad else ()
        return [delegate for delegate in found if delegate in state.ring.abroad]

    def after_missed_write(self, partition: int) -> list[NodeId]:
        """The owners to compare with, if one has missed a write without a hint. For those that
        have just returned, the delegates do that."""
        state, ring = self._state, self._state.ring
        chosen = {*self.delegates(partition), *state.hints.missed_ms} - self.returned.keys()
        return [it for it in ring.other_owners(partition) if it not in ring.abroad or it in chosen]

    def after_link_changes(self, now: float) -> Iterator[tuple[NodeId, int]]:
        """The owners and partitions to compare now, because links came back or broke."""
        state = self._state
        for peer, partition in self._shared(self.returned, now):
            if self.is_routine(peer, partition):
                yield peer, partition
        for peer, partition in self._shared(self.broken, now):
            region = state.ring.record.region_of[peer]
            delegate = delegates(state.ring, state.peers, partition).get(region)
            if delegate is not None and delegate != state.node_id:
                yield delegate, partition

    def _shared(self, times: dict[NodeId, float], now: float) -> Iterator[tuple[NodeId, int]]:
        """Remove the members that are due. Returns the partitions that each shares with this."""
        state = self._state
        for peer in [peer for peer, due in times.items() if due <= now]:
            del times[peer]
            for partition in [*state.trees.by_partition, *state.trees.unreadable]:
                if peer in state.ring.other_owners(partition):
                    yield peer, partition


def is_proving(ring: RingMap, partition: int) -> bool:
    """Whether a partition moves to this node, and the move waits for its comparisons."""
    move = ring.topology.moves[partition] if ring.topology is not None else None
    if move is None or ring.node_id not in move.next_owners:
        return False
    return move.phase is MovePhase.JOINT or ring.node_id not in ring.owners[partition]
