"""Comparison of many Merkle roots in one message, before the exchange of single partitions.

Most partitions that are due for a comparison are equal, above all when a member starts or copies
empty ones.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable
from itertools import islice
from typing import Any, Final

from dynamokv import limits
from dynamokv.merkle.messages import CompareRoots, SameRoots
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple

ROOTS_MAX: Final = 64
"""Roots in one question. Both sides first hash the pending changes of these trees, in one step."""


class _RootQuestion(NamedTuple):
    """An open question to one peer, which counts as lost at ``until``."""

    id: int
    partitions: Collection[int]
    until: float


class RootComparison:
    """The root comparisons of one node.

    Args:
        on_equal: called with the peer and the partition.
        on_answered: called after each answer: the partitions that differ may be exchanged now.
    """

    def __init__(
        self,
        state: NodeState,
        on_equal: Callable[[NodeId, int], None],
        on_answered: Callable[[], None],
    ) -> None:
        self._state = state
        self._on_equal = on_equal
        self._on_answered = on_answered
        self._open: dict[NodeId, _RootQuestion] = {}
        self._differing: dict[NodeId, set[int]] = {}

    @property
    def due(self) -> float:
        """When the next question counts as lost, in the clock's monotonic seconds."""
        return min((question.until for question in self._open.values()), default=math.inf)

    def ask(self, peer: NodeId, partitions: Iterable[int], now: float) -> list[Effect]:
        """Ask about these partitions, if they are more than can be exchanged at once."""
        question = self._open.get(peer)
        if question is not None and now < question.until:
            return []
        self._end(peer)
        differing, trees = self._differing.setdefault(peer, set()), self._state.trees
        new = [p for p in partitions if p not in differing and p in trees.by_partition]
        if len(new) <= limits.EXCHANGES_PER_PEER:
            return []
        asked = dict.fromkeys(islice(new, ROOTS_MAX))
        roots = [trees.by_partition[partition].root() for partition in asked]
        id = self._state.new_id()
        self._open[peer] = _RootQuestion(id, asked, now + limits.EXCHANGE_RETRY_SECONDS)
        self._state.calls[id] = self._on_reply
        return [Send(peer, CompareRoots(id, self._state.ring.version, list(asked), roots))]

    def is_open(self, peer: NodeId, partition: int) -> bool:
        """Whether an answer about this partition is awaited."""
        question = self._open.get(peer)
        return question is not None and partition in question.partitions

    def forget(self, peer: NodeId, partition: int) -> None:
        """An exchange of this partition begins: compare its root again afterwards."""
        self._differing.get(peer, set()).discard(partition)

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """Drop all questions, whose partitions may have other owners, and the answers about those
        that have changed."""
        for peer in list(self._open):
            self._end(peer)
        self._differing = {
            peer: partitions - changed
            for peer, partitions in self._differing.items()
            if self._state.ring.is_member(peer)
        }

    def _on_reply(self, peer: bytes, message: Any) -> list[Effect]:
        peer = NodeId(peer)
        question = self._open.get(peer)
        if question is None or question.id != message.id:
            return []
        self._end(peer)
        same = set(message.partitions) if type(message) is SameRoots else set()
        self._differing[peer].update(set(question.partitions) - same)
        for partition in same.intersection(question.partitions):
            self._on_equal(peer, partition)
        self._on_answered()
        return []

    def _end(self, peer: NodeId) -> None:
        question = self._open.pop(peer, None)
        if question is not None:
            self._state.calls.pop(question.id, None)
