"""Operations: what the table of pending requests (``pending.py``) knows of a request."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable
from typing import Any, Protocol, TypeVar

from dynamokv.protocol.effects import Effect, Origin
from dynamokv.protocol.process_state import ProcessState
from dynamokv.wire.messages import Message

State = TypeVar("State", bound=ProcessState, contravariant=True)


class Operation(Protocol[State]):
    """One pending request.

    Attributes:
        id: the request id that peers answer to. An operation takes a new id before it sends a
            different question, so that late answers to the earlier one are ignored.
        turn: when ``on_timer`` is called next, if that is before the deadline.
        is_light: its steps change nothing that background work depends on.
        replied: the client has its answer; what is left runs in the background.
        done: nothing is left to do.
    """

    id: int
    origin: Origin
    deadline: float
    turn: float
    epoch: int
    is_light: bool
    replied: bool
    done: bool

    @property
    def request(self) -> Message:
        """The request as it came in."""
        ...

    def start(self, state: State) -> list[Effect]:
        """Start, or restart under a new topology."""
        ...

    def on_reply(self, state: State, peer: bytes, message: Message) -> list[Effect]:
        """Handle a peer's answer."""
        ...

    def on_failure(
        self, state: State, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        """Handle that a peer will not answer; ``untouched`` if it certainly did nothing."""
        ...

    def on_timer(self, state: State, now: float) -> list[Effect]:
        """Handle a timer: at ``turn``, or for the last time when ``now`` reaches the deadline."""
        ...

    def waits_for(self, peer: bytes) -> bool:
        """Whether an answer of this peer is awaited."""
        ...


class FastOperation:
    """A request on the fast path (``fast_operations.py``). Its attributes mean what those of an
    ``Operation`` do."""

    __slots__ = ("began", "deadline", "id", "origin", "turn")

    is_light = False

    id: int
    origin: Origin
    began: float
    deadline: float
    turn: float

    @abstractmethod
    def full(self, state: Any, new_id: Callable[[], int]) -> Operation[Any]:
        """Convert it into the full operation, in its current state."""
