"""Interfaces of the executor: to the core, to the write path, and to the owner of the process."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from dynamokv.ports import Range
from dynamokv.protocol import effects as e
from dynamokv.protocol.effects import Effect, Event
from dynamokv.protocol.process_state import ProcessState
from dynamokv.wire.messages import Message


class Core(Protocol):
    """The protocol core of a process: ``protocol.node.Node`` or ``protocol.client.ClientNode``."""

    @property
    def state(self) -> ProcessState:
        """What it knows of its ring."""
        ...

    def start(self) -> list[Effect]:
        """The first effects."""
        ...

    def step(self, event: Event) -> list[Effect]:
        """Handle an event. Returns the effects to carry out."""
        ...

    def request(self, ticket: int, message: Any, /) -> list[Effect]:
        """``step`` with a ``Request``, without making an event object."""
        ...

    def receive(self, peer: bytes, message: Any, /) -> list[Effect]:
        """``step`` with a ``Received``, without making an event object."""
        ...

    def next_deadline(self) -> float:
        """When the next ``Tick`` is due, in the clock's monotonic seconds."""
        ...


class Writes(Protocol):
    """The write path to the store: ``runtime.commit_queue``."""

    @property
    def waits(self) -> bool:
        """Whether ``commit`` would start a write."""
        ...

    def write(self, effect: e.Write) -> None:
        """Queue a write."""
        ...

    def commit(self) -> None:
        """Start the queued writes."""
        ...

    def lift_quarantine(self, lost: Sequence[Range]) -> None:
        """Lift the quarantine of these ranges."""
        ...

    def acknowledge_loss(self) -> None:
        """Tell the engine that its reported data loss is handled."""
        ...


class Listener(Protocol):
    """The owner of the executor, which gets the replies and the progress of the join."""

    def on_reply(self, ticket: int, message: Message) -> None:
        """The reply to a request of this process."""
        ...

    def on_ready(self) -> None:
        """The core can serve."""
        ...

    def on_join_failed(self, reason: int, text: str) -> None:
        """The ring refused this process for good."""
        ...

    def describe(self) -> bytes:
        """This node's status and metrics, encoded."""
        ...
