"""One request for an atomic key, with its retries and its idempotency token.

``ask`` sends the request for one key of an atomic (linearizable) bucket. It is a generator, which
yields the request and receives the reply. ``scope`` has the settings of the bucket. A transaction
*holds* (locks) its keys while it commits. What ``ask`` does depends on the key, and on why the ring
refuses:

    within a transaction            ``scope.intercept`` answers, and nothing is sent
    a write, if indexes are known   ``scope.indexed_write`` makes it a transaction
    a write with a ``request`` id   also a transaction, which stores a receipt for that id
    refused as ``INDEXED``          also a transaction: the bucket has indexes that were not known
    refused as ``HELD``             waits for the transaction that holds the key, and goes on
    ``REGROUP`` or ``REPEAT``       sends it again, with the same token, so it applies only once

So no caller has to know of indexes. They are *known* if the bucket object declares them
(``scope.indexes``), or if the handle has read their stored definitions (``scope.catalogs``).

Writes with indexes wait in a queue of their key, and a later write must not overtake them. So each
write has a ``PendingWrite``, which links it to the ``earlier`` write of its key that is under way.
If the earlier write has gone through ``indexed_write``, this one does too. The bucket may turn out
to have no indexes. Then ``IndexedWrite.run`` returns None, and the write is sent as a plain one,
using the deadline of the ``IndexedWrite``, which may have been extended during the wait in the
queue.

The requests of a transaction's commit have no ``PendingWrite``. If such a request is refused as
``INDEXED``, ``ask`` raises ``FenceRefusal``.

The actions in ``CHANGES`` change a key outside a transaction. Those in ``HARMLESS`` may be applied
twice, and so need no token. ``TOUCH`` is in both.

Most arguments of ``ask`` are fields of the request, except:

    ``request``     the application's id for a write, or a ``RetryToken``; its hash is the token
    ``again``       an earlier attempt may have been applied. A read then skips local memory
    ``waits``       if a transaction holds the key, wait for it, and do not fail
    ``resumed``     for a key of a batch: its failure in the batch, and its ``PendingWrite``

Every single atomic write goes through ``ask``, so ``ask`` saves function calls: it builds its
message by position, without the constructor of the message's class.
"""

from __future__ import annotations

from typing import Any, Final

from xxhash import xxh3_128_digest

from dynamokv import errors
from dynamokv.api.plumbing.calls import Call, Key, Scope
from dynamokv.api.plumbing.pending_writes import PendingWrite
from dynamokv.api.plumbing.replies import error_of
from dynamokv.util import gil
from dynamokv.util.durations import Duration
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import ANY_VERSION, CHANGES, HARMLESS, NO_TOKEN, Action

_REPEAT: Final = m.FailedCode.REPEAT

TO_PREFIX_BYTES: Final = 127
"""``name[: name[0] - TO_PREFIX_BYTES]`` is the bucket's prefix of an atomic storage name. The first
byte of the name is 128 plus the length of the bucket's name. Subtracting 127 gives that length plus
one, because the first byte is part of the prefix too."""

_UNCERTAIN: Final = (m.FailedCode.REPEAT, m.FailedCode.INDETERMINATE)
"""The failures after which a write may have been applied. A read can get these codes too, if it was
sent in one batch with writes."""


class FenceRefusal(errors.UsageError):
    """A transaction could not lock a key, because it did not know the present stored indexes of the
    key's bucket. The transaction has changed nothing. ``name`` is the storage name of the key."""

    name = b""
    cause = m.Cause.INDEXED


class RetryToken(bytes):
    """A value for the ``request`` argument, with which an adapter can safely retry a write. An
    application's request id makes the write a transaction, but this token costs nothing extra. In
    return, the key remembers the token only for a minute, and only for its last ``REQUESTS_KEPT``
    writes."""


