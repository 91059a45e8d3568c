"""The nearest owner: a request for atomic keys whose coordinator is far begins at a near owner.

That owner serves it as a request of its own application. So a write takes the fast path, and a
read needs no coordinator: one round trip between regions, in place of two::

    client          near owner              coordinator         third owner
    request   ->    Submit            ->    decides
              <-    counts answers    <-    SubmittedAccept      ->    stores

Rules:
    - The request does not say why it has come. An owner passes on all requests of processes that
      own no copy, if the coordinator is far from itself (``extensions/paxos/dispatch.py``). A
      sender takes the detour only if the distances leave no doubt about that. Otherwise the near
      owner would coordinate the request, and take the ballot from the first owner.
    - An owner coordinates what another owner sends it. So there are two hops at most, and no loops.
    - After a failure, the owners are tried in the order of the ring record, in which they take over
      as coordinators. So all senders choose the same one, in the first region if possible.
    - An earlier release coordinates all that it gets, so it is no detour.
    - The near owner answers as a coordinator would: it reports "not applied" only if no attempt of
      its own may have been applied (``forward.py``).
"""

from __future__ import annotations

from math import inf

from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.overload.round_trips import NEAR_SECONDS
from dynamokv.ring.record import replicas_of
from dynamokv.types import NodeId
from dynamokv.wire.messages.features import Feature
from dynamokv.wire.stored.keys import partition_of


def atomic_route(state: ProcessState, name: bytes) -> list[NodeId]:
    """The order in which a request for an atomic key tries the owners. Any thread may call."""
    key, owners = state.ring.locate(name)
    order = [*state.ring.owners[partition_of(key)]]
    if state.node_id in replicas_of(owners):
        return order
    seconds, supports = state.round_trips.seconds, state.features.supports
    up = [owner for owner in order if owner in state.peers.up]
    near = seconds.get(up[0], 0.0) / 2 - NEAR_SECONDS if up else 0.0
    able = [it for it in up if seconds.get(it, inf) < near and supports(it, Feature.REGIONS)]
    if able:
        # Of equally near owners the first, so that each serves its share of the keys.
        ranks = state.round_trips.ranks(able, {})
        order.sort(key=min(able, key=ranks.__getitem__).__ne__)
    return order
