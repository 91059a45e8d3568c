"""Ballots: runs Paxos for the next topology record, over the network and the disk.

``paxos.py`` has the acceptor and the proposer as pure state machines. But messages get lost, and a
voter that crashes must remember its votes. So this module stores each vote before it answers, and
repeats unanswered requests. The *voters* are the few members that act as acceptors, and the
*leader* is the first voter that is up. The leader's ``Changes`` calls ``propose``, and
``Lifecycle`` adopts the value that ``on_answer`` returns. The acceptor's state is one row of the
store::

    votes row = CBOR [version = 1, epoch, promised, accepted, value]

A voter that has lost this row could help to choose a second record for the same epoch. So it does
not vote until the other voters have chosen a record that it has proposed itself. That record ends
the epoch to which its lost votes belonged. Until then, the voter leaves the row unreadable, so that
it still knows of the loss after a restart. And it takes its ballots from the clock, so that it uses
no ballot twice.
"""

from __future__ import annotations

import math
from typing import Final

from dynamokv.ports import Row
from dynamokv.protocol.base.effects import BallotStored, Effect, Send, TopologyStored, Voted, Write
from dynamokv.protocol.membership.agreeing.paxos import (
    AcceptorState,
    Chosen,
    RingAcceptor,
    RingProposer,
)
from dynamokv.protocol.node_state import NodeState
from dynamokv.records import keys as row_keys
from dynamokv.ring.record_codec import encode
from dynamokv.wire import codec
from dynamokv.wire.messages import KnownEpoch
from dynamokv.wire.messages.votes import NO_BALLOT, Outvoted, RingPrepare, VoteAnswer, VoteRequest

VOTES_VERSION: Final = 1

REPEAT_SECONDS: Final = 1.0
"""Requests without an answer are sent again after this time."""

ATTEMPT_SECONDS: Final = 5.0
"""An attempt without an outcome is given up after this time. If a voter has accepted its value, the
next attempt may complete that value.
"""

RIVAL_SECONDS: Final = 0.5
"""Two proposers that outbid each other wait for a random part of this time."""