def ask(
    scope: Scope,
    key: Key,
    timeout: Duration | None,
    action: Action,
    content: bytes = b"",
    expected: int = ANY_VERSION,
    ttl_ms: int = 0,
    keeps_expiry: bool = False,
    token: bytes = b"",
    *,
    request: Key | None = None,
    again: bool = False,
    waits: bool = True,
    resumed: tuple[m.Failed | None, PendingWrite | None] | None = None,
) -> Call[m.AtomicDone]:
    """Send one request, and return its outcome."""
    names = [name := scope.name(key)]
    now = scope.clock.monotonic
    budget_ms = scope.budget_of(timeout)
    until = now() + budget_ms / 1000
    token = token or (NO_TOKEN if action in HARMLESS else _token_of(scope, request))
    indexed = None
    failed, pending = resumed or (None, None)
    was_refused = False
    try:
        if action in CHANGES and scope.intercept is None and failed is None:
            if pending is None:
                latest, pending = scope.pending.latest, PendingWrite()
                pending.earlier = latest[name] if name in latest else None
                latest[name] = pending
            earlier = pending.ahead if resumed else pending.earlier  # ``ahead`` skips ended writes
            has_catalog = scope.catalogs and name[: name[0] - TO_PREFIX_BYTES] in scope.catalogs
            has_id = request is not None and type(request) is not RetryToken
            if has_id or scope.indexes or has_catalog or (earlier and earlier.is_queued):
                indexed = scope.indexed_write(scope, name, pending, timeout, until, has_id)
        while True:
            # The zeros are ``id`` and ``version``, which are filled in when the request is sent.
            fields = 0, 0, budget_ms, names, action, content, expected, ttl_ms, keeps_expiry
            message = tuple.__new__(m.AtomicRequest, fields + (token, again))  # noqa: RUF005
            if scope.intercept is not None:
                return (yield from scope.intercept(message))  # type: ignore[no-any-return]
            if indexed and (was_refused or not indexed.has_run):
                done: m.AtomicDone | None = yield from indexed.run(message, was_refused)
                if done is not None:
                    return done
                until, was_refused = indexed.until, False
                message = message._replace(budget_ms=max(1, round((until - now()) * 1000)))
            reply: Any = failed or (yield message)
            failed = None
            if type(reply) is m.AtomicDone:
                return reply
            if m.Cause.INDEXED in reply.cause:
                if pending is None:
                    raise _refusal_of(name, reply)
                indexed = indexed or scope.indexed_write(scope, name, pending, timeout, until)
                was_refused, again = True, False  # the refusal shows that no attempt was applied
                continue
            if m.Cause.HELD in reply.cause and waits:
                again = again or reply.code in _UNCERTAIN
                reply = yield from _wait_for_holder(scope, message, reply, until)
                if type(reply) is m.AtomicDone:
                    return reply
            budget_ms = round((until - now()) * 1000)
            again = again or reply.code == _REPEAT
            if reply.code not in (m.FailedCode.REGROUP, _REPEAT) or budget_ms <= 0:
                raise _error_of(reply, action, again)
    finally:
        if pending is not None:
            pending.end(scope.pending.latest, name)


def _wait_for_holder(
    scope: Scope, request: m.AtomicRequest, refusal: m.Failed, until: float
) -> Call[m.AtomicDone | m.Failed]:
    """Wait for the transaction that holds the key. Returns the answer to a read, or a failure. Once
    the key is free, a write gets the failure ``REGROUP``, so that ``ask`` sends it again."""
    from dynamokv.api.plumbing.held_keys import HeldKeys  # few applications need it

    keys = HeldKeys(ask, scope, until)
    is_write = request.action != Action.READ
    try:
        found = yield from keys.wait_for(request.names[0], until_free=is_write)
    except errors.Overloaded as error:
        # The wait has timed out. Drop all flags of the refusal's cause except ``NO_ROOM``, which
        # says that a member is full.
        return refusal._replace(detail=str(error), cause=refusal.cause & m.NO_ROOM)
    return refusal._replace(code=m.FailedCode.REGROUP) if is_write else found


def _error_of(reply: m.Failed, action: Action, again: bool) -> errors.DynamoKVError:
    if action is Action.READ:
        if reply.code in _UNCERTAIN:
            reply = reply._replace(code=m.FailedCode.READ_FAILED)
    elif again:
        reply = reply._replace(code=m.FailedCode.INDETERMINATE)
    return error_of(reply)


def _refusal_of(name: bytes, reply: m.Failed) -> FenceRefusal:
    refusal = FenceRefusal(reply.detail)
    refusal.name = name
    return refusal


def _token_of(scope: Scope, request: Key | None) -> bytes:
    """The idempotency token, by which the ring recognises a retried request."""
    if request is None:
        return atomic.dated_token(scope.clock.wall_ms(), gil.urandom(atomic.UNIQUE_BYTES))
    if not isinstance(request, (str, bytes)) or not request:
        raise errors.UsageError(
            f"request must be a non-empty str or bytes id, not {errors.repr_of(request)}"
        )
    if scope.intercept is not None:
        raise errors.UsageError(
            "a write in a transaction takes no request id: add() the id to another bucket in the "
            "same kv.transact(), and write only if that returns True"
        )
    return xxh3_128_digest(request.encode() if isinstance(request, str) else request)
