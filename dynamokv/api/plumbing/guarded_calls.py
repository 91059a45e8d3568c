"""Lets a check inspect each atomic write of a call, and refuse it before it is sent.

The function of a transaction or of an ``update`` runs again if its keys have changed. If the
function writes one of those keys directly, each run causes the next, and the write is repeated
until the timeout. So while the function runs, a ``call_guard`` (``drivers.py``) refuses such writes
by raising ``UsageError``. The guard sees neither the retry of a request, nor a write with a
``request`` id, because those are applied only once.

A *call* is a generator that yields *steps* (a request, a list of requests, or a wait), and receives
their outcomes. ``guarded`` stands between the call and its driver, and passes both on.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from dynamokv import errors
from dynamokv.api.plumbing.calls import Call
from dynamokv.wire.messages.atomic import NO_TOKEN, AtomicBatch, AtomicRequest, calls_of, date_of


def guarded[T](call: Call[T], check: Callable[[AtomicRequest], None]) -> Call[T]:
    """Run a call, and pass each of its atomic writes to ``check``. If ``check`` raises, the error
    is thrown into the call, so that a write with indexes releases the keys that it holds."""
    has_id = False
    try:
        step = next(call)
        while True:
            try:
                for request in _writes_in(step):
                    # The first request of a write with an id has the idempotency token of that id.
                    # Such a write runs as a transaction, whose later requests are exempt too.
                    # ``again`` marks a retry.
                    has_id = has_id or _is_named(request.token)
                    if not (has_id or request.again):
                        check(request)
                reply: Any = yield step
            except errors.UsageError as refusal:
                step = call.throw(refusal)
            else:
                step = call.send(reply)
    except StopIteration as done:
        result: T = done.value
        return result
    finally:
        call.close()


def _writes_in(step: Any) -> list[AtomicRequest]:
    """The atomic writes that a call has yielded. Reads are left out: the action ``READ`` is 0, and
    so false."""
    requests = step if type(step) is list else [step]
    sent = [it for it in requests if type(it) in (AtomicRequest, AtomicBatch)]
    return [call for request in sent for call in calls_of(request) if call.action]


def _is_named(token: bytes) -> bool:
    """Whether a token was made from a ``request`` id. All other tokens contain a date."""
    return token != NO_TOKEN and date_of(token) is None
