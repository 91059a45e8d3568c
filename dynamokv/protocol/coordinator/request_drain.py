"""Request draining: before a member closes, clients turn to other members.

If a member just closed its connections, a client could not know whether its last write took effect.
So the member first notifies its clients, refuses their new requests, and finishes those that it has
begun. A client takes a refused request to another member.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.mechanism import MessageHandler
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire import messages as m
from dynamokv.wire.schema import Trait, having

HANDED_OVER: Final = having(Trait.HANDED_OVER)
"""The types of requests that a client can take to another member."""

QUIET_POLLS: Final = 10
"""The clients count as gone once no new request has arrived during this many calls of
``poll_done``. A time limit would not do: it could pass while a stalled event loop reads no
message."""


class RequestDrain:
    """The drain of one member. To close the member, the runtime calls ``begin``, and then
    ``poll_done``.

    Args:
        pending: the requests that this member has begun, and not finished.
        refuse: is called with a sender and its request, and tells the sender that the request was
            not started.
        stop_caching: ends reads from cached records, so that no later write waits for this member.
        handlers: the node's dispatch tables, by message type. ``begin`` overwrites the entries
            of client requests, so that those are refused.
    """

    def __init__[State: NodeState](
        self,
        state: NodeState,
        pending: PendingRequests[State],
        refuse: MessageHandler,
        stop_caching: Callable[[], list[Effect]],
        *handlers: dict[type[Any], Any],
    ) -> None:
        self._state = state
        self._pending = pending
        self._refuse = refuse
        self._stop_caching = stop_caching
        self._handlers = handlers
        self._polls_left = 0

    def begin(self) -> list[Effect]:
        """Refuse new requests, and announce the close. If no other member is up, do neither:
        clients would have nowhere to go. A process that may be a copy of a member only refuses."""
        effects = self._stop_caching()
        others = self._state.member_ids_up() - {self._state.node_id}
        if not others:
            return effects
        self._polls_left = QUIET_POLLS
        for handlers in self._handlers:
            handlers.update(dict.fromkeys(HANDED_OVER, self._decline))
        if not self._state.may_announce_stop():
            return effects
        # A refusal with the request id 0 answers no request: it only announces the close.
        notice = m.Refused.closing(0)
        # ``senders`` are all processes that have lately sent this member a message, which includes
        # its active clients. Idle members need the notice too, to tell this stop from a crash.
        told = dict.fromkeys([*self._state.load.queue_delay.senders, *sorted(others)])
        return effects + [Send(peer, notice) for peer in told]

    def poll_done(self) -> bool:
        """Whether clients have stopped sending requests, and all their requests are answered. Call
        it again and again, with a pause in which messages can arrive."""
        if self._polls_left:
            self._polls_left -= 1
            return False
        # ``owes_answers``: an answer is still held back until the holders of read leases have seen
        # its write. An operation that has ``replied`` only waits to repair. Operations of the fast
        # path have no attribute ``replied``.
        return not self._state.owes_answers() and all(
            operation.origin.peer == e.LOCAL or getattr(operation, "replied", False)
            for operation in self._pending.operations.values()
        )

    def _decline(self, peer: bytes, request: Any) -> list[Effect]:
        self._polls_left = QUIET_POLLS
        return self._refuse(peer, request)
