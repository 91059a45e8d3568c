"""The calls that ask a member for its status and its metrics.

The calls are generators for a driver: they yield a request, and receive its reply. ``scope`` has
the caller's timeout and default consistency level.

Rules:
    - ``healthy``, ``ready`` and ``not_ready_because`` refer to the caller's default consistency
      level, which may differ from the member's own.
    - A member reports on ``LOCAL_QUORUM`` for its own region. A client's requests go to the members
      in turn, so it asks again until a member of the client's region has answered.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.replies import error_of
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.types import LOCAL_MAJORITIES, Consistency
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.status import Status

TOO_FEW_OWNERS: Final = (
    "too few owners of some keys are reachable for this process's setting consistency: start the "
    "members that are down, or choose a lower level"
)


def ask_status(scope: Scope) -> Call[Status]:
    """The status of any member."""
    return status_in((yield from _ask(scope)), scope.level)


def status_in(document: Mapping[str, Any], level: int) -> Status:
    """The status in a member's answer, for a caller with this default level.

    ``healthy_at`` and ``ready_at`` list the levels at which the member is healthy or ready.
    ``split`` is set if the member knows of a rival ring, and describes that ring.
    """
    status: Status = document["status"].copy()
    status["healthy"] = level in document["healthy_at"] and not status["split"]
    status["ready"] = level in status["ready_at"]
    # The member's reason refers to its own level.
    reason = status["not_ready_because"] or TOO_FEW_OWNERS
    status["not_ready_because"] = "" if status["healthy"] else reason
    return status


def ask_own_region(session: Access, scope: Scope) -> Call[Status]:
    """The status of a member in this client's region, or of any other if it reaches none."""
    status = yield from ask_status(scope)
    state = session.running().state
    # Each request goes to the next member. Other calls may take turns in between, so the loop
    # allows two rounds through the members. It stops at a member of this region, or if only members
    # of other regions (``abroad``) are up.
    for _ in range(2 * len(state.ring.member_ids)):
        if (
            bytes.fromhex(status["node_id"]) not in state.ring.abroad
            or state.peers.up <= state.ring.abroad
        ):
            break
        status = yield from ask_status(scope)
    # The rest is for a client that reaches no member of its own region.
    if not (state.ring.regional and state.peers.up <= state.ring.abroad):
        return status
    status["ready_at"] = [it for it in status["ready_at"] if it not in LOCAL_MAJORITIES]
    if scope.level in LOCAL_MAJORITIES:
        reason = (
            f"{Consistency(scope.level).name} needs members in this client's region, "
            f"{state.ring.region!r}, and it reaches none: start them, or correct the setting region"
        )
        status |= {"healthy": False, "ready": False, "not_ready_because": reason}
    return status


def ask_metrics(scope: Scope) -> Call[dict[str, Any]]:
    """The metrics of any member."""
    found: dict[str, Any] = (yield from _ask(scope))["metrics"]
    return found


def _ask(scope: Scope) -> Call[dict[str, Any]]:
    reply = yield m.StatusRequest(id=0, version=0, budget_ms=scope.budget_ms)
    if type(reply) is not m.StatusReply:
        raise error_of(reply)
    try:
        document: dict[str, Any] = codec.decode(reply.document)
    except ValueError as error:
        # If the decoder has wrapped a signal handler's exception, raise that one in its place.
        raise_interrupt(error)
        raise
    return document
