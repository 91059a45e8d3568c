"""A replica delays its confirmation of a write until no process can read an older value locally.

Usually the coordinator waits for the holders of read leases. But it does not know of two kinds:

- The replica's own *borrowers*, which cache its records. They are told to drop the key (a *recall*)
  while the replica's disk writes.
- Holders that have no lease from this coordinator, because it seemed to be away (it is *left out*).
  Each quorum of that coordinator includes the holder, or an owner that has granted the holder a
  lease and now waits for it. So the coordinator itself needs no special rule, and may be slow, or
  cut off from the holder.

For example, the holder H cannot reach the owner C, and so has a lease only from this member, which
notes C in ``grants.left_out``. C coordinates a put, and does not wait for H. If this member
confirmed at once, C would have its quorum while H still showed the old value. So this member first
has H drop its copy.

While that may happen (``is_needed``), the router wraps its handlers with ``guarded``. A handler
returns its confirmation as a ``Send``, or as the ``then`` of a ``Write``. ``delayed`` diverts both
to ``on_confirm``, which holds them until borrowers and holders have dropped their copies.

Rules:
    - The holder is asked when the record is durable here. So its next read finds that record.
    - Repair and regional writes promise nothing to local readers, and locks are never read locally.
      None of them waits.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from dynamokv.protocol.base.effects import Confirm, Effect, PromiseStored, Send, Write
from dynamokv.protocol.extensions.leases.grantor.answers import CONFIRMING
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.records.keys import is_lock_row
from dynamokv.wire.messages import CALL, EXPIRY, Replicate
from dynamokv.wire.messages.atomic import Accept, AcceptAll, Prepare, PrepareAll

_QUESTIONS: Final = (Replicate, Accept, AcceptAll, Prepare, PrepareAll)
"""The requests whose answers count in a quorum. The answers in ``CONFIRMING`` say that this replica
has the coordinator's records, so only those wait."""


def is_needed(state: ExtendedState) -> bool:
    """Whether a confirmation of this member may have to wait."""
    return bool(state.leases.grants.left_out or state.leases.loans.running)


def guarded(state: ExtendedState, handlers: dict[type[Any], Any]) -> dict[type[Any], Any]:
    """These handlers of messages, with confirmations that wait."""
    return handlers | {kind: partial(_serve, state, handlers[kind]) for kind in _QUESTIONS}


def _serve(
    state: ExtendedState, handler: Callable[[bytes, Any], Any], peer: bytes, request: Any
) -> list[Effect] | None:
    effects: list[Effect] | None = handler(peer, request)
    return effects and delayed(state, peer, request, effects)


def delayed(state: ExtendedState, peer: bytes, request: Any, effects: list[Effect]) -> list[Effect]:
    """The effects of a peer's request, with a confirmation that waits if it has to."""
    # Nothing waits unless a holder goes without this coordinator's lease, or a recall is open.
    if not (peer in state.leases.grants.left_out or state.leases.recalls):
        return effects
    # Repair and regional writes have other purposes, and promise nothing to local readers.
    is_for_a_caller = getattr(request, "purpose", CALL) in (CALL, EXPIRY)
    if not is_for_a_caller or all(map(is_lock_row, request.keys)):
        return effects
    # The recalls that the handler's write has queued are sent first.
    diverted = state.leases.loans.flush()
    for effect in effects:
        if type(effect) is Send and type(effect.message) in CONFIRMING:
            diverted += on_confirm(state, Confirm(request, effect))
        # ``then`` is what follows a write once it is durable. It now comes back as an event.
        elif type(effect) is Write and isinstance(effect.then, (Send, PromiseStored)):
            diverted.append(effect._replace(then=Confirm(request, effect.then)))
        else:
            diverted.append(effect)
    return diverted


def on_confirm(state: ExtendedState, event: Confirm) -> list[Effect]:
    """Send a replica's answer, now or when no copy can be older."""
    request, answer = event
    if isinstance(answer, PromiseStored):  # a Paxos promise is durable, and contains the answer
        state.acceptor.on_stored(answer.ballots)
        answer = Send(answer.peer, answer.answer)
    if type(answer.message) not in CONFIRMING:
        return [answer]
    return state.leases.answers.confirm(request, *answer)
