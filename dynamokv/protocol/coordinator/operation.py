"""Operations: the state machine of one request, as the table of pending requests drives it.

An operation does no I/O. It is told of each event (an answer, a lost peer, a timer), and returns
effects: messages to send, rows to write, and at last the reply to its client.

A ``PendingOperation`` handles every event. A ``FastOperation`` expects only the answers of a
healthy ring, and is converted into a ``PendingOperation`` before any other event reaches it.

Their base class, ``Coordinated``, only holds data: ``id``, ``origin``, ``turn`` and ``sent``, which
are described below, the ``request`` message, when it ``began``, and its ``deadline``. All times are
monotonic seconds.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from typing import Any

from dynamokv.protocol.base.effects import Coordinated, Effect, Origin
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.types import NodeId
from dynamokv.wire.messages import NO_CAUSE, Message


class PendingOperation[State: ProcessState](Coordinated):
    """One pending request.

    Attributes:
        id: the request id that peers answer to. An operation takes a new id before it sends a
            different question, so that late answers to the earlier one are ignored.
        origin: who waits for the reply: a peer, or the application in this process.
        turn: when ``on_timer`` is called next, if that is before the deadline.
        epoch: the epoch of the topology under which it chose its owners; 0 before it has chosen.
        is_light: its steps never cause background work, such as repair. So the node may pass it an
            answer without checking for such work afterwards.
        replied: the client has its answer; what is left runs in the background.
        done: nothing is left to do.
        has_failed: its answer is a ``Failed``, which another attempt might avoid.
        cause: the cause that its ``Failed`` answer will name, such as that an owner had no room.
        sent: what it has sent under its present id, for retransmission.
        stored_bytes: the size of the stored records that it holds after ``start``.
        is_paced: the request has already waited for memory, or is a background request of the
            member itself. Such a request is not refused just because incoming messages queue up.
            ``waiting.py`` sets this before the start.
    """

    epoch = 0
    stored_bytes = 0
    cause = NO_CAUSE
    is_light = is_paced = replied = done = has_failed = False

    @abstractmethod
    def start(self, state: State) -> list[Effect]:
        """Begin. It is called again if the owners of the keys change."""

    @abstractmethod
    def on_reply(self, state: State, peer: bytes, message: Message) -> list[Effect]:
        """Handle the answer of a peer, or of this node's own disk."""

    @abstractmethod
    def on_failure(
        self, state: State, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        """Handle that a peer will not answer; ``untouched`` if it certainly did nothing."""

    @abstractmethod
    def on_timer(self, state: State, now: float) -> list[Effect]:
        """Handle a timer: at ``turn``, or for the last time when ``now`` reaches the deadline."""

    @abstractmethod
    def waits_for(self, peer: bytes) -> bool:
        """Whether an answer of this peer is awaited."""

    def on_withdrawn(self, state: State, member: NodeId) -> list[Effect]:
        """Stop waiting for ``member``, whose disk has stalled. It may be this node itself."""
        return []


class FastOperation(Coordinated):
    """A read or write on the fast path. It ends with the answers of this node and one other.

    It has no event handlers here: ``FastQuorums`` (``fast_path/quorum_of_two.py``) counts its
    answers. The table of pending requests sets ``id`` and ``asked`` when it registers the
    operation. The code that starts the operation sets ``yes``. The other attributes have the same
    meaning as in a ``PendingOperation``.

    Attributes:
        size, reads: the request's size in bytes, and whether it is a read; for admission control.
        asked, yes: the nodes that may answer, and those that have.
    """

    is_light = reads = False

    asked: Sequence[NodeId]
    yes: list[Any]  # node ids; the reply shares this list, and declares them as bytes

    def __init__(
        self,
        state: ProcessState,
        origin: Origin,
        request: Any,
        keys: list[bytes],
        owners: tuple[NodeId, ...],
        size: int,
    ) -> None:
        self.origin = origin
        self.request = request
        self.keys = keys
        self.owners = owners
        self.size = size
        self.epoch = state.ring.epoch
        self.began = now = state.clock.monotonic()
        self.turn = self.deadline = now + request.budget_ms / 1000

    @abstractmethod
    def full(self, state: Any) -> PendingOperation[Any]:
        """Return the ``PendingOperation`` that continues this request from its current state."""
