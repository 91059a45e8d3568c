"""Batch calls: many keys in one call, in messages of a bounded size, with a result for each key.

Every key fails or succeeds alone. An invalid key, an invalid value and unreachable owners each put
an error into ``BatchResult.errors``. The public methods then call ``complete``, which raises if
there is such an error.

A large batch is sent in parts, one after the other. Without a ``timeout``, each part has the
default timeout, so that a batch may have any size. A ``timeout`` applies to the whole batch, and
keys that were not sent in time fail without any effect. Later writes of this process wait until
the batch has written their keys (``runtime/calls/reservation.py``).

The size of a read is known only from its answer. So once a read has met large values, it goes on in
smaller parts, and repeats any request that a member has refused because it was still busy with the
first, large answers. A write with contexts has a similar problem. It has to store again all
siblings that its contexts do not cover, and only the coordinator, the member that carries out the
write, knows their size. If the coordinator refuses a group of keys as too large, they are written
singly, a few at a time.

The calls are generators for a driver. They yield a list of requests and receive the replies, or
yield the seconds of a pause. ``scope`` has the bucket's settings. A key's *name* includes the
prefix of its bucket, and its *record* is its encoded siblings. A *seal* is the checksum that makes
a record usable as a context, and a *token* is a context as it is sent.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from math import ceil
from typing import Any, Final

from dynamokv import errors, limits
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.arguments import pairs_of
from dynamokv.api.plumbing.calls import (
    Call,
    CallingProcess,
    Contexts,
    Items,
    Key,
    Level,
    PutContexts,
    Scope,
    Writing,
)
from dynamokv.api.plumbing.concurrent_calls import NEXT_ROUND_SECONDS, together
from dynamokv.api.plumbing.markers import unshared
from dynamokv.api.plumbing.replies import error_of, put_error, receipt_of
from dynamokv.api.plumbing.updates import revision
from dynamokv.api.receipts import REPLACE_NOTHING, BatchResult, Entry, Receipt
from dynamokv.api.serializers.values import (
    JOINED_MIN,
    decode_value,
    decode_values,
    encode_value,
    evictable_value,
)
from dynamokv.api.siblings.resolvers import keep_all
from dynamokv.api.typed.revisions import may_lack_fields
from dynamokv.records.context import SEAL_BYTES
from dynamokv.records.key_kinds import KeyKind
from dynamokv.records.record import lasting_value
from dynamokv.runtime.calls.reservation import Reservation, ReservedNames
from dynamokv.types import SLOPPY
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import ignoring, raise_interrupt
from dynamokv.wire import messages as m

type Decode = Callable[[Key, m.GetDone, int], Any]
"""Makes the result for a key from a reply, and the key's position in it."""

type ValueOf = Callable[[Scope, bytes, Any, bytes, Key], Any]
"""Makes the result for a key from its record, as ``calls.value_of`` does."""

PAUSE_SECONDS: Final = limits.QUEUE_SECONDS
"""The pause before refused requests are repeated, which lets the member's queue drain."""

STEP_BYTES: Final = 1 * limits.MiB
LOOKUP_BYTES: Final = 1024
"""A batch lets the event loop run each time that it has read ``STEP_BYTES`` from local memory. Each
key counts as ``LOOKUP_BYTES`` plus the size of its value, so one such step covers about a thousand
small keys."""


SPLIT_AT_ONCE: Final = 16
"""How many requests a write sends at once, after a group of its keys was refused as too large and
was split. Each of these requests may rewrite several MiB of siblings."""