class Ballots:
    """The votes and the attempts of one node.

    Attributes:
        seeds: the voters before the first record exists, when the seeds elect a ring's founder.
        forgot: this node has lost its votes, and must not vote. ``Lifecycle`` sets this at the
            start if the row is damaged. It is cleared when an attempt of this node has succeeded.
        won_epoch: the epoch of the last record that this node has proposed as its own value, and
            that was chosen. A value that a voter had accepted earlier, and that this node only
            completed, does not count. So the record is known to have been chosen after this node's
            attempt began.
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: NodeState, votes: AcceptorState | None) -> None:
        self.state = state
        self.acceptor = RingAcceptor(votes or AcceptorState(0))
        self.seeds: tuple[bytes, ...] = ()
        self.forgot = False
        self.won_epoch = 0
        self.due = math.inf
        # The present attempt: its value, its first request, its proposer, and when it ends.
        self._value = b""
        self._prepare: RingPrepare | None = None
        self._proposer: RingProposer | None = None
        self._until = 0.0
        self._above = NO_BALLOT  # the next ballot has to be higher than this one

    @property
    def is_busy(self) -> bool:
        """Whether an attempt is in progress, or has to wait."""
        return self.due < math.inf

    def adopt(self, epoch: int) -> None:
        """This node has the record of this epoch."""
        self.acceptor.adopt(epoch)
        self._end()

    def propose(self, value: bytes) -> list[Effect]:
        """Begin an attempt to have this value chosen. Another value may be chosen instead."""
        now = self.state.clock.monotonic()
        self._value = value
        self._until = now + ATTEMPT_SECONDS
        self.due = self._until
        if self.forgot:
            # ``mint`` reads the logical clock, which never goes back, also after a restart.
            self._above = max(self._above, self.state.dots.mint().to_bytes(8))
        votes, self._prepare = self.acceptor.new_ballot(self.state.node_id, self._above)
        stored = BallotStored(self._prepare)
        # This node's own promise is stored first, so that no ballot is used twice. A node that has
        # lost its votes stores nothing.
        return self.on_ballot_stored(stored) if self.forgot else [self._write(votes, stored)]

    def outlive_lost_votes(self) -> list[Effect]:
        """If this node has lost its votes, propose a record that changes nothing."""
        topology = self.state.ring.topology
        if not self.forgot or topology is None or self.is_busy:
            return []
        if self.state.node_id not in topology.voters or len(topology.voters) < 3:
            # Lost votes do no harm here. Either this node is no voter, or there are so few voters
            # that no record can be chosen without this node.
            self.forgot = False
            return []
        # Without steps, ``batched`` returns the same record in the next epoch.
        return self.propose(codec.encode(encode(topology.batched())))

    def row(self) -> Row:
        """The row of the present votes."""
        return _row(self.acceptor.state)

    def on_ballot_stored(self, event: BallotStored) -> list[Effect]:
        """The ballot of an attempt is durable: ask the voters. On a slow disk, that attempt may
        have been given up meanwhile."""
        topology = self.state.ring.topology
        if event.prepare != self._prepare or event.prepare.epoch != self.state.ring.epoch:
            return []
        voters = self.seeds if topology is None else topology.voters
        self._proposer = RingProposer(event.prepare, self._value, voters)
        return self._ask()

    def tick(self, now: float) -> list[Effect]:
        """Repeat what was not answered, or give the attempt up."""
        if now < self.due:
            return []
        if now >= self._until or self._proposer is None:
            self._end()
            return []
        return self._ask()

    def on_request(self, peer: bytes, request: VoteRequest) -> list[Effect]:
        """Vote, as an acceptor. The request gate (``request_gate.py``) has made sure that this node
        knows the request's epoch.
        """
        if self.forgot:
            return []
        voted = self.acceptor.receive(request)
        assert voted is not None
        votes, answer = voted
        here = peer == self.state.node_id
        if votes is None:  # a refusal, which need not wait for the disk
            if not here:
                return [Send(peer, answer)]
            effects, _ = self.on_answer(peer, answer)  # a refusal chooses no value
            return effects
        # The vote counts once it is durable. A vote for this node's own attempt then comes back as
        # the event ``Voted``.
        return [self._write(votes, Voted(answer) if here else Send(peer, answer))]

    def on_answer(self, peer: bytes, answer: VoteAnswer) -> tuple[list[Effect], bytes | None]:
        """Count a vote. Returns what to send next, and the chosen value if there is one now."""
        proposer = self._proposer
        if proposer is None:
            return [], None
        effects = self._send(proposer.receive(peer, answer))
        outcome = proposer.outcome
        if outcome is None:
            return effects, None
        self._end()
        if isinstance(outcome, Chosen):
            self.forgot = False
            if proposer.has_own_value:
                self.won_epoch = self.state.ring.epoch + 1
            return [], outcome.value
        if isinstance(outcome, Outvoted):
            self._above = outcome.promised
            # Back off for a random time. ``is_busy`` holds off further attempts until then.
            now = self.state.clock.monotonic()
            self._until = self.due = now + RIVAL_SECONDS * self.state.rng.random()
            return [], None
        # The voter has a newer topology already, and answers this message with it.
        return [Send(peer, KnownEpoch(self.state.ring.epoch))], None

    def _ask(self) -> list[Effect]:
        assert self._proposer is not None
        self.due = min(self._until, self.state.clock.monotonic() + REPEAT_SECONDS)
        return self._send(self._proposer.requests())

    def _send(self, requests: list[tuple[bytes, VoteRequest]]) -> list[Effect]:
        effects: list[Effect] = []
        for voter, request in requests:
            here = voter == self.state.node_id
            effects += self.on_request(voter, request) if here else [Send(voter, request)]
        return effects

    def _end(self) -> None:
        self._prepare = None
        self._proposer = None
        self.due = math.inf

    def _write(self, votes: AcceptorState, then: BallotStored | Voted | Send) -> Write:
        """The write of these votes. Only once they are durable is ``then`` sent, if it is a
        message, or passed back to this node, if it is an event."""
        # If the disk refuses the votes, ``Lifecycle`` gets the same event as for a topology that
        # could not be stored: ``TopologyStored`` with the epoch 0. Outside a ring, it gets none.
        refused = TopologyStored(0) if self.state.ring.topology is not None else None
        return Write(self.state.reader.stage([_row(votes)]), then, refused, synced=True)


def _row(votes: AcceptorState) -> Row:
    return row_keys.VOTES_ROW, codec.encode([VOTES_VERSION, *votes])


def read_votes(stored: bytes | None) -> AcceptorState | None:
    """The votes in this row.

    Raises:
        ValueError: the row is damaged. This node could then vote for a second record.
    """
    if stored is None:
        return None
    fields = codec.decode(stored)
    if type(fields) is not list or [type(field) for field in fields] != [int, int, *[bytes] * 3]:
        raise ValueError("the stored Paxos votes of this member are damaged")
    if fields[0] != VOTES_VERSION:
        raise ValueError(
            f"the stored Paxos votes have format version {fields[0]}, but this release reads "
            f"{VOTES_VERSION}"
        )
    return AcceptorState(*fields[1:])
