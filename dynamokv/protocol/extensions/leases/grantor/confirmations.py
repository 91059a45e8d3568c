"""A replica delays its confirmation of a write until no process can read an older value locally.

Usually the coordinator waits for the *holders* of read leases, which answer reads from their own
copies. But the coordinator does not know of two kinds of local reader:

- The replica's own *borrowers*, which cache its records. They are told to drop the key (a *recall*)
  while the replica's disk writes.
- Holders that have no lease from this coordinator, because the coordinator seemed to be away (it is
  *left out*). Such a holder and the owners that have granted it leases form a majority. So each
  quorum of the coordinator includes the holder, or an owner that waits for the holder. The
  coordinator itself therefore needs no special rule, and may be slow, or cut off from the holder.

For example, the holder H cannot reach the owner C, and so has a lease only from this member, which
notes C in ``grants.left_out``. C coordinates a put, and does not wait for H. If this member
confirmed at once, C would have its quorum while H still showed the old value. So this member first
has H drop its copy.

While a confirmation may have to wait (``is_needed``), the router wraps its handlers with
``guarded``. A handler returns its confirmation as a ``Send``, or as the ``then`` of a ``Write``.
``delayed`` diverts the confirmation to ``on_confirm``, which holds it back until borrowers and
holders have dropped their copies.

Rules:
    - The holder is asked to drop its copy only once the record is durable here. So the holder's
      next read finds that record.
    - Repair and regional writes (``LOCAL_QUORUM``) promise nothing to local readers, and locks are
      never read locally. So none of these writes waits.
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
    """Wrap these handlers of messages so that their confirmations wait when they have to."""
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
        # ``then`` is what follows a write once it is durable. Wrap it, so that it comes back to
        # ``on_confirm`` as an event, and is not sent at once.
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
