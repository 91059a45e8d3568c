"""The end of an upgrade, and the feature gates of ordered buckets, counters and transactions.

A member of release 0.5.0 would store an item in another partition, and take a counter for a value.
So no process sends the name of either until the ring's level keeps that release out. A new ring has
that level. In an upgraded one, the first call raises it, unless ``finish_upgrade`` has. Likewise, a
member of 0.6.0 would overwrite the intents of transactions, and lists no atomic items. Until
then no index has an entry, so queries and checks need not ask for that level.

A bucket with stored indexes has a *fence* in the ring record, which keeps out the writers that do
not know them (``protocol/membership/agreeing/fences.py``). It needs the level of release 0.8.
"""

from __future__ import annotations

from math import inf
from typing import Any, Final, TypeVar
from weakref import WeakValueDictionary

from dynamokv.api.plumbing.calls import ITEM, Call, Scope
from dynamokv.api.plumbing.drivers import InTurn
from dynamokv.api.plumbing.replies import error_of
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.errors import Overloaded, Unavailable, UpgradeRequired
from dynamokv.records.keys import split_name
from dynamokv.util.logs import get_logger
from dynamokv.wire.implied_fields import with_present_advice
from dynamokv.wire.messages import Failed, FailedCode
from dynamokv.wire.messages.features import (
    FINISHED_LEVEL,
    UNFINISHED,
    Feature,
    RaiseLevel,
    release_with,
)
from dynamokv.wire.messages.fences import FenceReply, FenceRequest

T = TypeVar("T")

PAUSE_SECONDS: Final = 0.02
"""Time between two questions, in which the voters usually agree."""

PAUSE_MAX_SECONDS: Final = 0.25
"""The longest pause of a call that waits while another one asks."""

_NEEDED: Final = Feature.KEY_KINDS.value
_TRANSACTIONS: Final = Feature.TRANSACTIONS.value
_RELEASE_0_8: Final = Feature.RELEASE_0_8.value


class _Wish:
    """The concurrent calls of one process that need the same level. One asks at a time, because
    thousands of questions would overload a member.

    Attributes:
        due: when the next question may be sent.
        has_failed: one was refused. That may be due to its timeout, so each call asks for itself.
    """

    due = -inf
    has_failed = False


_wishes: Final[WeakValueDictionary[object, _Wish]] = WeakValueDictionary()


def has_key_kinds(session: Access) -> bool:
    """Whether this process knows that its ring may have items and counters."""
    topology = session.running().state.ring.topology
    return topology is not None and topology.level >= _NEEDED


def require_key_kinds(session: Access, scope: Scope) -> Call[None]:
    """Let the ring take items and counters. That keeps the way back to 0.6.0 open."""
    if not has_key_kinds(session):
        yield from _raise_level(session, scope, _NEEDED)


def has_transactions(session: Access) -> bool:
    """Whether this process knows that its ring may have transactions and atomic items."""
    topology = session.running().state.ring.topology
    return topology is not None and topology.level >= _TRANSACTIONS


def require_transactions(session: Access, scope: Scope, budget_ms: int) -> Call[None]:
    """Let the ring take transactions and atomic items. That closes the way back to 0.6.0."""
    if session.turnstile or not has_transactions(session):
        gate = _raise_level(session, scope._replace(budget_ms=budget_ms), _TRANSACTIONS)
        yield InTurn(session, gate, lane=_TRANSACTIONS)


def require_entries(session: Access, scope: Scope) -> Call[None]:
    """``require_transactions`` for a write with declared indexes, which has waited for its turn."""
    return _raise_level(session, scope, _TRANSACTIONS)


def has_release_0_8(session: Access) -> bool:
    """Whether this process knows that its ring takes one-write commits and large intents."""
    topology = session.running().state.ring.topology
    return topology is not None and topology.level >= _RELEASE_0_8


def require_stored_indexes(session: Access, scope: Scope) -> Call[None]:
    """Let the ring take stored indexes. That closes the way back to 0.7.0."""
    return _raise_level(session, scope, Feature.STORED_INDEXES.value)


def raise_fence(session: Access, scope: Scope, catalog_version: int) -> Call[None]:
    """Have the scope's bucket refuse writers that know only earlier versions of its catalog.

    It returns once the ring record has that fence, or a higher one. Owners serve the later requests
    of this process only under that record, so they take no write of an earlier ballot afterwards.

    Raises:
        UsageError: too many buckets have stored indexes.
        UpgradeRequired: a member runs an earlier release, or has the setting ``rollback_to``.
        Unavailable: the voters have not agreed within the scope's timeout. They still may.
    """
    return _change_fence(session, scope, catalog_version, lifts=False)


