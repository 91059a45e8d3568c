"""Single-decree Paxos: the voters of one epoch choose one value, the next ring record.

A ``RingAcceptor`` is one voter's part, and a ``RingProposer`` is one attempt to have a value
chosen. They follow Lamport, "Paxos Made Simple" (2001). ``ballots.py`` stores their state and sends
their messages::

    proposer ── RingPrepare ──> voters ── RingPromise, with the value accepted last ──> proposer
    proposer ── RingAccept ───> voters ── RingAccepted ───────────────────────────────> proposer

A voter refuses a low ballot with ``Outvoted``, and an old epoch with ``Superseded``.

Rules:
    - *The voters of the last record decide.* A value needs promises of a majority of them, and then
      acceptances of a majority. Any two majorities share a voter, which keeps two different values
      from being chosen.
    - *Promises are durable*, and so are acceptances: a voter stores each before it answers.
      Otherwise a voter that crashed could help to choose a second value. A process that lost its
      disk gets a new node id, and so is no longer a voter.
    - *A proposer completes what it finds.* A value that some voter has accepted may be chosen
      already, so the proposer sends the accepted value with the highest ballot, and not its own
      value.
    - *A voter with a newer record refuses*, and names its epoch. It has dropped its votes of
      earlier epochs, so by voting it could help to choose a second value. A voter with an older
      record fetches the newer one first.
    - *A ballot is used once*, also by a proposer that crashed and forgot it. Two values under one
      ballot cannot be told apart. So the proposer's own acceptor first promises the ballot, and
      stores that promise.

Two proposers may outbid each other forever. The caller prevents that: it lets them wait for
different times before they try again.
"""

from __future__ import annotations

from collections.abc import Iterable

from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import votes

_COUNTER_BYTES = 8
"""A ballot is a counter of this size and then the proposer's node id, and is compared as bytes."""


class Chosen(NamedTuple):
    """The outcome of a proposer that succeeded. The value may be another proposer's; the caller
    then proposes its own value again, in the next epoch.
    """

    value: bytes


type Outcome = Chosen | votes.Outvoted | votes.Superseded


class AcceptorState(NamedTuple):
    """What a voter must remember.

    Attributes:
        epoch: epoch of the newest record that the voter has; 0 if it has none. Its votes are about
            the next record.
        promised: the voter refuses lower ballots.
        accepted: ballot of ``value``, or ``NO_BALLOT``.
        value: the value that it accepted last.
    """

    epoch: int
    promised: bytes = votes.NO_BALLOT
    accepted: bytes = votes.NO_BALLOT
    value: bytes = b""


class RingAcceptor:
    """The part of one voter.

    Its methods return a state together with a message. The message may be sent as soon as that
    state is durable. States are written in the order in which they were returned, and a later one
    replaces all earlier ones. After a restart, the acceptor is made from the last durable state.
    """

    __slots__ = ("state",)

    def __init__(self, state: AcceptorState) -> None:
        self.state = state

    def adopt(self, epoch: int) -> None:
        """The voter has the record of this epoch. Votes about that record or earlier ones are
        dropped; if the voter had this record already, nothing changes."""
        if epoch > self.state.epoch:
            self.state = AcceptorState(epoch)

    def new_ballot(
        self, node: NodeId, above: bytes = votes.NO_BALLOT
    ) -> tuple[AcceptorState, votes.RingPrepare]:
        """Begin an attempt of the proposer in the same process, in the newest epoch.

        Args:
            node: id of this process. A process that restarts without its disk has a new id.
            above: the rival's ballot, because of which the last attempt was refused.
        """
        last = max(self.state.promised, above)
        ballot = (int.from_bytes(last[:_COUNTER_BYTES]) + 1).to_bytes(_COUNTER_BYTES) + node
        self.state = self.state._replace(promised=ballot)
        return self.state, votes.RingPrepare(self.state.epoch, ballot)

    def receive(
        self, request: votes.VoteRequest
    ) -> tuple[AcceptorState | None, votes.VoteAnswer] | None:
        """Vote, or refuse. A refusal comes without a state, and may be sent at once.

        Returns None if the request is of a newer epoch. Then fetch that record, ``adopt`` its
        epoch, and pass the request again.
        """
        state = self.state
        if request.epoch > state.epoch:
            return None
        if request.epoch < state.epoch:
            return None, votes.Superseded(state.epoch)
        if request.ballot < state.promised:
            return None, votes.Outvoted(request.epoch, request.ballot, state.promised)
        answer: votes.VoteAnswer
        if isinstance(request, votes.RingPrepare):
            self.state = state._replace(promised=request.ballot)
            answer = votes.RingPromise(
                epoch=request.epoch,
                ballot=request.ballot,
                accepted=state.accepted,
                value=state.value,
            )
        else:
            self.state = AcceptorState(state.epoch, request.ballot, request.ballot, request.value)
            answer = votes.RingAccepted(request.epoch, request.ballot)
        # A repeated request changes nothing, but the state from its first arrival may not be
        # durable yet. So this answer has to wait for the disk too.
        return self.state, answer