def batch_get(
    session: CallingProcess,
    scope: Scope,
    keys: Iterable[Key],
    default: Any,
    consistency: Level | None,
    timeout: Duration | None,
    value_of: ValueOf = calls.value_of,
    known: Mapping[Key, bytes] | None = None,
) -> Call[BatchResult[Any]]:
    """Read the values of many keys. A key is read from local memory if a read lease guarantees that
    the copy there is current, and otherwise from the ring. ``known`` has records that the caller
    has read already. They have no siblings, and only need to be decoded."""

    def value(key: Key, reply: m.GetDone, at: int) -> Any:
        seal = reply.seals[at] if reply.seals else calls.NO_SEAL
        return value_of(scope, reply.records[at], default, seal, key)

    level = scope.level_of(consistency)
    scope.budget_of(timeout)  # refuses an invalid timeout, even if no request is needed
    result: BatchResult[Any] = BatchResult()
    names = names_of(scope, keys, result)
    # An unhashable default, such as a list, may be changed. So each missing key gets a copy.
    if type(default).__hash__ is None:
        value_of = partial(_with_own_default, value_of)
    small: dict[Key, bytes] = {}
    # From ``JOINED_MIN`` keys on, small values are set aside, and decoded together at the end.
    if len(names) >= JOINED_MIN and scope.kind is not KeyKind.COUNTER:
        value_of = partial(_setting_aside, small, value_of)
    unread = names
    if known:
        unread = {key: name for key, name in names.items() if key not in known}
        for key, record in known.items():
            try:
                result[key] = value_of(scope, record, default, calls.NO_SEAL, key)
            except Exception as error:  # a serializer of the application may raise anything
                raise_interrupt(error)
                result.errors[key] = error
    missed = yield from _collect_copies(session, scope, unread, default, result, level, value_of)
    if missed:
        # With this resolver, siblings raise a ``SiblingsError``, which has to carry their context.
        sealed = scope.resolver is keep_all
        yield from _read(
            session, scope, names, missed, level, timeout, value, result, sealed=sealed
        )
    if small:
        yield from _decode_together(scope, small, result)
    return result


def _setting_aside(
    small: dict[Key, bytes],
    value_of: ValueOf,
    scope: Scope,
    record: bytes,
    default: Any,
    seal: bytes,
    key: Key,
) -> Any:
    """``value_of``, except that a small value is only put into ``small``. ``_decode_together``
    later decodes many of those in one call, which is quicker."""
    if 0 < len(record) <= LOOKUP_BYTES and (stored := lasting_value(record)) is not None:
        small[key] = stored
        return None
    return value_of(scope, record, default, seal, key)


def _decode_together(scope: Scope, small: dict[Key, bytes], result: BatchResult[Any]) -> Call[None]:
    """Put these values into the result, a step at a time."""
    keys, stored = [*small], [*small.values()]
    step = STEP_BYTES // LOOKUP_BYTES
    for start in range(0, len(keys), step):
        if start:
            yield NEXT_ROUND_SECONDS
        some = keys[start : start + step]
        # Decode the step's values in one call. Only if that fails are they decoded one by one.
        with ignoring(errors.SerializationError):
            values = decode_values(stored[start : start + step], scope.serializer)
            result.update(zip(some, values, strict=True))
            continue
        for key in some:  # each key fails alone
            try:
                result[key] = decode_value(small[key], scope.serializer)
            except errors.SerializationError as error:
                del result[key]
                result.errors[key] = error


def _with_own_default(
    value_of: ValueOf, scope: Scope, record: bytes, default: Any, seal: bytes, key: Key
) -> Any:
    value = value_of(scope, record, default, seal, key)
    return unshared(default, scope.serializer) if value is default else value


def batch_read(
    session: CallingProcess,
    scope: Scope,
    keys: Iterable[Key],
    default: Any,
    consistency: Level | None,
    timeout: Duration | None,
) -> Call[BatchResult[Entry]]:
    """Read many keys, each with its siblings, context, time to live and receipt."""

    def entry(key: Key, reply: m.GetDone, at: int) -> Entry:
        own_default = unshared(default, scope.serializer)
        found, _expiry = calls.entry_in(scope, names[key], reply, at, own_default, started)
        return found

    level = scope.level_of(consistency)
    started = scope.clock.monotonic()
    result: BatchResult[Entry] = BatchResult()
    names = names_of(scope, keys, result)
    yield from _read(session, scope, names, [*names], level, timeout, entry, result, sealed=True)
    return result


