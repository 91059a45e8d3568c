"""The feature gate of ordered buckets and counters.

A member of release 0.5.0 would store an item in another partition, and take a counter for a value.
So no process sends the name of either until the ring's level keeps that release out. The first call
raises the level. Later calls only look at the topology that their process has.
"""

from __future__ import annotations

from typing import Final, TypeVar

from dynamokv.api.calls import Call, Scope
from dynamokv.api.replies import error_of
from dynamokv.api.sessions.access import Access
from dynamokv.errors import Unavailable
from dynamokv.wire.messages import Failed, FailedCode
from dynamokv.wire.messages.features import FIRST_USE, Feature, RaiseLevel

T = TypeVar("T")

PAUSE_SECONDS: Final = 0.02
"""Time between two questions, in which the voters usually agree."""

_NEEDED: Final = Feature.KEY_KINDS.value


def has_key_kinds(session: Access) -> bool:
    """Whether this process knows that its ring may have items and counters."""
    topology = session.running().state.ring.topology
    return topology is not None and topology.level >= _NEEDED


def require_key_kinds(session: Access, scope: Scope) -> Call[None]:
    """Raise the ring's level, unless that has been done.

    Raises:
        UpgradeRequired: a member runs an earlier release, or has the setting ``rollback_to``.
        Unavailable: too few members are up to agree on it.
    """
    deadline = scope.clock.monotonic() + scope.budget_ms / 1000
    while not has_key_kinds(session):
        left_ms = round((deadline - scope.clock.monotonic()) * 1000)
        if left_ms <= 0:
            raise Unavailable(1, 0, (), f"the members have not agreed in time: {FIRST_USE}")
        reply = yield RaiseLevel(id=0, version=0, budget_ms=left_ms, level=_NEEDED)
        # A request without an answer is repeated. Its error would speak of a read.
        if type(reply) is Failed and reply.code != FailedCode.READ_FAILED:
            raise error_of(reply)
        yield PAUSE_SECONDS


def gated(session: Access, scope: Scope, call: Call[T]) -> Call[T]:
    """This call, after ``require_key_kinds``."""
    return call if session.opened and has_key_kinds(session) else _after_gate(session, scope, call)


def _after_gate(session: Access, scope: Scope, call: Call[T]) -> Call[T]:
    yield from require_key_kinds(session, scope)
    return (yield from call)
