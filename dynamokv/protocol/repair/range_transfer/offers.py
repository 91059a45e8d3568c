"""Offers: which owners would send which partitions as streams.

An owner of an earlier release, or with another storage engine, offers none. So does one that does
not answer in time: the exchange can wait for it as well as a stream can.

In a region that has no owner of a partition yet, one next owner is its *importer*. It copies from
another region, and offers its copy to the others. The importer follows from the topology alone, so
no two members wait for each other. Waiting for it delays no move, which needs its copy anyway.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.messages.blocks import AskStreams, StreamsOffered
from dynamokv.wire.messages.features import Feature

ASK_AGAIN_SECONDS: Final = 0.5
"""Time after which an owner that has not answered is asked again."""

PATIENCE_SECONDS: Final = limits.EXCHANGE_RETRY_SECONDS * limits.EXCHANGE_TRIES
"""Time for which copies wait for an owner's offer."""


def importer_of(state: NodeState, partition: int) -> NodeId | None:
    """The importer of a partition that moves to this node; ``None`` if its region has an owner."""
    assert state.ring.topology is not None
    move = state.ring.topology.moves[partition]
    if move is None or not state.ring.abroad.issuperset(state.ring.owners[partition]):
        return None
    at_home = sorted(set(move.next_owners) - state.ring.abroad)
    return at_home[partition % len(at_home)]


class Offers:
    """Which owners can stream which partitions, and the unanswered ``AskStreams`` requests."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._offered: dict[bytes, Container[int]] = {}
        self._since: dict[bytes, float] = {}
        # The open question to each owner: its id, and when it was sent.
        self._open: dict[bytes, tuple[int, float]] = {}

    def sources(self, owners: Sequence[NodeId], partition: int) -> list[NodeId]:
        """Those of these owners that have offered the partition."""
        return [owner for owner in owners if partition in self._offered.get(owner, ())]

    def awaits(self, owners: Sequence[NodeId], now: float) -> bool:
        """Whether one of these owners may still make an offer."""
        unknown = (owner for owner in owners if owner not in self._offered)
        return any(now < self._since.get(owner, now) + PATIENCE_SECONDS for owner in unknown)

    def ask(self, owners: Sequence[NodeId], now: float) -> list[Effect]:
        """Ask those of these owners whose offer is unknown."""
        features = self._state.features
        unknown = [owner for owner in owners if owner not in self._offered]
        effects: list[Effect] = []
        for owner in unknown:
            self._since.setdefault(owner, now)
            question = self._open.get(owner)
            is_due = question is None or now >= question[1] + ASK_AGAIN_SECONDS
            if features.lacks(owner, Feature.STREAMS):
                self._offered[owner] = ()
            elif is_due and features.supports(owner, Feature.STREAMS):
                # With the same id, a slow answer to the first question still counts.
                id = question[0] if question is not None else self._state.new_id()
                self._open[owner] = id, now
                self._state.calls[id] = self._on_reply
                # An importer has to know of the move, and the beginning of a move is no version.
                version = (
                    self._state.ring.epoch if self._state.ring.abroad else self._state.ring.version
                )
                effects.append(Send(owner, AskStreams(id, version)))
        return effects

    def forget(self, owner: bytes) -> None:
        """Its connection broke: it may come back with another release, or another store."""
        self._offered.pop(owner, None)
        self._since.pop(owner, None)
        self._end(owner)

    def clear(self) -> None:
        for owner in list(self._since):
            self.forget(owner)

    def _on_reply(self, peer: bytes, message: Any) -> list[Effect]:
        if type(message) is StreamsOffered and self._open.get(peer, (0,))[0] == message.id:
            self._offered[peer] = frozenset(message.partitions)
            self._end(peer)
        return []

    def _end(self, owner: bytes) -> None:
        if owner in self._open:
            del self._state.calls[self._open.pop(owner)[0]]
