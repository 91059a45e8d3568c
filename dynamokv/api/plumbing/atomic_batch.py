"""One request for many atomic keys: ``ask_all`` is the batch version of ``atomic_request.ask``.

The calls travel as one ``AtomicBatch``, which the runtime splits by owners and retries
(``runtime/calls/atomic_batches.py``). If the call for one key fails in the batch, ``ask`` continues
it alone, with the same idempotency token. ``ask`` then waits for a transaction that has locked the
key, loads the bucket's indexes, or raises. A write to a bucket with indexes is a transaction, which
no ``AtomicBatch`` can carry, so each such write goes through ``ask`` from its start. Within a
transaction, the batch goes to ``scope.intercept`` and not to the ring.

The functions here are generators for a driver (``drivers.py``): they yield a request, and receive
its reply. ``scope`` has the settings of the bucket, and a *name* is a key with its bucket's prefix.
Each write has a ``PendingWrite``, its *link* to the earlier write of the same key that is still
under way. The links keep the writes of a key in order, and each must be ended after its write.
``ask`` takes a call over by its argument ``resumed``: the call's failure in the batch, if it has
one, and its link.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import repeat
from typing import Any

from dynamokv import errors, limits
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.api.plumbing.pending_writes import PendingWrite
from dynamokv.records.keys import atomic_name, split_name
from dynamokv.util import gil
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import (
    ANY_VERSION,
    CHANGES,
    HARMLESS,
    NO_TOKEN,
    UNIQUE_BYTES,
    Action,
)

type Answer = m.AtomicDone | errors.DynamoKVError

type Options = tuple[bytes, int, int]
"""The content, the expected version and the ``ttl_ms`` of a call."""

PLAIN: Options = b"", ANY_VERSION, 0
"""The options of a read, or of a delete without a condition."""


def ask_all(
    ask: Callable[..., Call[m.AtomicDone]],
    scope: Scope,
    calls: dict[bytes, Options],
    action: Action,
    seconds: float | None,
    *,
    waits: bool = True,
    reserved: dict[bytes, PendingWrite] | None = None,
) -> Call[list[Answer]]:
    """Make one call for each storage name. Returns their outcomes or errors, in the same order.

    Args:
        ask: ``atomic_request.ask``, which is passed in because its module uses this one.
        seconds: the timeout. With None, the batch gets one default timeout for every
            ``CALLS_AT_ONCE`` keys, so that it has as much time as single calls would.
        waits: if a transaction has locked a key, wait for it instead of failing.
        reserved: the ``PendingWrite`` of each key, if the caller has made them already.
    """

    def alone(name: bytes, seconds: float | None, **options: Any) -> Call[Answer]:
        key = name[len(scope.prefix) :]
        return answer_of(ask(scope, key, seconds, action, *calls[name], waits=waits, **options))

    names = [*calls]
    if scope.intercept is not None and names:
        batch = _batch_of(calls, action, [NO_TOKEN] * len(names), scope.budget_of(seconds))
        answers: list[Answer] = yield from scope.intercept(batch)
        return answers
    writes = action in CHANGES
    are_transactions = writes and has_indexes(scope, names)
    timeout = seconds
    if seconds is None and not are_transactions:
        timeout = scope.budget_ms / 1000 * (1 + (len(names) - 1) // limits.CALLS_AT_ONCE)
    if len(names) < 2 or are_transactions or (writes and _must_queue(scope, names, reserved)):
        links = reserved or {}
        singles = [alone(name, timeout, resumed=(None, links.get(name))) for name in names]
        return (yield from together(singles))
    assert timeout is not None
    now = scope.clock.monotonic
    until = now() + timeout
    tokens = _tokens(scope, action, len(names))
    latest = scope.pending.latest  # by name, this thread's last write that is under way
    links = (reserved or scope.pending.link(names)).copy() if writes else {}
    try:
        request = _batch_of(calls, action, tokens, scope.budget_of(timeout))
        outcomes = yield from outcomes_of(request)
        # An answer may not have room for all values. The keys that it leaves out are read again.
        while left_out := [at for at, outcome in enumerate(outcomes) if not outcome]:
            until = now() + timeout if seconds is None else until
            budget_ms = max(1, round((until - now()) * 1000))
            found = yield from outcomes_of(_reads([names[at] for at in left_out], budget_ms))
            for at, outcome in zip(left_out, found, strict=True):
                outcomes[at] = outcome
        # Decode the outcomes. Each call that has failed in the batch continues alone, in ``ask``.
        failed = {}
        for at, (name, outcome) in enumerate(zip(names, outcomes, strict=True)):
            if type(outcome) is bytes:
                outcomes[at] = atomic.decode_outcome(0, outcome)
                if writes:
                    links.pop(name).end(latest, name)
            else:
                left = max(0.001, until - now())
                failed[at] = alone(name, left, token=tokens[at], resumed=(outcome, links.get(name)))
        for at, answer in zip(failed, (yield from together([*failed.values()])), strict=True):
            outcomes[at] = answer
        return outcomes
    finally:
        for name, link in links.items():
            link.end(latest, name)


def answer_of(call: Call[m.AtomicDone]) -> Call[Answer]:
    """The outcome of a single call, or its error."""
    try:
        return (yield from call)
    except errors.DynamoKVError as error:
        return error


def all_done(answers: list[Answer]) -> list[m.AtomicDone]:
    """The outcomes. Raises the first error."""
    outcomes = []
    for answer in answers:
        if isinstance(answer, errors.DynamoKVError):
            raise answer
        outcomes.append(answer)
    return outcomes


def has_indexes(scope: Scope, names: Sequence[bytes]) -> bool:
    """Whether the bucket object declares indexes, or the handle knows of stored ones."""
    if scope.indexes or not scope.catalogs:
        return bool(scope.indexes)
    # ``catalogs`` has the known index definitions by bucket prefix: a name with an empty key.
    return any(atomic_name(split_name(it)[0], b"") in scope.catalogs for it in names)


def _must_queue(
    scope: Scope, names: list[bytes], reserved: dict[bytes, PendingWrite] | None
) -> bool:
    """Whether one of these keys has an earlier write that waits in the key's queue, and that a
    batch would overtake."""
    latest = scope.pending.latest
    earlier = [it.ahead for it in reserved.values()] if reserved else map(latest.get, names)
    return any(it.is_queued for it in filter(None, earlier))


def outcomes_of(batch: m.AtomicBatch) -> Call[list[Any]]:
    """Send a batch. Returns the encoded outcome of each call, or its ``Failed``."""
    reply = yield batch
    # A member that is joining again fails the batch as a whole.
    return [reply] * len(batch.names) if type(reply) is m.Failed else reply.outcomes


def _batch_of(
    calls: dict[bytes, Options], action: Action, tokens: list[bytes], budget_ms: int
) -> m.AtomicBatch:
    contents, expected, ttls_ms = zip(*calls.values(), strict=True)
    encoded = atomic.encode_calls(action, contents, expected, ttls_ms, tokens)
    return m.AtomicBatch(id=0, version=0, budget_ms=budget_ms, names=[*calls], calls=encoded)


def _reads(names: list[bytes], budget_ms: int) -> m.AtomicBatch:
    calls = atomic.encode_calls(Action.READ, [b""], [ANY_VERSION], [0], [NO_TOKEN]) * len(names)
    return m.AtomicBatch(id=0, version=0, budget_ms=budget_ms, names=names, calls=calls)


def _tokens(scope: Scope, action: Action, count: int) -> list[bytes]:
    if action in HARMLESS:
        return [*repeat(NO_TOKEN, count)]
    date = atomic.dated_token(scope.clock.wall_ms(), b"")
    unique = gil.urandom(UNIQUE_BYTES * count)
    return [date + unique[at : at + UNIQUE_BYTES] for at in range(0, len(unique), UNIQUE_BYTES)]
