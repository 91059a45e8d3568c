"""``update``, an optimistic read-modify-write, and ``extend``, which delays the expiry of a value.

An update reads an ordinary key, calls the application's function, and writes the result with the
context of that read. Nothing locks the key in between, so concurrent updates become siblings, which
the bucket's resolver has to merge.

The calls are generators for a driver (``drivers.py``). They yield a request and receive its reply,
or yield the seconds of a pause. A ``Scope`` has the settings of a bucket, and a ``Writing`` adds
the options of one write.

Rules:
    - The write replaces only the versions that the read has seen. A concurrent write is kept as a
      sibling.
    - The application must have chosen a resolver. The next update replaces all siblings by a value
      that it computes from the resolver's result. The default resolver, ``latest``, returns only
      the newest sibling, so the acknowledged updates in the other siblings would be lost.
    - A write that would exceed the key's ``sibling_cap`` is not applied, and the update is
      repeated. The refused callers of a handle take turns, or most would be refused again.
    - A request that an overloaded member refuses is repeated in the same way, because these very
      callers may have caused the load.
    - A ``timeout`` covers the wait for that turn. The default timeout begins with the turn, so that
      there may be any number of callers.
    - An update that keeps the expiry writes the old value's absolute time of expiry. A remaining
      duration would grow or shrink with clock differences and the run time of the function. If the
      key is extended meanwhile, the member that coordinates the write takes the later expiry.
    - If the old value expires while the function runs, nothing is written. With ``latest``, the
      write would hide values that were put meanwhile.
    - In a typed bucket, the write keeps the stored fields that the bucket's class lacks. So does
      any ``put`` with a context, because a read and such a put are an update made by hand
      (``typed/revisions.py``).
    - Nothing is written for a result that is probably a mistake: ``None`` for a missing key whose
      default is ``None`` too, and ``None`` after the function has changed the value in place.
"""

from __future__ import annotations

from collections.abc import Callable
from inspect import iscoroutine
from math import inf
from random import Random
from typing import TYPE_CHECKING, Any, Final

from dynamokv import errors, limits
from dynamokv.api.plumbing import calls, update_functions
from dynamokv.api.plumbing.calls import Call, Key, Level, Scope, Writing
from dynamokv.api.plumbing.markers import changeable, refuse_lost_class
from dynamokv.api.plumbing.replies import error_of, is_shed
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.single_use import refuse_single_use
from dynamokv.api.plumbing.turns import TURN_SECONDS, Turn
from dynamokv.api.receipts import Entry, Receipt
from dynamokv.api.serializers.values import PLAIN, decode_value, encode_value
from dynamokv.api.siblings.resolvers import Resolver, ResolverName, resolver_of
from dynamokv.api.typed.revisions import may_lack_fields, revised, unknown_in
from dynamokv.causality.vector_clock import Version
from dynamokv.ports import Serializer
from dynamokv.records import record as records
from dynamokv.records.context import NOTHING_SEEN, token_of
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire import messages as m

if TYPE_CHECKING:
    from dynamokv.api.typed.unknown_fields import KeptFields

NO_RESOLVER: Final = (
    "update() of an ordinary key needs a resolver, because the default would drop one of two "
    "concurrent updates. Nothing was written. To apply updates one after the other, use "
    "kv.atomic(name).update(); to count, use kv.counters(name).incr(). Or pass resolver= to "
    'kv.bucket() or to this call: "union" or "merge" to combine concurrent values, a function of '
    'your own, "keep_all" to raise at a conflict, or "latest" if the newest is meant to win'
)


def with_resolver(scope: Scope, resolver: ResolverName | Resolver | None) -> Scope:
    """The settings of an update. Raises ``UsageError`` if neither the call nor its bucket has
    chosen a resolver."""
    if resolver is not None:
        return scope._replace(resolver=resolver_of(resolver))
    if not scope.chose_resolver:
        raise errors.UsageError(NO_RESOLVER)
    return scope


