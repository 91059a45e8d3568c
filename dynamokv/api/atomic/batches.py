"""Batches of atomic keys: many keys in one call, with a result for each key.

The ring decides each atomic key by itself, so a batch is no transaction. Every key fails or
succeeds alone, and a large batch is sent in parts. Without a ``timeout``, each part has the default
timeout. With one, keys whose part was not sent by then fail without any effect.

A part of writes is as large as one of an ordinary batch, so that no later write of these keys
overtakes it. But a process sends only ``CALLS_AT_ONCE`` requests at a time, and queues the rest. So
a write gets the default timeout once more for each such number of writes ahead of it. In a bucket
with indexes, each write is a transaction, whose default timeout begins when it leaves the queue.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from math import inf
from typing import Any, Final, TypeVar

from dynamokv import errors, limits
from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.atomic.pacing import paced
from dynamokv.api.batches import batches
from dynamokv.api.listings.listing import Pages, pages_to_clear
from dynamokv.api.plumbing.arguments import pairs_of
from dynamokv.api.plumbing.atomic_request import TO_PREFIX_BYTES
from dynamokv.api.plumbing.calls import Call, Items, Key, Scope, milliseconds
from dynamokv.api.plumbing.concurrent_calls import NEXT_ROUND_SECONDS, together
from dynamokv.api.plumbing.key_errors import raise_for_page
from dynamokv.api.plumbing.markers import unshared
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.receipts import BatchResult
from dynamokv.util.durations import Duration
from dynamokv.wire.messages.atomic import Action, decode_outcome

T = TypeVar("T")

_GONE: Final = object()


def batch_get(
    session: Access,
    scope: Scope,
    keys: Iterable[Key],
    default: Any,
    timeout: Duration | None,
    decode: Callable[[Scope, bytes], Any] = atomic_calls.decode,
    expiries: dict[Key, int] | None = None,
) -> Call[BatchResult[Any]]:
    """Read many keys: from the read table, and the others from the ring. ``expiries`` gets the
    wall-clock time at which each value expires, or 0."""
    expiries = {} if expiries is None else expiries
    scope.budget_of(timeout)  # Raises for an invalid timeout, even if no request is needed.
    result: BatchResult[Any] = BatchResult()
    names = batches.names_of(scope, keys, result)
    missed = []
    step_bytes = 0
    for key, name in names.items():
        # Pause now and then, so that a large batch does not hold up the event loop.
        if (step_bytes := step_bytes + batches.LOOKUP_BYTES) > batches.STEP_BYTES:
            step_bytes = 0
            yield NEXT_ROUND_SECONDS
        if (copy := session.copy_of(name)) is None:
            missed.append(key)
            continue
        # As in ``content_here``: the content is empty for no value, and the ring decides an expiry.
        _, _, _, content, expires_ms = decode_outcome(0, copy)
        if expires_ms and expires_ms <= scope.clock.wall_ms():
            missed.append(key)
            continue
        expiries[key] = expires_ms
        step_bytes += len(content)
        try:
            result[key] = decode(scope, content) if content else unshared(default, scope.serializer)
        except errors.DynamoKVError as error:
            result.errors[key] = error
    if missed:
        yield from _read(scope, deque(missed), default, timeout, decode, result, expiries)
        batches.fail_unsent(missed, result)
        batches.put_in_order(names, result)
    return result


def _read(
    scope: Scope,
    keys: deque[Key],
    default: Any,
    timeout: Duration | None,
    decode: Callable[[Scope, bytes], Any],
    result: BatchResult[Any],
    expiries: dict[Key, int],
) -> Call[None]:
    """Read keys from the ring into the result. The sizes of a part's values size the next part."""
    now = scope.clock.monotonic
    budget = scope.budget_of(timeout) / 1000
    deadline = now() + budget
    at_once = limits.CALLS_AT_ONCE
    sizes = list[int]()

    def get(key: Key, seconds: float) -> Call[Any]:
        done = yield from atomic_calls.ask(
            scope, key, None if timeout is None else seconds, Action.READ
        )
        sizes.append(len(done.content))
        expiries[key] = done.expires_ms
        return decode(scope, done.content) if done.applied else unshared(default, scope.serializer)

    while keys and (left := deadline - now()) > 0:
        part = [keys.popleft() for _ in range(min(at_once, len(keys)))]
        yield from together([_run_into(key, get(key, left), result) for key in part])
        if keys:
            yield NEXT_ROUND_SECONDS  # a lone member answers without any wait
        if sizes:
            fitting = limits.CALLS_AT_ONCE_BYTES * len(sizes) // max(1, sum(sizes))
            at_once = min(limits.CALLS_AT_ONCE, max(1, fitting))
            sizes.clear()
        # With large values, the part itself may have overloaded the member. So ask again.
        refused = []
        if at_once < limits.CALLS_AT_ONCE:
            refused = [key for key in part if type(result.errors.get(key)) is errors.Overloaded]
        for key in refused:
            del result.errors[key]
            keys.append(key)
        if refused:
            yield batches.PAUSE_SECONDS
        if timeout is None and len(refused) < len(part):
            deadline = now() + budget


