"""Lookahead: runs phase 1 of Paxos for all partitions, before any write needs it.

The *owners* (replicas) of a partition are the acceptors for its atomic keys. The first of them is
the *coordinator*, which proposes. A ballot covers a whole partition.

A partition needs one Prepare for each ballot, and gets a new ballot after a restart, a move or a
new index. If writes make these Prepares one by one, each costs a round trip and an fsync at every
owner, and breaks up the batch of its write. So a coordinator prepares all its partitions together
in the background, as a leader of Multi-Paxos does when it is elected. For that, the owners have to
list all their atomic keys, which is expensive. So the coordinator begins such a *pass* only after
one of two signs that it will pay:

- The Prepare of a write has waited for a distant owner. The first write in each of the other
  partitions would wait for such a round trip too.
- Writes have created keys in ``COLD_PARTITIONS_MIN`` unprepared partitions. Keys are hashed, so
  further new keys, such as index entries, will soon reach all the others.

For each partition, a pass sends an ordinary Prepare of a key that is never written. When a majority
has promised, ``PartitionPrepares`` learns from those owners which keys this member has missed. A
Prepare that fails, or gets no answer, is left to the next pass, so there are no timers here.
"""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import Final

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.rpc import Rpc, RpcCaller, RpcResult
from dynamokv.protocol.coordinator.quorum import LOST, WON, Quorum, quorum_of
from dynamokv.protocol.extensions.paxos.acceptor_requests import serve_prepare
from dynamokv.protocol.extensions.paxos.partition_prepare import (
    BUDGET_MS,
    RETRY_SECONDS,
    PartitionPrepares,
    unused_key,
)
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.records.keys import partition_of
from dynamokv.types import Consistency, NodeId
from dynamokv.wire.messages import DigestMatch
from dynamokv.wire.messages.atomic import Nack, Prepare

PREPARES_MAX: Final = 128
"""The most Prepares that are under way at once. They need this limit because they bypass flow
control. An owner that lacks the sender's topology queues them until it has that topology, and its
queue (``limits.PARKED_MAX``) must keep room for other requests.
"""

COLD_PARTITIONS_MIN: Final = 8
"""A pass begins once new keys have been written in this many unprepared partitions. With fewer such
partitions, the application may use only a handful of atomic keys, such as a few locks.
"""


