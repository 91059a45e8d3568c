"""Flow control of a coordinator: bounds what it has sent to each peer without an answer.

Each message that expects an answer takes some of the peer's *credit*, and the answer gives it back.
A message for which there is no credit is not sent. The *operation* (the request's state machine)
that wanted to send it is told at once, as if the peer were unreachable. So a slow peer cannot make
requests pile up. The table of pending requests calls ``charge`` after each step of an operation
that sends something.
"""

from __future__ import annotations

from typing import Any

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.process_state import NotAsked, ProcessState
from dynamokv.protocol.coordinator.operation import PendingOperation
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.schema import Trait, having

_QUESTIONS = having(Trait.TAKES_CREDIT)
"""Messages that hold credit until they are answered."""


def charge(
    state: ProcessState, operation: PendingOperation[Any], effects: list[Effect], now: float
) -> list[Effect]:
    """Take credit for the messages among the effects of an operation's step. Returns the effects to
    carry out: a message without credit is replaced by the operation's reaction to its failure."""
    take = state.load.credit.take
    id = operation.id
    size = 0
    last_measured = None
    refused: list[Send] = []
    for effect in effects:
        if type(effect) is not Send:
            continue
        message: Any = effect.message
        # Credit is held under the operation's id, so the answer to a message with another id
        # would not give it back.
        if type(message) not in _QUESTIONS or message.id != id:
            continue
        if message is not last_measured:
            # All owners of a write share one message object, so it is measured once.
            size = message_bytes(message)
            last_measured = message
        # ``take`` returns False if the peer has no credit left. ``fetches`` marks a read.
        question = (size, now, operation.deadline)
        if not take(effect.peer, id, question, fetches=type(message) is m.Fetch):
            refused.append(effect)
    if not refused:
        return effects
    charged = [effect for effect in effects if not any(effect is other for other in refused)]
    for effect in refused:
        if not operation.done:
            # ``untouched`` says that the peer has certainly done nothing. The operation may ask
            # other peers instead, and those messages need credit too.
            instead = operation.on_failure(state, effect.peer, NotAsked.NO_CREDIT, untouched=True)
            charged += charge(state, operation, instead, now)
    return charged