def _read(
    session: CallingProcess,
    scope: Scope,
    names: dict[Key, bytes],
    keys: list[Key],
    level: int,
    timeout: Duration | None,
    decode: Decode,
    result: BatchResult[Any],
    *,
    sealed: bool,
) -> Call[None]:
    """Read ``keys`` from the ring into the result. ``sealed`` asks for their contexts too."""
    budget_ms = scope.budget_of(timeout)
    deadline = scope.clock.monotonic() + budget_ms / 1000
    is_long = len(keys) > limits.BATCH_ITEMS_MAX
    for wanted in _parts(keys):
        if is_long:
            # Let the event loop run. A member that can answer alone would otherwise never yield.
            yield NEXT_ROUND_SECONDS
        value_sizes = [0] * len(wanted)  # a read sends no values
        groups = session.group([names[key] for key in wanted], value_sizes)
        # Each group has the positions in ``wanted`` of keys with the same owners, and is read by
        # one request. The loop below puts unanswered keys back into ``groups``, until none is left.
        at_once = len(groups)
        # Set once an answer was cut at its size limit. Only then are refused requests repeated.
        is_large = False
        while groups and (left_ms := _left_ms(scope, deadline)):
            asked = groups[:at_once]
            groups = groups[at_once:]
            requests = [
                m.GetRequest(
                    id=0,
                    version=0,
                    budget_ms=left_ms,
                    level=level,
                    sealed=sealed,
                    names=[names[wanted[at]] for at in group],
                )
                for group in asked
            ]
            answered = [*zip(asked, (yield requests), strict=True)]
            refused = 0
            is_large = is_large or any(_is_cut(*it) for it in answered)
            for group, reply in answered:
                if is_large and _is_shed(reply):
                    groups.append(group)
                    refused += 1
                    continue
                if _must_split(group, reply):
                    groups += _regrouped(session, [names[key] for key in wanted], group, reply)
                    at_once = at_once if is_large else max(at_once, len(groups))
                    continue
                count = _collect([wanted[at] for at in group], reply, decode, result)
                if count < len(group):
                    # The answer was cut at its size limit: request the rest in groups of ``count``.
                    at_once = limits.BATCH_BYTES_MAX // limits.ANSWER_BYTES_MAX
                    groups += [group[at : at + count] for at in range(count, len(group), count)]
            if refused:
                yield PAUSE_SECONDS
            if timeout is None and refused < len(asked):
                deadline = scope.clock.monotonic() + budget_ms / 1000
    fail_unsent(names, result)
    put_in_order(names, result)


def _collect_copies(
    session: CallingProcess,
    scope: Scope,
    names: dict[Key, bytes],
    default: Any,
    result: BatchResult[Any],
    level: int,
    value_of: ValueOf,
) -> Call[list[Key]]:
    """Answer as many keys as possible from the *read table*, the records in local memory that read
    leases keep current. Their values go into ``result``. Returns the keys that the table lacks."""
    # The read table can always serve ``ONE`` and ``QUORUM``. Whether it can serve the regional and
    # sloppy levels depends on the ring.
    if level not in calls.LEASED_LEVELS and not (
        level in calls.RING_DEPENDENT_LEVELS and session.reads_locally_at(level)
    ):
        return list(names)
    missed = []
    step_bytes = 0
    for key, name in names.items():
        if (step_bytes := step_bytes + LOOKUP_BYTES) > STEP_BYTES:
            step_bytes = 0
            yield NEXT_ROUND_SECONDS
        if (copy := session.copy_of(name)) is None:
            missed.append(key)
            continue
        step_bytes += len(copy)
        try:
            result[key] = value_of(scope, copy[SEAL_BYTES:], default, copy[:SEAL_BYTES], key)
        except Exception as error:  # a resolver of the application may raise anything
            raise_interrupt(error)
            result.errors[key] = error
    return missed


def put_in_order(keys: Iterable[Key], result: BatchResult[Any]) -> None:
    """Give the result the caller's order, whichever keys were answered first."""
    for key in keys:
        if key in result:
            result[key] = result.pop(key)