def update(
    session: Access,
    options: Writing,
    key: Key,
    change: Callable[[Any], Any],
    default: Any,
    renew: bool | None,
    timeout: Duration | None,
) -> Call[Receipt]:
    """The receipt of the write, or of the read when nothing is written. ``renew`` says whether the
    write sets a new expiry, or keeps the old one. With None, the write sets a new expiry only if
    the call or the bucket has a ``ttl``."""
    refuse_single_use("update", change)  # it may run again, so it must not use up an iterator
    if type(default) not in PLAIN:
        # A default must not be of a class that would be stored, and read back, as another class.
        refuse_lost_class(default, options.scope.serializer)
    now = options.scope.clock.monotonic
    seconds = options.budget_ms / 1000
    deadline = inf if timeout is None else now() + seconds
    outcome = yield from _attempt(options, key, change, default, renew)
    if isinstance(outcome, Receipt):
        return outcome

    def capped(wait: float) -> float:
        """Shorten a wait to the deadline. Raises ``Overloaded`` if that has passed."""
        if (left := deadline - now()) <= 0:
            if isinstance(outcome, errors.Overloaded):
                raise outcome
            raise errors.Overloaded(
                f"the key had too many concurrent writers for {seconds:g} s: nothing was "
                "written. Pass a longer timeout, or spread the writes over several keys"
            )
        return min(wait, left)

    turn = Turn(session.connection, options.scope.name(key))
    try:
        turn.enter()
        yield from turn.wait(TURN_SECONDS, capped)
        deadline = min(deadline, now() + seconds)
        while True:
            began = now()
            outcome = yield from _attempt(options, key, change, default, renew)
            if isinstance(outcome, Receipt):
                return outcome
            # Pause for up to the time of a full queue if a member was overloaded, and otherwise for
            # up to the time that the attempt took.
            longest_pause = limits.QUEUE_SECONDS if is_shed(outcome) else now() - began
            # Seeded by the clock, so that a run in virtual time can be repeated.
            yield capped(Random(began).random() * longest_pause)
    finally:
        turn.leave()


def _attempt(
    options: Writing, key: Key, change: Callable[[Any], Any], default: Any, renew: bool | None
) -> Call[Receipt | errors.DynamoKVError]:
    """One read and one write. A refusal that is worth another attempt is returned."""
    scope = options.scope._replace(level=options.level, budget_ms=options.budget_ms)
    try:
        entry, expires_ms, unknown = yield from _read(scope, key, default)
    except errors.Overloaded as error:
        if is_shed(error):
            return error
        raise
    # The function may change its argument, so it gets a copy of a mutable default.
    old_value = entry.value if entry.exists else changeable(default, scope.serializer)
    if unknown:
        # If the resolver has chosen one sibling, the unknown fields of that sibling win.
        unknown.prefer(old_value)
    # The value is encoded before the function runs, to detect later whether the function has
    # changed it in place. ``PLAIN`` types are immutable.
    before = None if type(old_value) in PLAIN else encoded(old_value, scope.serializer)
    # A sentinel default is not copied. If the function changes it, ``apply`` restores the sentinel,
    # and returns a changed copy as ``old_value``.
    old_value, value = update_functions.apply(change, old_value, default)
    if iscoroutine(value):
        value.close()
        raise errors.UsageError(
            "update() does not await its function, so nothing was written. For async code, read() "
            "the key, compute the new value, and put() it with the .context of that read"
        )
    if value is None:
        if default is None and not entry.exists:
            return entry.receipt
        refuse_change_in_place(old_value, before, scope.serializer)
    # Unless the write sets a new expiry, it keeps the old one. An expiry of 0 means never.
    sets_expiry = bool(options.ttl_ms) if renew is None else renew
    if entry.exists and not sets_expiry:
        if 0 < expires_ms <= scope.clock.wall_ms():
            # The value has expired meanwhile, unless an ``extend`` has kept this very version.
            reread, expires_ms = yield from calls.read_expiring(scope, key, default, None, None)
            if not reread.exists or reread.context != entry.context:
                return entry.receipt
        options = options._replace(ttl_ms=0, expires_ms=expires_ms, keeps_expiry=bool(expires_ms))
    try:
        return (yield from calls.put(options, key, revised(value, unknown), entry.context))
    except errors.DynamoKVError as error:
        if is_shed(error) or isinstance(error, errors.TooManySiblings):
            return error
        raise


