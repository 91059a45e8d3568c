"""Routing: the order in which a forwarded request tries the key's owners as its coordinator.

A key's *owners* are the N members that store it. Reads go to the nearest owner that has lately
answered soonest. An owner *lags* if it answers later than the others do.

Writes cannot be spread like that: two puts of a key at different coordinators may become siblings.
So writes go to the *first owner*, the head of the key's preference list, and all senders choose the
same coordinator. A batch goes to the first owner of its first key, which spreads the batches of
even one process over all owners.

In one data centre, two attributes that are tested below are normally empty: ``ring.regional``, the
levels that regions affect, and ``round_trips.distances``, the members outside the local network.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.protocol.coordinator.nearest_owner import atomic_route
from dynamokv.records.keys import partition_of
from dynamokv.ring.record import JointOwners
from dynamokv.types import LOCAL_MAJORITIES, OVERLAPPING, SINGLES, Consistency, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.schema import Trait, having

PUT_LAG_SECONDS: Final = 0.002
"""A put goes to the first owner unless that owner lags by more than this. Concurrent puts at one
coordinator replace each other, but at two coordinators they become siblings. So a small gain in
speed is not worth a change of the coordinator."""

LOCAL_LEVELS: Final = SINGLES | LOCAL_MAJORITIES
"""The levels that need no far owner: ``ONE``, ``ANY``, ``LOCAL_QUORUM`` and ``SLOPPY_QUORUM``."""

ATOMIC: Final = having(Trait.ATOMIC)
"""The types of the requests for atomic keys."""

HEDGED: Final = having(Trait.HEDGED)
"""The types of the requests that may be sent to a second owner while the first has not answered."""

_TO_FIRST_OWNER: Final = having(Trait.FOR_FIRST_OWNER)


def within_region(ring: RingMap, level: int | None, why: str) -> str:
    """Complete the error text ``why``, which says that no owner answers. If the level counts only
    the owners in this region, say so, and name a level that counts the others."""
    if not ring.abroad or level not in LOCAL_MAJORITIES:
        return why
    wider = "ANY" if level == Consistency.SLOPPY_QUORUM else "ONE or QUORUM"
    return (
        f"in the region {ring.region!r}, {why}. This level does not count the owners in other "
        f"regions, but {wider} does"
    )


def route(
    state: ProcessState, request: Any, owners: tuple[NodeId, ...], id: int, now: float
) -> tuple[list[NodeId], float]:
    """The order in which a request tries the owners, and the seconds after which it is hedged (sent
    to the next one too); 0 for never. The order is empty if the request needs an owner in this
    region, and there is none. The request's ``id`` rotates the order among equal owners. This
    function changes nothing, so any thread may call it."""
    kind = type(request)
    answer_times = state.load.answer_times
    if state.ring.regional and getattr(request, "level", None) in LOCAL_MAJORITIES:
        # The coordinator counts the owners of its own region, so it has to be in the caller's.
        owners = tuple([owner for owner in owners if owner not in state.ring.abroad])
        if not owners:
            return [], 0
    if kind not in _TO_FIRST_OWNER:
        # A read, or another request that any owner serves equally well.
        order = state.read_order(owners, id, now)
        hedge_after = limits.FORWARD_LATE_SECONDS if kind in HEDGED else 0
        # A get that asks a lagging owner is hedged sooner, if enough of the hedging budget is left:
        # after ``outlier`` seconds, a multiple of the time that gets usually take.
        if order[0] in answer_times.lags and kind is m.GetRequest:
            hedge_after = state.load.hedging.early(answer_times.gets.outlier, hedge_after)
        if hedge_after and state.round_trips.distances:
            # Some members are far, so wait longer.
            if kind is m.GetRequest and request.level in LOCAL_LEVELS:
                hedge_after = state.patience(hedge_after, order[:1])  # for the way to the owner
            else:
                hedge_after = state.round_trips.forward_late  # also for its way to the others
        if kind is m.StatusRequest:
            # Ignore distances, zones and lags: the sender repeats this to reach each member.
            start = id % len(owners)
            order = [*owners[start:], *owners[:start]]
        return order, hedge_after
    if kind in ATOMIC:
        return atomic_route(state, request.names[0]), 0
    # A write without a context replaces what its coordinator holds. If the writes of a key rotated
    # over the owners, a later write could reach an owner that lacks the earlier one.
    first = first_owner(state, request.names[0])
    if state.ring.regional and first not in owners:
        # The first owner is in another region, so take the first of the owners in this region.
        ranked = state.ring.owners[partition_of(state.ring.locate(request.names[0])[0])]
        first = next(filter(owners.__contains__, ranked))
    start = owners.index(first)
    order = [*owners[start:], *owners[:start]]
    laggards = None
    # If write quorums overlap (a majority, or ``ALL``), any owner may coordinate: its quorum tells
    # it of the writes that it has missed.
    any_owner_will_do = kind is m.PutRequest and request.level in OVERLAPPING
    if any_owner_will_do and answer_times.lags:
        # Lagging owners go last. The others keep their order, so that all senders choose alike.
        up = state.peers.up.intersection(order) - {state.node_id}
        laggards = answer_times.laggards(up, now, tolerance=PUT_LAG_SECONDS)
        order.sort(key=laggards.__contains__)
    if any_owner_will_do and type(owners) is JointOwners:
        # The partition is moving, so prefer those that will own it afterwards. A coordinator that
        # ceased to be an owner during the put would need further round trips, and could not replace
        # writes that it has missed.
        order.sort(key=lambda owner: owner not in owners.next_owners)
    if state.round_trips.distances and kind is m.PutRequest:
        # Near owners go first, and keep their order, so that senders in one place choose the same
        # coordinator.
        order = state.nearest_first(order, laggards)
    return order, 0
