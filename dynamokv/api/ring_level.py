"""The end of an upgrade, and the feature gate of ordered buckets and counters.

A member of release 0.5.0 would store an item in another partition, and take a counter for a value.
So no process sends the name of either until the ring's level keeps that release out. A new ring has
that level. In an upgraded one, the first call raises it, unless ``finish_upgrade`` has.
"""

from __future__ import annotations

from typing import Final, TypeVar

from dynamokv.api.calls import Call, Scope
from dynamokv.api.replies import error_of
from dynamokv.api.sessions.access import Access
from dynamokv.errors import Unavailable, UpgradeRequired
from dynamokv.wire.messages import Failed, FailedCode
from dynamokv.wire.messages.features import (
    FEATURE_LEVEL,
    NOT_UPGRADED,
    UNFINISHED,
    Feature,
    RaiseLevel,
    release_with,
)

T = TypeVar("T")

PAUSE_SECONDS: Final = 0.02
"""Time between two questions, in which the voters usually agree."""

_NEEDED: Final = Feature.KEY_KINDS.value


def has_key_kinds(session: Access) -> bool:
    """Whether this process knows that its ring may have items and counters."""
    topology = session.running().state.ring.topology
    return topology is not None and topology.level >= _NEEDED


def require_key_kinds(session: Access, scope: Scope) -> Call[None]:
    """Let the ring take items and counters. That keeps the way back to 0.6.0 open."""
    if not has_key_kinds(session):
        yield from _raise_level(session, scope, _NEEDED)


def finish_upgrade(session: Access, scope: Scope) -> Call[None]:
    """Give the ring the level of this release."""
    return _raise_level(session, scope, FEATURE_LEVEL)


def _raise_level(session: Access, scope: Scope, level: int) -> Call[None]:
    """Ask for this level, until the topology of this process has it.

    Raises:
        UpgradeRequired: a member runs an earlier release, or has the setting ``rollback_to``.
        Unavailable: too few members are up to agree on it.
    """
    deadline = scope.clock.monotonic() + scope.budget_ms / 1000
    while (record := session.running().state.ring.topology) is None or record.level < level:
        left_ms = round((deadline - scope.clock.monotonic()) * 1000)
        if left_ms <= 0:
            raise Unavailable(1, 0, (), f"the members have not agreed in time: {UNFINISHED}")
        reply = yield RaiseLevel(id=0, version=0, budget_ms=left_ms, level=level)
        if type(reply) is Failed and reply.code == FailedCode.UNSUPPORTED:
            # Only the name is kept: whatever the level, a member of 0.6.0 advises to install 0.6.
            member = reply.detail.partition(" runs ")[0]
            raise UpgradeRequired(
                f"this call needs dynamokv {release_with(level)}, but {member} {NOT_UPGRADED}"
            )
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