class Lookahead:
    """One member's passes over its partitions. After the Prepare of a write, ``RegisterUpdater``
    calls ``begin`` if the Prepare has waited for a distant owner, or ``on_new_key`` if the key had
    no record.
    """

    def __init__(self, state: ExtendedState, partitions: PartitionPrepares) -> None:
        self._state = state
        self._partitions = partitions
        # The undecided requests, by id. Each has a call to every owner that has yet to answer.
        self._open: dict[int, Quorum] = {}
        self._calls = RpcCaller(state.calls, self._on_outcome)
        self._left: Iterator[int] = iter(())  # the partitions that this pass has yet to visit
        # The topology version under which the last pass began, and when another may replace it.
        self._version = 0
        self._retry_at = -inf
        # The partitions in which new keys have needed a Prepare, under this topology version.
        self._cold: set[int] = set()
        self._cold_version = 0

    def on_new_key(self, partition: int) -> list[Effect]:
        """Note that a new key was written in an unprepared partition. Begin a pass once that has
        happened in ``COLD_PARTITIONS_MIN`` partitions.
        """
        if self._cold_version != self._state.ring.version:
            self._cold_version = self._state.ring.version
            self._cold.clear()
        self._cold.add(partition)
        if len(self._cold) < COLD_PARTITIONS_MIN:
            return []
        self._cold.clear()
        return self.begin()

    def begin(self) -> list[Effect]:
        """Begin a pass over all partitions, unless one has just begun under this topology."""
        state = self._state
        now = state.clock.monotonic()
        if self._version == state.ring.version and now < self._retry_at:
            return []
        self._version = state.ring.version
        self._retry_at = now + RETRY_SECONDS
        self._open.clear()
        self._calls.cancel_all()
        self._left = iter(range(len(state.ring.owners)))
        return self._go_on()

    def _go_on(self) -> list[Effect]:
        """Prepare the next partitions that this member leads and has not prepared."""
        state = self._state
        effects = list[Effect]()
        while len(self._open) < PREPARES_MAX and (partition := next(self._left, None)) is not None:
            if state.ring.owners_of(partition)[:1] != (state.node_id,):
                # Only the first owner prepares ahead, and no other owner does so in its place.
                # Otherwise two members that cannot reach each other would keep preempting each
                # other, even in partitions that neither uses.
                continue
            ballot = state.proposer.ballot(partition)
            if self._partitions.is_due(partition, ballot):
                effects += self._prepare(unused_key(partition), ballot)
        return effects

    def _prepare(self, key: bytes, ballot: bytes) -> list[Effect]:
        state = self._state
        quorum = quorum_of(state, Consistency.QUORUM, *state.ring.owner_sets([key]))
        # ``[0]`` is the digest of an absent record. No owner has this key, so each one that
        # promises answers ``DigestMatch``, the short form of a Promise.
        prepare = Prepare(
            id=state.new_id(),
            version=state.ring.version,
            budget_ms=BUDGET_MS,
            ballot=ballot,
            keys=[key],
            digests=[0],
        )
        self._open[prepare.id] = quorum
        effects: list[Effect] = []
        for owner in quorum.owners:
            if why_not := state.why_not(owner):  # it is down, stalled or overloaded
                quorum.leave_out(owner, why_not)
            elif owner != state.node_id:
                effects += self._calls.send((prepare.id, owner), owner, prepare)
        # This member's own acceptor is called directly, below. So the RPC to this member is
        # registered, but its message is normally not sent. The acceptor either answers at once with
        # a ``Send``, or returns a ``Write``. After a ``Write``, its answer arrives later, as the
        # outcome of the registered RPC.
        to_self = self._calls.send((prepare.id, state.node_id), state.node_id, prepare)
        # If the key's row is not in memory, the message is sent after all. The runtime can put a
        # message aside, fetch the row from the disk, and deliver the message again. It cannot do
        # that for a direct call. A ``Send`` unpacks into its receiver and its message.
        is_warm = state.reader.working_set.has([key])
        for effect in serve_prepare(state, state.node_id, prepare) if is_warm else ():
            effects += self._count(prepare, *effect) if type(effect) is Send else [effect]
        return effects if is_warm else effects + to_self

    def _on_outcome(self, call: Rpc[tuple[int, NodeId]], answer: RpcResult) -> list[Effect]:
        return self._count(call.request, call.peer, answer) + self._go_on()

    def _count(self, prepare: Prepare, peer: bytes, answer: RpcResult) -> list[Effect]:
        """Count an owner's answer, this node's own among them."""
        state = self._state
        quorum = self._open[prepare.id]
        [key] = prepare.keys
        if type(answer) is DigestMatch:  # a Promise, without a record
            quorum.add(NodeId(peer))
        else:
            quorum.fail(NodeId(peer), "refused")
        if type(answer) is Nack:
            # The next ballot of this member will be above the rival's.
            state.proposer.on_rival(partition_of(key), answer.ballot)
        # The majority has to include this member. ``PartitionPrepares.begin`` then lists the keys
        # of the majority's other owners, to find the keys that this member has missed.
        is_won = quorum.result is WON and state.node_id in quorum.yes
        if is_won or quorum.result is LOST or state.node_id in quorum.failed:
            del self._open[prepare.id]
            self._calls.cancel(*[(prepare.id, owner) for owner in quorum.owners])
        return self._partitions.begin(key, prepare.ballot, quorum.yes) if is_won else []