def _collect(keys: list[Key], reply: m.Message, decode: Decode, result: BatchResult[Any]) -> int:
    """Put the keys that this reply covers into the result. A reply may cover only the first few of
    ``keys``, so return how many it covers."""
    if type(reply) is not m.GetDone:
        assert type(reply) is m.Failed
        result.errors |= {key: error_of(reply) for key in keys}
        return len(keys)
    if not reply.records:
        empty = errors.ReadFailed(reply.needed, 0, (), "the member's reply had no records")
        result.errors |= dict.fromkeys(keys, empty)
        return len(keys)
    count = len(reply.records)
    for at, key in enumerate(keys[:count]):
        try:
            result[key] = decode(key, reply, at)
        except Exception as error:  # a resolver of the application may raise anything
            raise_interrupt(error)
            result.errors[key] = error
    return count


def batch_put(
    session: CallingProcess,
    options: Writing,
    items: Items,
    timeout: Duration | None,
    contexts: PutContexts | None = None,
) -> Call[BatchResult[Receipt]]:
    """Write many keys. If a key is given twice, its last value is written."""
    result: BatchResult[Receipt] = BatchResult()
    given = pairs_of(items)
    names = names_of(options.scope, given, result)
    tokens = _contexts_of(names, contexts, result, delete=False)
    if contexts is not None and may_lack_fields(options.scope.serializer):
        given = yield from _revised(options, given, tokens, result)
    parts = _encoded(options.scope, tokens, given, result)
    return (yield from _batch_write(session, options, names, tokens, parts, timeout, result))


def batch_delete(
    session: CallingProcess,
    options: Writing,
    keys: Iterable[Key],
    timeout: Duration | None,
    contexts: Contexts | None = None,
) -> Call[BatchResult[Receipt]]:
    """Write many tombstones."""
    result: BatchResult[Receipt] = BatchResult()
    names = names_of(options.scope, keys, result)
    options = options._replace(delete=True, ttl_ms=0)
    tokens = _contexts_of(names, contexts, result, delete=True)
    parts = (dict.fromkeys(part, b"") for part in _parts(list(tokens)))
    return (yield from _batch_write(session, options, names, tokens, parts, timeout, result))


def _contexts_of(
    keys: Iterable[Key], given: PutContexts | None, result: BatchResult[Receipt], *, delete: bool
) -> dict[Key, bytes]:
    """The context of each key that may be written, ``b""`` for none. The other keys go into the
    result's errors."""
    if given is None:
        return dict.fromkeys(keys, b"")
    if isinstance(given, bytes) and given == REPLACE_NOTHING:
        return dict.fromkeys(keys, calls.checked_context(given, delete=delete))
    if not isinstance(given, Mapping):
        raise errors.UsageError(
            f"contexts must be a mapping from keys to their contexts, not {type(given).__name__}"
        )
    by_key: Mapping[Any, bytes | None] = given
    contexts = {}
    for key in keys:
        if key not in by_key:
            # Its read may have failed. A plain write would replace values that nobody has seen.
            result.errors[key] = errors.InvalidContext(
                "the key is not in contexts, and was not written: pass its read(key).context, or "
                "None to replace all its values"
            )
            continue
        context = by_key[key]
        try:
            contexts[key] = (
                b"" if context is None else calls.checked_context(context, delete=delete)
            )
        except errors.InvalidContext as error:
            result.errors[key] = error
    return contexts


def _revised(
    options: Writing, given: dict[Key, Any], tokens: dict[Key, bytes], result: BatchResult[Receipt]
) -> Call[dict[Key, Any]]:
    """Return the values to write, each completed with the stored fields that its class does not
    declare, so that the write does not erase those fields. A key that cannot be read moves from
    ``tokens`` to the result's errors."""
    values = {}

    def revise(key: Key) -> Call[None]:
        try:
            values[key] = yield from revision(options, key, given[key], tokens[key])
        except errors.DynamoKVError as error:
            result.errors[key] = error
            del tokens[key]

    keys = [*tokens]
    for start in range(0, len(keys), limits.CALLS_AT_ONCE):
        yield from together([*map(revise, keys[start : start + limits.CALLS_AT_ONCE])])
    return values


