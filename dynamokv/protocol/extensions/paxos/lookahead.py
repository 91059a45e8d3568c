"""Lookahead: a coordinator whose majority is far runs the first phase of Paxos before it is needed.

A claim costs a write one more round trip, and each partition needs one in each ballot. In a local
network nobody notices. Between regions, the first thousand writes after a start or a move would
take twice as long. So one claim of a write that has waited for a far owner makes the coordinator
claim all its other partitions in the background, and survey them (``survey.py``). A leader of
Multi-Paxos does the same when it is elected.

Rules:
    - It is an ordinary ``Prepare``, of a key that is never written. The survey begins when a
      majority has promised, this node among them.
    - Only the first owner of a partition claims it ahead. Two members that cannot reach each other
      would otherwise keep taking each other's ballots, even of partitions that neither uses.
    - A claim that fails, or gets no answer, is left to the next round. So there are no timers here.
"""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import Final

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.rpc import (
    Rpc,
    RpcCaller,
    RpcResult,
)
from dynamokv.protocol.coordinator.quorum import Quorum, QuorumResult, quorum_of
from dynamokv.protocol.extensions.paxos.acceptor import serve_prepare
from dynamokv.protocol.extensions.paxos.partition_prepare import (
    BUDGET_MS,
    RETRY_SECONDS,
    PartitionPrepares,
    unused_key,
)
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import Consistency, NodeId
from dynamokv.wire.messages import DigestMatch
from dynamokv.wire.messages.atomic import Nack, Prepare
from dynamokv.wire.stored.keys import partition_of

CLAIMS_MAX: Final = 128
"""Claims under way at once. They take no credit, and may have to wait at an owner for a topology,
where they must leave room for requests (``limits.PARKED_MAX``)."""


class Lookahead:
    """The claims that one member makes ahead."""

    def __init__(self, state: NodeState, surveys: PartitionPrepares) -> None:
        self._state, self._surveys = state, surveys
        # The undecided requests, by id. Each has a call to every owner that has yet to answer.
        self._open: dict[int, Quorum] = {}
        self._calls = RpcCaller(state.calls, self._on_outcome)
        self._left: Iterator[int] = iter(())
        # Of the last round: the version of the topology, and when another round may replace it.
        self._version, self._retry_at = 0, -inf

    def begin(self) -> list[Effect]:
        """Begin a round over all partitions, unless one has just begun for these owners."""
        state, now = self._state, self._state.clock.monotonic()
        if self._version == state.ring.version and now < self._retry_at:
            return []
        self._version, self._retry_at = state.ring.version, now + RETRY_SECONDS
        self._open.clear()
        self._calls.cancel_all()
        self._left = iter(range(len(state.ring.owners)))
        return self._go_on()

    def _go_on(self) -> list[Effect]:
        """Prepare the next partitions that this node should survey."""
        state, effects = self._state, list[Effect]()
        while len(self._open) < CLAIMS_MAX and (partition := next(self._left, None)) is not None:
            if state.ring.owners_of(partition)[:1] != (state.node_id,):
                continue
            assert state.ring.topology is not None
            ballot = state.ballots.own(
                partition, state.ring.topology.versions[partition], state.dots.actor
            )
            if self._surveys.is_due(partition, ballot):
                effects += self._claim(unused_key(partition), ballot)
        return effects

    def _claim(self, key: bytes, ballot: bytes) -> list[Effect]:
        state = self._state
        quorum = quorum_of(state, Consistency.QUORUM, *state.ring.owner_sets([key]))
        claim = Prepare(state.new_id(), state.ring.version, BUDGET_MS, ballot, [key], [0])
        self._open[claim.id] = quorum
        effects: list[Effect] = []
        for owner in quorum.owners:
            if why_not := state.why_not(owner):
                quorum.leave_out(owner, why_not)
            elif owner != state.node_id:
                effects += self._calls.send((claim.id, owner), owner, claim)
        # The own acceptor is called directly. It answers at once, or when its promise is durable.
        self._calls.send((claim.id, state.node_id), state.node_id, claim)
        for effect in serve_prepare(state, state.node_id, claim):
            effects += self._count(claim, *effect) if type(effect) is Send else [effect]
        return effects

    def _on_outcome(self, call: Rpc[tuple[int, NodeId]], answer: RpcResult) -> list[Effect]:
        return self._count(call.request, call.peer, answer) + self._go_on()

    def _count(self, claim: Prepare, peer: bytes, answer: RpcResult) -> list[Effect]:
        """Count an owner's answer, this node's own among them."""
        state, quorum, [key] = self._state, self._open[claim.id], claim.keys
        if type(answer) is DigestMatch:
            quorum.add(NodeId(peer))
        else:
            quorum.fail(NodeId(peer), "refused")
        if type(answer) is Nack:
            state.ballots.give_up(partition_of(key), answer.ballot)
        is_won = quorum.result is QuorumResult.WON and state.node_id in quorum.yes
        if is_won or quorum.result is QuorumResult.LOST or state.node_id in quorum.failed:
            del self._open[claim.id]
            self._calls.cancel(*[(claim.id, owner) for owner in quorum.owners])
        return self._surveys.begin(key, claim.ballot, quorum.yes) if is_won else []