def lift_fence(session: Access, scope: Scope, catalog_version: int) -> Call[None]:
    """Let the scope's bucket take plain writes again, unless its fence is above this version. It
    returns and raises like ``raise_fence``."""
    return _change_fence(session, scope, catalog_version, lifts=True)


def _change_fence(session: Access, scope: Scope, version: int, *, lifts: bool) -> Call[None]:
    now = scope.clock.monotonic
    bucket = split_name(scope.prefix)[0]
    deadline = now() + scope.budget_ms / 1000
    yield from require_stored_indexes(session, scope)
    while (left_ms := round((deadline - now()) * 1000)) > 0:
        reply = yield FenceRequest(
            id=0, version=0, budget_ms=left_ms, bucket=bucket, catalog_version=version, lifts=lifts
        )
        if type(reply) is FenceReply and reply.is_done:
            return
        # A member that has yet to learn the ring's level refuses. That passes, as do other faults.
        if type(reply) is Failed and reply.code == FailedCode.USAGE:
            raise error_of(reply)
        yield PAUSE_SECONDS
    text = "the voters have not agreed on the bucket's indexes in time: start those that are down"
    raise Unavailable(1, 0, (), f"{text}, and repeat the call")


def gated_run(run: Any, scope: Scope, session: Access) -> Any:
    """What runs the calls of an atomic bucket: those of items after the gate."""
    if scope.kind is not ITEM:
        return run

    def after_gate(call: Call[T]) -> Call[T]:
        yield from require_transactions(session, scope, scope.budget_ms)
        return (yield from call)

    return lambda call: run(after_gate(call))


def finish_upgrade(session: Access, scope: Scope) -> Call[bool]:
    """Give the ring the level that keeps earlier releases out. Returns whether it has that level.

    Only the step to the level of 0.7 raises. A program for that release may make this call at each
    start, and has to start during a rolling upgrade too. Nothing depends on the second step: each
    later feature asks for its level itself.
    """
    began = scope.clock.monotonic()
    yield from _raise_level(session, scope, Feature.RELEASE_0_7.value)
    left_ms = scope.budget_ms - round((scope.clock.monotonic() - began) * 1000)
    try:
        yield from _raise_level(session, scope._replace(budget_ms=left_ms), FINISHED_LEVEL)
    except (UpgradeRequired, Unavailable, Overloaded) as error:
        get_logger("dynamokv.ring").warning("the upgrade is not finished: %s", error)
        return False
    return True


def _raise_level(session: Access, scope: Scope, level: int) -> Call[None]:
    """Ask for this level, until the topology of this process has it.

    Raises:
        UpgradeRequired: a member runs an earlier release, or has the setting ``rollback_to``.
        Unavailable: too few members are up to agree on it.
    """
    now = scope.clock.monotonic
    pause = PAUSE_SECONDS
    deadline = now() + scope.budget_ms / 1000
    key = (session.running(), level)
    wish = _wishes.setdefault(key, _Wish())
    while (record := session.running().state.ring.topology) is None or record.level < level:
        if (left_ms := round((deadline - now()) * 1000)) <= 0:
            raise Unavailable(1, 0, (), f"the members have not agreed in time: {UNFINISHED}")
        if now() < wish.due and not wish.has_failed:
            yield min(pause, left_ms / 1000)
            pause = min(2 * pause, PAUSE_MAX_SECONDS)
            continue
        wish.due = now() + PAUSE_MAX_SECONDS  # another call takes over if this one is cancelled
        reply = yield RaiseLevel(id=0, version=0, budget_ms=left_ms, level=level)
        wish.due = now() + PAUSE_SECONDS
        # A request without an answer is repeated. Its error would speak of a read.
        if type(reply) is Failed and reply.code != FailedCode.READ_FAILED:
            wish.has_failed = True
            _wishes.pop(key, None)
            raise _error_of(reply, level)
        yield PAUSE_SECONDS


def _error_of(refusal: Failed, level: int) -> Exception:
    if refusal.code != FailedCode.UNSUPPORTED:
        return error_of(refusal)
    needed = f"this call needs dynamokv {release_with(level)}"
    return UpgradeRequired(f"{needed}, but {with_present_advice(refusal)}")


def gated(session: Access, scope: Scope, call: Call[T]) -> Call[T]:
    """This call, after ``require_key_kinds``."""
    return call if session.opened and has_key_kinds(session) else _after_gate(session, scope, call)


def _after_gate(session: Access, scope: Scope, call: Call[T]) -> Call[T]:
    yield from require_key_kinds(session, scope)
    return (yield from call)
