"""Compares the Merkle roots of many partitions with a peer in one message.

The anti-entropy scheduler does this before it starts an *exchange*, the full comparison and repair
of one partition. Most partitions turn out equal and need no exchange, above all when a member
starts, or copies empty partitions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from dynamokv import limits
from dynamokv.merkle.messages import CompareRoots, SameRoots
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.rpc import NoAnswer, Rpc, RpcCaller, RpcResult
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId

ROOTS_MAX: Final = 64
"""The most roots in one question. The number is limited because both sides first have to hash the
pending changes of these trees, in one step."""


class RootComparison:
    """The root comparisons of one node.

    Args:
        on_equal: called with the peer and the partition, for each partition whose roots are equal.
        on_ended: called after each question: the partitions that differ may be exchanged now.
    """

    def __init__(
        self,
        state: NodeState,
        on_equal: Callable[[NodeId, int], None],
        on_ended: Callable[[], None],
    ) -> None:
        self._state = state
        self._on_equal = on_equal
        self._on_ended = on_ended
        # At most one question to each peer is open. Its answer or timeout goes to ``_on_outcome``.
        # ``state.calls`` is the member's table of all such background requests.
        self._calls = RpcCaller(state.calls, self._on_outcome)
        # By peer, the partitions that await their exchange, and are not asked about again.
        self._differing: dict[NodeId, set[int]] = {}

    def ask(self, peer: NodeId, partitions: Iterable[int]) -> list[Effect]:
        """Send the roots of those of these partitions whose trees are built. Nothing is sent if the
        partitions are so few that their exchanges can all start at once, because an exchange begins
        by comparing the roots anyway."""
        if peer in self._calls.open:
            return []
        # ``trees.by_partition`` has the Merkle trees that are built.
        differing = self._differing.setdefault(peer, set())
        trees = self._state.trees
        new = [p for p in partitions if p not in differing and p in trees.by_partition]
        if len(new) <= limits.EXCHANGES_PER_PEER:
            return []
        asked = new[:ROOTS_MAX]
        roots = [trees.by_partition[partition].root() for partition in asked]
        request = CompareRoots(
            id=self._state.new_id(), version=self._state.ring.version, partitions=asked, roots=roots
        )
        # A repetition keeps the request's id, so a late answer over a slow link still counts.
        seconds = limits.EXCHANGE_RETRY_SECONDS
        # The first ``peer`` is the call's key in ``open``, and the second its recipient.
        return self._calls.send(peer, peer, request, seconds, limits.EXCHANGE_TRIES)

    def is_open(self, peer: NodeId, partition: int) -> bool:
        """Whether an answer about this partition is awaited."""
        return peer in self._calls.open and partition in self._calls.open[peer].request.partitions

    def forget(self, peer: NodeId, partition: int) -> None:
        """An exchange of this partition begins: compare its root again afterwards."""
        self._differing.get(peer, set()).discard(partition)

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """Cancel all open questions, because their partitions may have other owners now. Also
        forget the earlier answers about the ``changed`` partitions."""
        self._calls.cancel_all()
        members = filter(self._state.ring.is_member, self._differing)
        self._differing = {peer: self._differing[peer] - changed for peer in members}

    def _on_outcome(self, call: Rpc[NodeId], answer: RpcResult) -> list[Effect]:
        # Without an answer nothing is known, and the scheduler asks again.
        if type(answer) is not NoAnswer:
            # After a refusal, each partition gets its own exchange.
            same = set(answer.partitions) if type(answer) is SameRoots else set()
            # ``ask`` has made the peer's entry. Only a new topology removes it, and that cancels
            # the call, which then has no outcome.
            self._differing[call.peer].update(set(call.request.partitions) - same)
            for partition in same.intersection(call.request.partitions):
                self._on_equal(call.peer, partition)
        self._on_ended()
        return []
