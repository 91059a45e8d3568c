"""The table of a member's background requests that await an answer: its RPC layer.

Repair, key listings, watches and membership changes ask other members through this table. It
matches each answer with its request, repeats a request if told to, and reports exactly one outcome:
the answer, a timeout, or the loss of the peer. The caller decides what follows from it::

    pages = RpcCaller(state.calls, on_outcome)
    effects = pages.send(partition, peer, request, seconds=2.0)
    # Later the table calls on_outcome(call, answer), where call.subject is the partition.

Nothing here does I/O: ``send`` and ``on_outcome`` return *effects*, which the runtime carries out.
Gets and puts have their own table, with quorums and admission control (``coordinator/pending.py``).
Times are the clock's monotonic seconds.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from math import inf
from operator import attrgetter
from typing import Any, Final

from dynamokv.ports import Clock
from dynamokv.protocol.base.deadlines import Deadlines
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.types import NodeId
from dynamokv.wire.messages import Message, Refresh

ANY_LEADER: Final = NodeId(b"any leader")
"""Stands for the peer, if the caller sends its request to whichever member is the leader at the
time. Several members may answer, so such a call is the only kind with several outcomes: it reports
every answer, until it is cancelled."""

DEADLINE: Final = attrgetter("deadline")


class NoAnswer(Enum):
    """Why a call has ended without an answer. The peer may have served the request anyway."""

    TIMEOUT = auto()
    PEER_DOWN = auto()


RpcResult = Message | NoAnswer
"""The outcome of a call."""


@dataclass(slots=True, eq=False)
class Rpc[Subject]:
    """One request to one peer. Each of its ``tries`` waits for ``seconds``. ``deadline`` ends the
    present try, and ``timeouts`` counts the tries that have timed out. The ``subject`` is what
    the call is about, such as a partition or a peer. A caller looks up its calls by subject."""

    caller: RpcCaller[Subject]
    subject: Subject
    peer: NodeId
    request: Any
    seconds: float
    tries: int
    began: float
    deadline: float
    timeouts: int = 0


class RpcCaller[Subject]:
    """The calls that one background job has in the ``RpcTable``. It has at most one open call for
    each subject.

    Args:
        on_outcome: gets a call that has ended, and its outcome. The answer may be of any type.
        ignores: the types of answers that leave a call open. The default is ``Refresh``, which says
            that the peer has a newer topology. Most callers cancel their calls anyway when that
            topology arrives.
        on_repeat: gets the subject of a request that is sent again.
        require: gets a call and its answer before ``on_outcome`` does, to load the rows that the
            outcome needs. If a row has to be fetched from the disk first, it raises ``WouldBlock``.
            The call then stays open, and the runtime delivers the answer again once the rows are in
            memory.

    Attributes:
        open: its calls that await an outcome, by subject.
    """

    def __init__(
        self,
        table: RpcTable,
        on_outcome: Callable[[Rpc[Subject], RpcResult], list[Effect]],
        ignores: tuple[type, ...] = (Refresh,),
        on_repeat: Callable[[Subject], None] = lambda _: None,
        require: Callable[[Rpc[Subject], Any], None] = lambda *_: None,
    ) -> None:
        self._table = table
        self.require = require
        self.on_outcome = on_outcome
        self.ignores = ignores
        self.on_repeat = on_repeat
        self.open: dict[Subject, Rpc[Subject]] = {}

    def send(
        self, subject: Subject, peer: NodeId, request: Any, seconds: float = inf, tries: int = 1
    ) -> list[Effect]:
        """Open a call, in place of any other about this subject. Returns the effect that sends the
        request, which a caller drops if it delivers the request itself."""
        if subject in self.open:
            self.cancel(subject)
        table = self._table
        now = table.clock.monotonic()
        call = Rpc(self, subject, peer, request, seconds, tries, now, now + seconds)
        self.open[subject] = table.open[request.id, peer] = call
        table.deadlines.report(call.deadline)
        return [Send(peer, request)]

    def prolong(self, peer: bytes, id: int, seconds: float) -> None:
        """The peer is working on a request: let its timeout begin only after this long."""
        call = self._table.open.get((id, peer))
        if call is not None and call.caller is self:
            call.deadline = self._table.clock.monotonic() + seconds + call.seconds

    def cancel(self, *subjects: Subject) -> None:
        """End the calls about these subjects, if there are any, without an outcome."""
        for subject in subjects:
            if call := self.open.pop(subject, None):
                del self._table.open[call.request.id, call.peer]

    def cancel_all(self) -> None:
        self.cancel(*self.open)


class RpcTable(Mechanism):
    """The open calls of all callers. The member passes it answers, ticks and broken connections.

    Attributes:
        open: the calls, by request id and peer, so that an answer from another peer finds no call.
    """

    def __init__(self, clock: Clock, deadlines: Deadlines) -> None:
        self.clock = clock
        self.deadlines = deadlines
        self.open: dict[tuple[int, bytes], Rpc[Any]] = {}

    @property
    def due(self) -> float:
        return min(map(DEADLINE, self.open.values()), default=inf)

    def on_answer(self, peer: bytes, answer: Any) -> list[Effect] | None:
        """Pass an answer to its caller. Returns ``None`` if no call awaits it."""
        if call := self.open.get((answer.id, peer)):
            call.caller.require(call, answer)
            return [] if type(answer) in call.caller.ignores else self._end(call, answer)
        call = self.open.get((answer.id, ANY_LEADER))
        return call.caller.on_outcome(call, answer) if call else None

    def tick(self, now: float) -> list[Effect]:
        """Repeat the requests whose answers are overdue, or end them after their last try."""
        effects: list[Effect] = []
        for call in filter(_is_open, [it for it in self.open.values() if it.deadline <= now]):
            call.timeouts += 1
            if call.timeouts < call.tries:
                # The id stays the same, so a slow answer to an earlier try still counts.
                call.deadline = now + call.seconds
                call.caller.on_repeat(call.subject)
                effects.append(Send(call.peer, call.request))
            else:
                effects += self._end(call, NoAnswer.TIMEOUT)
        return effects

    def fail_calls_to(self, peer: NodeId) -> list[Effect]:
        """End the calls to a peer whose connection broke."""
        lost = filter(_is_open, [call for call in self.open.values() if call.peer == peer])
        return [effect for call in lost for effect in self._end(call, NoAnswer.PEER_DOWN)]

    def _end(self, call: Rpc[Any], outcome: RpcResult) -> list[Effect]:
        del self.open[call.request.id, call.peer], call.caller.open[call.subject]
        return call.caller.on_outcome(call, outcome)


def _is_open(call: Rpc[Any]) -> bool:
    """Whether a call is still open. This is checked just before each outcome is reported, because
    the handler of one call may cancel others."""
    return call.caller.open.get(call.subject) is call