def batch_put(
    scope: Scope, items: Items, ttl: Duration | None, timeout: Duration | None
) -> Call[BatchResult[int]]:
    """Write many keys; their new versions. If a key is given twice, its last value is written."""
    ttl_ms = scope.ttl_ms if ttl is None else milliseconds("ttl", ttl)
    values = pairs_of(items)

    def put(key: Key, content: bytes, seconds: float | None) -> Call[int]:
        done = yield from atomic_calls.ask(
            scope, key, seconds, Action.WRITE, content, ttl_ms=ttl_ms
        )
        return done.version

    return _batch(scope, values, put, timeout, lambda key: atomic_calls.encode(scope, values[key]))


def batch_delete(
    scope: Scope, keys: Iterable[Key], timeout: Duration | None
) -> Call[BatchResult[bool]]:
    """Delete many keys; for each, whether it had a value."""

    def delete(key: Key, _: bytes, seconds: float | None) -> Call[bool]:
        return atomic_calls.delete(scope, key, timeout=seconds)

    return _batch(scope, keys, delete, timeout)


def page_of_items(scope: Scope, pages: Pages, session: Access) -> Call[list[tuple[Key, Any]]]:
    """The next page of keys, with their values."""
    keys = yield from pages.keys(session)
    found = yield from batch_get(session, scope, keys, _GONE, None, expiries=pages.expiries)
    raise_for_page(scope.prefix, keys, found.errors)
    return [(key, value) for key in keys if (value := found[key]) is not _GONE]


def clear(session: Access, scope: Scope, prefix: Key = "") -> Call[int]:
    """Delete the keys with this prefix, page by page. Returns how many had a value."""
    count = 0
    for pages in (yield from pages_to_clear(session, scope, prefix)):
        while not pages.over:
            count += yield from delete_all(scope.of_any_kind(), (yield from pages.keys(session)))
    return count


def delete_all(scope: Scope, keys: Iterable[Key]) -> Call[int]:
    """Delete these keys, or raise. Returns how many had a value."""
    deleted = yield from batch_delete(scope, keys, None)
    deleted.raise_for_errors()
    return sum(deleted.values())


def _batch(
    scope: Scope,
    keys: Iterable[Key],
    call_of: Callable[[Key, bytes, float | None], Call[T]],
    timeout: Duration | None,
    content_of: Callable[[Key], bytes] = lambda _: b"",
) -> Call[BatchResult[T]]:
    """Run ``call_of(key, content, timeout)`` for each key."""
    budget = scope.budget_of(timeout) / 1000
    deadline = inf if timeout is None else scope.clock.monotonic() + budget

    def repeat(key: Key, content: bytes) -> Call[T]:
        return call_of(key, content, min(budget, max(deadline - scope.clock.monotonic(), 0.001)))

    result: BatchResult[T] = BatchResult()
    names = batches.names_of(scope, keys, result)
    # ``intercept`` is set within a transaction.
    most = limits.TRANSACTIONS_AT_ONCE if scope.intercept else limits.BATCH_ITEMS_MAX
    # Cut the scope's prefix after the bucket's name. Its first byte says where that ends.
    prefix = scope.prefix[: scope.prefix[0] - TO_PREFIX_BYTES] if scope.prefix else b""
    for part in _parts(names, content_of, result, most):
        left = None if timeout is None else deadline - scope.clock.monotonic()
        if left is not None and left <= 0:
            break
        calls = []
        # Indexes are declared in the bucket object, or known from the catalog of the bucket.
        is_indexed = bool(scope.indexes) or prefix in scope.catalogs
        for at, (key, content) in enumerate(part.items()):
            seconds = left or budget * (1 + at // limits.CALLS_AT_ONCE)
            calls.append(
                _run_into(key, call_of(key, content, left if is_indexed else seconds), result)
            )
        yield from together(calls)
        # Concurrent transactions share a rate limit, so refused ones are repeated one at a time.
        # The catalog is looked up again, because this part may have found it.
        has_transactions = scope.intercept or is_indexed or prefix in scope.catalogs
        for key, content in part.items() if has_transactions else ():
            is_refused = type(result.errors.get(key)) is errors.RateLimited
            if is_refused and scope.clock.monotonic() < deadline:
                del result.errors[key]
                call = paced(scope, partial(repeat, key, content), deadline)
                yield from _run_into(key, call, result)
    batches.fail_unsent(names, result)
    batches.put_in_order(names, result)
    return result


def _parts(
    keys: Iterable[Key], content_of: Callable[[Key], bytes], result: BatchResult[Any], most: int
) -> Iterator[dict[Key, bytes]]:
    """The keys with what is written to them, in parts. More bytes than a process sends at once
    would only wait, and time out."""
    part: dict[Key, bytes] = {}
    size = 0
    for key in keys:
        try:
            part[key] = content = content_of(key)
        except errors.UsageError as error:
            result.errors[key] = error
            continue
        size += len(content)
        if len(part) == most or size >= limits.CALLS_AT_ONCE_BYTES:
            yield part
            part = {}
            size = 0
    yield part


def _run_into(key: Key, call: Call[T], result: BatchResult[T]) -> Call[None]:
    """Run the call of one key, and put its outcome into the result."""
    try:
        result[key] = yield from call
    except errors.DynamoKVError as error:
        result.errors[key] = error