class RingProposer:
    """One attempt to have a value chosen, under one ballot.

    Send ``requests()`` at the start, and again if answers do not arrive. Pass each answer to
    ``receive``, and send what it returns, until there is an ``outcome``. An attempt may be given up
    at any time: the next proposer completes what this one began.

    Attributes:
        outcome: how the attempt ended, or None while it goes on.

    Args:
        prepare: from ``RingAcceptor.new_ballot``, once its state is durable.
        value: what to propose, if no voter has accepted a value yet.
        voters: the voters of epoch ``prepare.epoch``, by any names that tell them apart.
    """

    __slots__ = ("_answered", "_found", "_request", "_value", "_voters", "outcome")

    def __init__(self, prepare: votes.RingPrepare, value: bytes, voters: Iterable[bytes]) -> None:
        self.outcome: Outcome | None = None
        self._request: votes.VoteRequest = prepare
        self._value = value
        self._found = votes.NO_BALLOT  # the highest ballot under which a voter has accepted a value
        self._voters = tuple(dict.fromkeys(voters))
        self._answered: set[bytes] = set()

    @property
    def has_own_value(self) -> bool:
        """Whether it proposes its own value, because no voter has reported an accepted one."""
        return not self._found

    def requests(self) -> list[tuple[bytes, votes.VoteRequest]]:
        """The present request, for each voter that has not answered it."""
        if self.outcome is not None:
            return []
        return [(voter, self._request) for voter in self._voters if voter not in self._answered]

    def receive(
        self, voter: bytes, answer: votes.VoteAnswer
    ) -> list[tuple[bytes, votes.VoteRequest]]:
        """Take an answer, and return what to send next. Late and repeated answers are ignored.

        Args:
            voter: the voter that was asked, by its name in ``voters``.
        """
        request = self._request
        if self.outcome is not None or voter not in self._voters:
            return []
        if isinstance(answer, votes.Superseded):
            if answer.epoch > request.epoch:
                self.outcome = answer
            return []
        if (answer.epoch, answer.ballot) != (request.epoch, request.ballot):
            return []
        if isinstance(answer, votes.Outvoted):
            self.outcome = answer
        elif isinstance(answer, votes.RingPromise) and isinstance(request, votes.RingPrepare):
            if answer.accepted > self._found:
                self._found = answer.accepted
                self._value = answer.value
            if self._completes_majority(voter):
                self._request = votes.RingAccept(request.epoch, request.ballot, self._value)
                self._answered.clear()
                return self.requests()
        elif isinstance(answer, votes.RingAccepted) and isinstance(request, votes.RingAccept):
            self.outcome = Chosen(self._value) if self._completes_majority(voter) else None
        return []

    def _completes_majority(self, voter: bytes) -> bool:
        self._answered.add(voter)
        return len(self._answered) > len(self._voters) // 2