def _encoded(
    scope: Scope, names: Iterable[Key], given: dict[Key, Any], result: BatchResult[Receipt]
) -> Iterator[dict[Key, bytes]]:
    """Yield the encoded values in parts. Each value is encoded only when its part is sent, so that
    a large batch is not in memory twice."""
    part: dict[Key, bytes] = {}
    size = 0
    for key in names:
        try:
            # In a rolling upgrade, a value may be stored without a detail such as its time zone.
            value = encode_value(
                given[key], scope.serializer, is_upgrading=scope.catalogs.is_upgrading
            )
            part[key] = evictable_value(value) if scope.evict else value
        except errors.UsageError as error:
            result.errors[key] = error
            continue
        size += len(value)
        if len(part) >= limits.BATCH_ITEMS_MAX or size >= limits.BATCH_BYTES_MAX:
            yield part
            part = {}
            size = 0
    yield part


def _batch_write(
    session: CallingProcess,
    options: Writing,
    names: dict[Key, bytes],
    contexts: dict[Key, bytes],
    parts: Iterable[dict[Key, bytes]],
    timeout: Duration | None,
    result: BatchResult[Receipt],
) -> Call[BatchResult[Receipt]]:
    """Write the keys of ``contexts``. They are reserved meanwhile, so that no later write of this
    process overtakes the batch."""
    reservation = Reservation(map(names.__getitem__, contexts))
    try:
        yield from _send_parts(
            session, options, names, contexts, parts, timeout, result, reservation
        )
    finally:
        reservation.end()
    fail_unsent(names, result)
    return result


def _send_parts(
    session: CallingProcess,
    options: Writing,
    names: dict[Key, bytes],
    contexts: dict[Key, bytes],
    parts: Iterable[dict[Key, bytes]],
    timeout: Duration | None,
    result: BatchResult[Receipt],
    reservation: Reservation,
) -> Call[None]:
    """Send the parts one after the other. Within a part, the keys with the same owners form a
    *group*, which is sent as one request. A group is a list of positions in the part."""
    scope = options.scope
    started = scope.clock.monotonic()
    budget_ms = options.budget_ms
    deadline = started + budget_ms / 1000
    for values in parts:
        if timeout is None:
            deadline = scope.clock.monotonic() + budget_ms / 1000
        if not _left_ms(scope, deadline):
            break
        keys = list(values)
        sizes = [len(value) + len(contexts[key]) for key, value in values.items()]
        written = [names[key] for key in keys]
        groups = session.group(written, sizes, options.level)
        if options.delete and options.level in SLOPPY:
            groups = _split_by_context(groups, [bool(contexts[key]) for key in keys])
        replies: list[tuple[list[int], m.Message]] = []
        # Set once a group was refused for its size, and is written key by key.
        is_split = False
        while groups and (left_ms := _left_ms(scope, deadline)):
            at_once = SPLIT_AT_ONCE if is_split else len(groups)
            was_split = is_split
            asked = groups[:at_once]
            groups = groups[at_once:]
            options = options._replace(budget_ms=left_ms)
            requests = [
                _request(options, [keys[at] for at in group], names, values, contexts, reservation)
                for group in asked
            ]
            # Send the requests, and then tell the caches of ``max_stale`` that these keys changed.
            answers = yield from calls.write(scope, written, requests)
            for group, reply in zip(asked, answers, strict=True):
                if _must_split(group, reply):
                    groups += _regrouped(session, written, group, reply, options.level)
                    is_split |= reply.code == m.FailedCode.NO_COPY
                elif was_split and _is_shed(reply):
                    groups.append(group)
                else:
                    replies.append((group, reply))
            if was_split and any(map(_is_shed, answers)):
                yield PAUSE_SECONDS
            if groups and timeout is None and m.PutDone in map(type, answers):
                deadline = scope.clock.monotonic() + budget_ms / 1000
        duration = scope.clock.monotonic() - started
        for group, reply in replies:
            for position, at in enumerate(group):
                if type(reply) is not m.PutDone:
                    assert type(reply) is m.Failed
                    result.errors[keys[at]] = error_of(reply)
                elif reply.errors and reply.errors[position]:
                    result.errors[keys[at]] = put_error(reply.errors[position], written[at])
                else:
                    result[keys[at]] = receipt_of(reply, position, duration)


