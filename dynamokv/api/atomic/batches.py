"""Batches of atomic keys: many keys in one call, with a result for each key.

The ring decides each atomic key by itself, so a batch is no transaction. Every key fails or
succeeds alone, and a large batch is sent in parts. Without a ``timeout``, each part has its own
timeout. If a ``timeout`` is given, it applies to the whole batch, and keys that were not sent in
time fail without any effect.

A part is one request (``plumbing/atomic_batch.py``). While the first part is under way, a later
write of this thread could overtake the other parts. So the batch reserves their keys, which makes
such a write wait (``plumbing/pending_writes.py``). In a bucket with indexes, each write is a
transaction that waits in a queue for its key. Its default timeout begins only when it leaves that
queue.

The calls are generators for a driver. They yield a request and receive its reply, or yield the
seconds of a pause. ``scope`` has the bucket's settings. A key's *name* includes the prefix of its
bucket, and its *content* is the encoded value, or empty if there is none. A write's ``Options`` are
its content, the version that it expects, and its ``ttl_ms``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from math import inf
from operator import attrgetter
from typing import Any, Final

from dynamokv import errors, limits
from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.atomic.pacing import paced
from dynamokv.api.batches import batches
from dynamokv.api.listings.listing import Pages, pages_to_clear
from dynamokv.api.plumbing.arguments import pairs_of
from dynamokv.api.plumbing.atomic_batch import (
    PLAIN,
    Answer,
    Options,
    all_done,
    ask_all,
    has_indexes,
)
from dynamokv.api.plumbing.atomic_request import ask
from dynamokv.api.plumbing.calls import Call, Items, Key, Scope, milliseconds
from dynamokv.api.plumbing.concurrent_calls import NEXT_ROUND_SECONDS
from dynamokv.api.plumbing.key_errors import raise_for_page
from dynamokv.api.plumbing.markers import unshared
from dynamokv.api.plumbing.pending_writes import PendingWrite
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.receipts import BatchResult
from dynamokv.util.durations import Duration
from dynamokv.wire.messages.atomic import ANY_VERSION, Action, AtomicDone, decode_outcome

_GONE: Final = object()


def batch_get(
    session: Access,
    scope: Scope,
    keys: Iterable[Key],
    default: Any,
    timeout: Duration | None,
    decode: Callable[[Scope, bytes], Any] = atomic_calls.decode,
    expiries: dict[Key, int] | None = None,
    known: Mapping[Key, bytes] | None = None,
) -> Call[BatchResult[Any]]:
    """Read many keys. A key is read from local memory if a read lease guarantees that the copy
    there is current, and otherwise from the ring.

    The call fills ``expiries`` with the wall-clock time at which each value expires, or 0 for
    never. ``known`` has encoded read results that the caller has already received for some of the
    keys, so that these keys need no request.
    """
    expiries = {} if expiries is None else expiries
    deadline = _deadline(scope, timeout)
    result: BatchResult[Any] = BatchResult()
    names = batches.names_of(scope, keys, result)
    found = _Found(scope, default, decode, result, expiries)
    missed: dict[Key, bytes] = {}
    for key, name in names.items():
        copy = (known and known.get(key)) or session.copy_of(name)
        done = None if copy is None else decode_outcome(0, copy)
        # If the copy seems to have expired, ask the ring, because only the ring decides that.
        if done is None or 0 < done.expires_ms <= scope.clock.wall_ms():
            missed[key] = name
            done = None
        if found.add(key, done):
            yield NEXT_ROUND_SECONDS
    unread = iter(missed)
    while (
        part := [*islice(unread, limits.BATCH_ITEMS_MAX)]
    ) and scope.clock.monotonic() < deadline:
        reads = dict.fromkeys(map(missed.__getitem__, part), PLAIN)
        # ``ask_all`` is given ``ask``, the call for a single key, to avoid a circular import.
        answers = yield from ask_all(
            ask, scope, reads, Action.READ, _seconds_until(scope, deadline)
        )
        answers.reverse()  # Each is dropped once it is decoded, so no value is in memory twice.
        for key in part:
            if found.add(key, answers.pop()):
                yield NEXT_ROUND_SECONDS
    found.decode()
    batches.fail_unsent(missed, result)
    if [*result] != [*names]:
        batches.put_in_order(names, result)
    return result


class _Found:
    """Decodes what a batch has read into its result. It works in steps of ``STEP_BYTES``, because
    decoding a large batch at once would block the event loop."""

    def __init__(
        self,
        scope: Scope,
        default: Any,
        decode: Callable[[Scope, bytes], Any],
        result: BatchResult[Any],
        expiries: dict[Key, int],
    ) -> None:
        self._scope = scope
        self._default = default
        self._decode = decode
        self._result = result
        self._expiries = expiries
        self._contents: dict[Key, bytes] = {}
        self._step_bytes = 0

    def add(self, key: Key, answer: Answer | None) -> bool:
        """Take the answer for a key, if there is one. Returns whether a step has ended, after which
        the caller lets the event loop run."""
        self._step_bytes += batches.LOOKUP_BYTES  # the fixed cost of a key, expressed in bytes
        if isinstance(answer, AtomicDone):
            _, _, _, content, self._expiries[key] = answer
            self._step_bytes += len(content)
            if content:
                self._contents[key] = content
            else:
                # Each missing key gets its own copy of a mutable default, such as a list.
                self._result[key] = unshared(self._default, self._scope.serializer)
        elif answer is not None:
            self._result.errors[key] = answer
        if is_full := self._step_bytes > batches.STEP_BYTES:
            self.decode()
        return is_full

    def decode(self) -> None:
        """Decode the contents that were added since the last step."""
        contents = self._contents
        self._contents = {}
        self._step_bytes = 0
        if self._decode is atomic_calls.decode:
            with suppress(errors.DynamoKVError):  # The loop below finds out which keys fail.
                values = atomic_calls.decode_all(self._scope, [*contents.values()])
                self._result.update(zip(contents, values, strict=True))
                return
        for key, content in contents.items():
            try:
                self._result[key] = self._decode(self._scope, content)
            except errors.DynamoKVError as error:
                self._result.errors[key] = error


def batch_put(
    scope: Scope, items: Items, ttl: Duration | None, timeout: Duration | None
) -> Call[BatchResult[int]]:
    """Write many keys, and return their new versions. If a key is given twice, its last value is
    written."""
    ttl_ms = scope.ttl_ms if ttl is None else milliseconds("ttl", ttl)
    values = pairs_of(items)

    def options_of(key: Key) -> Options:
        return atomic_calls.encode(scope, values[key]), ANY_VERSION, ttl_ms

    return _write(scope, values, options_of, attrgetter("version"), timeout)


def batch_delete(
    scope: Scope, keys: Iterable[Key], timeout: Duration | None
) -> Call[BatchResult[bool]]:
    """Delete many keys, and return for each whether it had a value."""
    # ``PLAIN`` has no content and expects no version, so writing it is an unconditional delete.
    return _write(scope, keys, lambda _: PLAIN, attrgetter("applied"), timeout)


def page_of_items(scope: Scope, pages: Pages, session: Access) -> Call[list[tuple[Key, Any]]]:
    """The next page of keys, with their values."""
    keys = yield from pages.keys(session)
    found = yield from batch_get(
        session, scope, keys, default=_GONE, timeout=None, expiries=pages.expiries
    )
    raise_for_page(scope.prefix, keys, found.errors)
    return [(key, value) for key in keys if (value := found[key]) is not _GONE]


def clear(session: Access, scope: Scope, prefix: Key = "") -> Call[int]:
    """Delete the keys with this prefix. Returns how many had a value."""
    count = 0
    for pages in (yield from pages_to_clear(session, scope, prefix)):
        while not pages.over:
            # Collect several pages into one batch. A page may have few keys, and even a small batch
            # costs a round of Paxos on each member that coordinates some of its keys.
            keys: list[Key] = []
            while not pages.over and len(keys) < limits.BATCH_ITEMS_MAX // 2:
                keys += yield from pages.keys(session)
            for_keys_as_stored = scope.of_any_kind()
            count += yield from delete_all(for_keys_as_stored, keys)
    return count


def delete_all(scope: Scope, keys: Iterable[Key]) -> Call[int]:
    """Delete these keys, or raise. Returns how many had a value."""
    deleted = yield from batch_delete(scope, keys, timeout=None)
    deleted.raise_for_errors()
    return sum(deleted.values())


def _write(
    scope: Scope,
    keys: Iterable[Key],
    options_of: Callable[[Key], Options],
    result_of: Callable[[AtomicDone], Any],
    timeout: Duration | None,
) -> Call[BatchResult[Any]]:
    """Write the keys, part by part. ``options_of`` says what to write for a key, and ``result_of``
    picks the key's result from the ring's answer."""
    deadline = _deadline(scope, timeout)
    result: BatchResult[Any] = BatchResult()
    names = batches.names_of(scope, keys, result)
    # ``intercept`` is set within a transaction. There, a part is large enough for all keys that a
    # transaction may use, so that no later write overtakes some of them.
    most = limits.TRANSACTION_KEYS_MAX if scope.intercept else limits.BATCH_ITEMS_MAX
    latest_writes = scope.pending.latest  # by key, the last write that is under way
    reserved: dict[bytes, PendingWrite] = {}
    try:
        for part in _parts(names, options_of, result, most):
            if scope.clock.monotonic() >= deadline:
                break
            writes = dict(zip(map(names.__getitem__, part), part.values(), strict=True))
            reserved_for_part = {name: reserved[name] for name in writes} if reserved else None
            # Before the first of several parts is sent, reserve the keys of all later parts.
            if not reserved and len(part) < len(names) and scope.intercept is None:
                reserved = scope.pending.reserve(it for it in names.values() if it not in writes)
            seconds = _seconds_until(scope, deadline)
            answers = yield from ask_all(
                ask, scope, writes, Action.WRITE, seconds, reserved=reserved_for_part
            )
            for key, answer in zip(part, answers, strict=True):
                if type(answer) is errors.RateLimited:
                    answer = yield from _after_rate_limit(
                        scope, names[key], part[key], answer, deadline
                    )
                if isinstance(answer, AtomicDone):
                    result[key] = result_of(answer)
                else:
                    result.errors[key] = answer
    finally:
        # Free the keys that are still reserved, such as those of parts that were never sent.
        for name, reservation in reserved.items():
            if not reservation.is_over:
                reservation.end(latest_writes, name)
    batches.fail_unsent(names, result)
    return result


def _after_rate_limit(
    scope: Scope, name: bytes, options: Options, refusal: Answer, deadline: float
) -> Call[Answer]:
    """Repeat a write that a rate limit has refused, if the write is a transaction or part of one.
    For any other write, return the refusal.

    Concurrent transactions compete for the requests that the limit allows, and might all be refused
    again. So the batch repeats them one at a time.
    """

    def write() -> Call[AtomicDone]:
        seconds = _seconds_until(scope, deadline)
        return all_done((yield from ask_all(ask, scope, {name: options}, Action.WRITE, seconds)))[0]

    if scope.clock.monotonic() >= deadline or not (scope.intercept or has_indexes(scope, [name])):
        return refusal
    try:
        return (yield from paced(scope, write, deadline))
    except errors.DynamoKVError as error:
        return error


def _parts(
    keys: Iterable[Key], options_of: Callable[[Key], Options], result: BatchResult[Any], most: int
) -> Iterator[dict[Key, Options]]:
    """Split the keys, with their encoded values, into parts. A part ends at ``most`` keys, or at
    the number of bytes that a process sends at once. The rest of a larger part would only wait in
    this process, and might time out there."""
    part: dict[Key, Options] = {}
    size = 0
    for key in keys:
        try:
            part[key] = options = options_of(key)
        except errors.UsageError as error:
            result.errors[key] = error
            continue
        content, _, _ = options
        size += len(content)
        if len(part) == most or size >= limits.CALLS_AT_ONCE_BYTES:
            yield part
            part = {}
            size = 0
    if part:
        yield part


def _deadline(scope: Scope, timeout: Duration | None) -> float:
    return inf if timeout is None else scope.clock.monotonic() + scope.budget_of(timeout) / 1000


def _seconds_until(scope: Scope, deadline: float) -> float | None:
    return None if deadline == inf else max(deadline - scope.clock.monotonic(), 0.001)
