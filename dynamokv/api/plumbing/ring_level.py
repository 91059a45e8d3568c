"""Feature gates: a call raises the ring's level before it uses a feature of a later release.

The level keeps out the members that would damage the feature's data. A new ring has the level
already. In an upgraded one, the first call that needs it raises it, unless ``finish_upgrade`` has.

    gate                        features                      without it
    ``require_key_kinds``       ordered items, counters       0.5.0 would store an item in another
                                                              partition, and take a counter for a
                                                              value
    ``require_transactions``    transactions, atomic items    0.6.0 would overwrite intents, and
                                                              lists no atomic items
    ``require_stored_indexes``  stored indexes                0.7.0 knows no fences

Below the level of transactions no index has an entry, so queries and checks need not ask for it.

This module also sets the *fence* of a bucket with stored indexes: a number in the topology, which
keeps out the writers that do not know them (``protocol/membership/agreeing/fences.py``).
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
from dynamokv.util.backoff import Backoff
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

_KEY_KINDS: Final = Feature.KEY_KINDS.value
_TRANSACTIONS: Final = Feature.TRANSACTIONS.value
_STORED_INDEXES: Final = Feature.STORED_INDEXES.value
_RELEASE_0_8: Final = Feature.RELEASE_0_8.value


class _LevelRequest:
    """The concurrent calls of one process that need the same level. One asks at a time, because
    thousands of questions would overload a member.

    Attributes:
        due: when the next question may be sent.
        has_failed: one was refused. That may be due to its timeout, so each call asks for itself.
    """

    due = -inf
    has_failed = False


_level_requests: Final[WeakValueDictionary[object, _LevelRequest]] = WeakValueDictionary()


def has_key_kinds(session: Access) -> bool:
    """Whether this process knows that its ring may have items and counters."""
    topology = session.running().state.ring.topology
    return topology is not None and topology.level >= _KEY_KINDS


def require_key_kinds(session: Access, scope: Scope) -> Call[None]:
    """Let the ring take items and counters. That keeps the way back to 0.6.0 open."""
    if not has_key_kinds(session):
        yield from _raise_level(session, scope, _KEY_KINDS)


def has_transactions(session: Access) -> bool:
    """Whether this process knows that its ring may have transactions and atomic items."""
    topology = session.running().state.ring.topology
    return topology is not None and topology.level >= _TRANSACTIONS


def require_transactions(session: Access, scope: Scope, budget_ms: int) -> Call[None]:
    """Let the ring take transactions and atomic items. That closes the way back to 0.6.0."""
    # The ``turnstile`` is the session's queue of tasks that wait for it to open, or at this gate.
    # It is true while it has any, and this task must not overtake them.
    if session.turnstile or not has_transactions(session):
        gate = _raise_level(session, scope._replace(budget_ms=budget_ms), _TRANSACTIONS)
        # Tasks leave the gate in the order of their arrival, so that their writes keep it.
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
    return _raise_level(session, scope, _STORED_INDEXES)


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
    """``run``, the function that runs the calls of an atomic bucket. If the bucket is ordered, each
    call first passes ``require_transactions``."""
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
    backoff = Backoff(PAUSE_SECONDS, PAUSE_MAX_SECONDS)
    deadline = now() + scope.budget_ms / 1000
    key = (session.running(), level)
    shared = _level_requests.setdefault(key, _LevelRequest())
    while (record := session.running().state.ring.topology) is None or record.level < level:
        if (left_ms := round((deadline - now()) * 1000)) <= 0:
            raise Unavailable(1, 0, (), f"the members have not agreed in time: {UNFINISHED}")
        if now() < shared.due and not shared.has_failed:
            yield min(backoff.take(), left_ms / 1000)
            continue
        shared.due = now() + PAUSE_MAX_SECONDS  # another call takes over if this one is cancelled
        reply = yield RaiseLevel(id=0, version=0, budget_ms=left_ms, level=level)
        shared.due = now() + PAUSE_SECONDS
        # A request without an answer is repeated. Its error would speak of a read.
        if type(reply) is Failed and reply.code != FailedCode.READ_FAILED:
            shared.has_failed = True
            _level_requests.pop(key, None)
            raise _error_of(reply, level)
        yield PAUSE_SECONDS


def _error_of(refusal: Failed, level: int) -> Exception:
    if refusal.code != FailedCode.UNSUPPORTED:
        return error_of(refusal)
    needed = f"this call needs dynamokv {release_with(level)}"
    return UpgradeRequired(f"{needed}, but {with_present_advice(refusal)}")


def gated(session: Access, scope: Scope, call: Call[T]) -> Call[T]:
    """This call, after ``require_key_kinds``."""
    # ``has_key_kinds`` raises unless the session is open, so a call that may open it is wrapped.
    return call if session.opened and has_key_kinds(session) else _after_gate(session, scope, call)


def _after_gate(session: Access, scope: Scope, call: Call[T]) -> Call[T]:
    yield from require_key_kinds(session, scope)
    return (yield from call)