def _read(scope: Scope, key: Key, default: Any) -> Call[tuple[Entry, int, KeptFields | None]]:
    """``calls.read_expiring``, and the stored fields that the bucket's class lacks."""
    started = scope.clock.monotonic()
    reply = yield from _sealed_get(scope, key)
    record = reply.records[0]
    receipt = calls.receipt_of_read(scope, reply, 0, started)
    wall_ms = scope.clock.wall_ms()
    entry, expires_ms = calls.entry_of(scope, scope.name(key), record, receipt, default, wall_ms)
    if not (record and may_lack_fields(scope.serializer)):
        return entry, expires_ms, None
    stored = [it.value for it in calls.shown_versions(scope, records.newest_first(record), wall_ms)]
    return entry, expires_ms, unknown_in(scope.serializer, stored, entry.values, scope.resolver)


def versions_of(scope: Scope, key: Key) -> Call[tuple[list[Version], bytes]]:
    """The undecoded versions of a key, newest first, and their context."""
    reply = yield from _sealed_get(scope, key)
    record = reply.records[0]
    return records.newest_first(record) if record else [], token_of(record, reply.seals[0])


def _sealed_get(scope: Scope, key: Key) -> Call[m.GetDone]:
    """Read a key with its *seal*, the checksum that makes its context valid for a later put."""
    names = [scope.name(key)]
    reply = yield m.GetRequest(
        id=0, version=0, budget_ms=scope.budget_ms, level=scope.level, sealed=True, names=names
    )
    if type(reply) is not m.GetDone:
        raise error_of(reply)
    return reply


def put_revised(options: Writing, key: Key, value: Any, context: bytes) -> Call[Receipt]:
    """A put with a context, in a typed bucket."""
    value = yield from revision(options, key, value, calls.checked_context(context))
    return (yield from calls.put(options, key, value, context))


def revision(options: Writing, key: Key, value: Any, token: bytes) -> Call[Any]:
    """What to encode for a put with the context ``token``: the value, and in a typed bucket also
    the stored fields that its class lacks."""
    scope = options.scope._replace(level=options.level, budget_ms=options.budget_ms)
    typed = scope.serializer
    if not may_lack_fields(typed) or token in (b"", NOTHING_SEEN):
        return value
    # If the read that returned this context was recent, its stored values may still be at hand.
    if (stored := typed.recent.get((scope.name(key), token))) is None:
        try:
            versions, _ = yield from versions_of(scope, key)
        except errors.ReadFailed as failure:  # nothing is written
            raise errors.Unavailable(*failure.args) from None
        stored = [it.value for it in calls.shown_versions(scope, versions, scope.clock.wall_ms())]
    return revised(value, unknown_in(typed, stored, resolver=scope.resolver))


def extend(
    scope: Scope, key: Key, ttl: Duration, consistency: Level | None, timeout: Duration | None
) -> Call[bool]:
    """Delay the expiry of a key's value. Returns whether the key has a value."""
    level = scope.level_of(consistency)
    budget_ms = scope.budget_of(timeout)
    ttl_ms = calls.milliseconds("ttl", ttl)
    name = scope.name(key)
    reply = yield from calls.write(
        scope,
        [name],
        m.Touch(id=0, version=0, budget_ms=budget_ms, level=level, ttl_ms=ttl_ms, name=name),
    )
    if type(reply) is not m.GetDone:
        raise error_of(reply)
    return calls.is_shown(scope, reply.records[0])


def refuse_change_in_place(value: object, before: bytes | None, serializer: Serializer) -> None:
    """Raise ``UsageError`` if a function that returned ``None`` has changed its argument, whose
    encoding was ``before``."""
    if before is not None and _has_changed(value, before, serializer):
        raise errors.UsageError(
            "the function of update() changed the value in place and returned None, so nothing was "
            "written. Return the new value, as in update(key, lambda items: [*items, item])"
        )


def encoded(value: object, serializer: Serializer) -> bytes | None:
    """The encoded value; ``None`` if the serializer fails."""
    try:
        return encode_value(value, serializer)
    except Exception as error:  # an application's serializer, or a default that is never stored
        raise_interrupt(error)  # raises it again if it came from a signal handler
        return None


def _has_changed(value: object, before: bytes, serializer: Serializer) -> bool:
    """Whether the value differs from its earlier encoding."""
    if encoded(value, serializer) == before:
        return False
    copy = decode_value(before, serializer)
    # An encrypting serializer never returns the same bytes twice: compare the values themselves.
    is_deterministic = encoded(copy, serializer) == before
    return is_deterministic or copy != value
