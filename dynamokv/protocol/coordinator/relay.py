"""Relays: a write crosses to each other region once, and one of the key's owners there passes it
on to the others. ``ring.abroad`` are the members of other regions.

If the coordinator sent the write to each owner directly, the same records would cross the slow link
once for each owner behind it.

The *operations*, the state machines of requests, know nothing of relays. They address each owner,
and each owner answers the coordinator itself. A relay only carries the message. The table of
pending requests passes the effects of each step through ``note_writes`` and ``through_relays``.

If answers are late, or the link to a relay breaks, the coordinator retransmits the write directly.
If a relay cannot pass a write on, the missing acknowledgement makes anti-entropy compare that
partition early.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any, Final, get_args

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.types import NodeId
from dynamokv.wire.messages import Purpose
from dynamokv.wire.messages.regions import AnyRelay, Replicating, relay_of

RELAYS: Final = frozenset(get_args(AnyRelay))
_WRITES: Final = frozenset(get_args(Replicating))


def through_relays(state: ProcessState, effects: list[Effect], now: float) -> list[Effect]:
    """Rewrite the effects of a coordinator's step: the sends of one write to several owners in
    another region become one send to a relay, with the list of the others (``onward``)."""
    assert state.ring.topology is not None
    region_of = state.ring.topology.region_of
    kept = list[Effect]()
    # ``crossing`` has the receivers of each write in each region, by ``id(write)`` and region.
    # ``writes`` finds the write itself by its ``id``.
    crossing: dict[tuple[int, str], list[NodeId]] = defaultdict(list)
    writes: dict[int, Any] = {}
    for effect in effects:
        if (
            type(effect) is Send
            and effect.peer in state.ring.abroad
            and _may_be_relayed(effect.message)
        ):
            # The sends of one write share their message object.
            writes[id(effect.message)] = effect.message
            peer = NodeId(effect.peer)
            crossing[id(effect.message), region_of[peer]].append(peer)
        else:
            kept.append(effect)
    for (identity, _), owners in crossing.items():
        write = writes[identity]
        # The relay is the owner that a read would ask first, so a slow or silent one is avoided.
        owners = state.read_order(owners, write.id, now)
        owners.sort(key=lambda it: it in state.peers.slow or state.load.credit.is_silent(it, now))
        relay, *onward = owners
        kept.append(Send(relay, relay_of(write, state.node_id, [*onward]) if onward else write))
    return kept


def note_writes(state: ProcessState, effects: list[Effect], now: float) -> None:
    """Count the writes among these effects in the replication lag, until they are acknowledged."""
    for effect in effects:
        if type(effect) is Send and _is_awaited(effect.message):
            write: Any = effect.message
            state.unacknowledged.on_sent(effect.peer, write.id, write.keys, now)


def _is_awaited(message: Any) -> bool:
    """Whether this is a write that awaits an acknowledgement. A read repair does not: its id is
    0."""
    return type(message) in _WRITES and bool(message.id)


def _may_be_relayed(message: Any) -> bool:
    """Whether a write may go through a relay. A write that asks the owners to report their expiries
    may not, because a relay's message cannot carry that question."""
    return _is_awaited(message) and getattr(message, "purpose", None) is not Purpose.EXPIRY


def pass_on(state: ProcessState, relay: AnyRelay) -> list[Effect]:
    """At the relay: send the received write on to the other owners that it lists."""
    message = relay._replace(onward=[])
    return [Send(owner, message) for owner in relay.onward if state.ring.is_member(owner)]