def _request(
    options: Writing,
    keys: list[Key],
    names: dict[Key, bytes],
    values: dict[Key, bytes],
    contexts: dict[Key, bytes],
    reservation: Reservation,
) -> m.PutRequest:
    """The write of one group. If no key has a context, the request gets an empty list of contexts,
    because only such a request can take the fast path of a put."""
    tokens = [contexts[key] for key in keys]
    if options.delete:
        options = calls.deleting(options, has_context=all(tokens))
    written = ReservedNames(map(names.__getitem__, keys), reservation)
    return options.request(written, [values[key] for key in keys], tokens if any(tokens) else [])


def _is_cut(group: list[int], reply: m.Message) -> bool:
    """Whether an answer has reached its size limit before the last key."""
    return type(reply) is m.GetDone and len(reply.records) < len(group)


def _is_shed(reply: m.Message) -> bool:
    """Whether a request was refused because a member is busy, and not because it is full."""
    return type(reply) is m.Failed and reply.code == m.FailedCode.OVERLOADED and not reply.no_room


def _split_by_context(groups: list[list[int]], has_context: list[bool]) -> list[list[int]]:
    """Split each group into its deletes with a context and its deletes without one. A delete
    without a context needs more owners."""
    kinds = (True, False)
    parts = [[at for at in group if has_context[at] is kind] for group in groups for kind in kinds]
    return [part for part in parts if part]


def _must_split(group: list[int], reply: m.Message) -> bool:
    """Whether nothing was done, and smaller requests may succeed. ``REGROUP`` says that the keys no
    longer share their owners. ``NO_COPY`` has two possible causes. Either no owner answers, and the
    members that stand in for the owners know too little about one of the keys. Or the siblings that
    the keys keep are too large for one write."""
    return type(reply) is m.Failed and (
        reply.code == m.FailedCode.REGROUP
        or (reply.code == m.FailedCode.NO_COPY and len(group) > 1)
    )


def _regrouped(
    session: CallingProcess,
    names: list[bytes],
    group: list[int],
    why: m.Failed,
    put_level: int | None = None,
) -> list[list[int]]:
    """Split a refused group. After ``NO_COPY``, each key becomes a group of its own. Otherwise the
    keys are grouped again by their present owners."""
    if why.code == m.FailedCode.NO_COPY:
        return [[at] for at in group]
    parts = session.group([names[at] for at in group], [0] * len(group), put_level)
    return [[group[at] for at in part] for part in parts]


def _parts(keys: list[Key]) -> Iterator[list[Key]]:
    """The keys in parts of the size that is requested at once. No keys give one empty part."""
    size = limits.BATCH_ITEMS_MAX
    return (keys[start : start + size] for start in range(0, len(keys) or 1, size))


def _left_ms(scope: Scope, deadline: float) -> int:
    """Milliseconds until the deadline of a batch; 0 when it has passed."""
    return max(0, ceil((deadline - scope.clock.monotonic()) * 1000))


def fail_unsent(names: Iterable[Key], result: BatchResult[Any]) -> None:
    """Give a timeout error to each key that has neither a result nor an error. Such a key was not
    sent before the batch's deadline."""
    for key in names:
        if key not in result and key not in result.errors:
            result.errors[key] = errors.Overloaded(
                "the batch timed out before this key was sent: pass a longer timeout"
            )


def names_of(scope: Scope, keys: Iterable[Key], result: BatchResult[Any]) -> dict[Key, bytes]:
    """The storage names of the valid keys. The others go into the result's errors."""
    if isinstance(keys, (str, bytes)) or not isinstance(keys, Iterable):
        raise errors.UsageError(f"a batch takes a list of keys, not one {type(keys).__name__}")
    names: dict[Key, bytes] = {}
    taken: set[bytes] = set()
    for key in keys:
        try:
            name = scope.name(key)
        except errors.InvalidKey as error:
            try:
                result.errors[key] = error
            except TypeError as unhashable:
                raise_interrupt(unhashable)
                raise error from None  # not hashable, so it cannot be a key of ``errors`` either
            continue
        if key not in names and name in taken:
            result.errors[key] = errors.InvalidKey(
                "the key is in this batch twice, as str and as bytes"
            )
            continue
        taken.add(name)
        names[key] = name
    return names
