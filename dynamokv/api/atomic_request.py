"""One request for an atomic key, with its retries and its idempotency token."""

from __future__ import annotations

from typing import Final

from xxhash import xxh3_128_digest

from dynamokv import errors
from dynamokv.api.calls import Call, Key, Scope
from dynamokv.api.replies import error_of
from dynamokv.util import gil
from dynamokv.util.durations import Duration
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import ANY_VERSION, NO_TOKEN, Action

_HARMLESS: Final = (Action.READ, Action.TOUCH, Action.RELEASE)
"""Requests that may be applied twice, and need no token."""

_UNCERTAIN: Final = (m.FailedCode.REPEAT, m.FailedCode.INDETERMINATE)
"""Codes of a batch that had writes as well."""


def ask(
    scope: Scope,
    key: Key,
    timeout: Duration | None,
    action: Action,
    content: bytes = b"",
    expected: int = ANY_VERSION,
    ttl_ms: int = 0,
    keeps_expiry: bool = False,
    *,
    request: Key | None = None,
    again: bool = False,
    waits: bool = True,
) -> Call[m.AtomicDone]:
    """One request. It is sent again if the key has got other owners meanwhile. No copy answers a
    read that is made ``again``. If it ``waits``, it outlasts a transaction that holds the key."""
    names, clock = [scope.name(key)], scope.clock
    budget_ms = scope.budget_of(timeout)
    until = clock.monotonic() + budget_ms / 1000
    token = NO_TOKEN if action in _HARMLESS else _token_of(scope, request)
    while True:
        message = tuple.__new__(  # saves a call in a local hit
            m.AtomicRequest,
            (0, 0, budget_ms, names, action, content, expected, ttl_ms, keeps_expiry, token, again),
        )
        if scope.intercept is not None and (call := scope.intercept(message, timeout)):
            return (yield from call)
        reply = yield message
        if type(reply) is m.AtomicDone:
            return reply
        if m.Cause.HELD in reply.cause and waits:
            from dynamokv.api.held_keys import HeldKeys  # few applications need it

            is_write, again = action is not Action.READ, again or reply.code in _UNCERTAIN
            try:
                found = yield from HeldKeys(ask, scope, until).wait_for(
                    names[0], until_free=is_write
                )
            except errors.Overloaded as error:
                reply = reply._replace(detail=str(error), cause=reply.cause & m.NO_ROOM)
            else:
                if not is_write:
                    return found
                reply = reply._replace(code=m.FailedCode.REGROUP)
        budget_ms = round((until - clock.monotonic()) * 1000)
        again = again or reply.code == m.FailedCode.REPEAT
        if reply.code not in (m.FailedCode.REGROUP, m.FailedCode.REPEAT) or budget_ms <= 0:
            if action is Action.READ:
                if reply.code in _UNCERTAIN:
                    reply = reply._replace(code=m.FailedCode.READ_FAILED)
            elif again and m.Cause.INDEXED not in reply.cause:
                reply = reply._replace(code=m.FailedCode.INDETERMINATE)
            raise error_of(reply)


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
            "a write in a transaction, or with indexes, takes no request id: add() the id to "
            "another bucket in the same kv.transact(), and write only if that returns True"
        )
    return xxh3_128_digest(request.encode() if isinstance(request, str) else request)
