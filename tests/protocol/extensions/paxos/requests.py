"""Requests for atomic keys."""

from __future__ import annotations

from itertools import count
from typing import Any

from dynamokv.records.intents import WriteIntent
from dynamokv.records.keys import atomic_name
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import ANY_VERSION, NO_TOKEN, Action, AtomicRequest

NAME = atomic_name(b"", b"key")
_TOKENS = count(1)


def atomic_request(action: Action, content: bytes, **fields: Any) -> AtomicRequest:
    """A request with a token of its own."""
    token = NO_TOKEN if action == Action.READ else next(_TOKENS).to_bytes(16)
    defaults = (5_000, [NAME], action, content, ANY_VERSION, 0, False, token, False)
    return AtomicRequest(0, 0, *defaults)._replace(**fields)


def read(**fields: Any) -> AtomicRequest:
    return atomic_request(Action.READ, b"", **fields)


def write(content: bytes = b"\0value", **fields: Any) -> AtomicRequest:
    return atomic_request(Action.WRITE, content, **fields)


def delete(**fields: Any) -> AtomicRequest:
    return atomic_request(Action.WRITE, b"", **fields)


def touch(**fields: Any) -> AtomicRequest:
    return atomic_request(Action.TOUCH, b"", **fields)


def increment(delta: int, *, start: int = 0, **fields: Any) -> AtomicRequest:
    content = atomic.increment(delta, start)
    return atomic_request(Action.INCREMENT, content, keeps_expiry=True, **fields)


def decrement(delta: int) -> AtomicRequest:
    return increment(-delta)


def hold(new: bytes | None = b"\0new", **intent: Any) -> AtomicRequest:
    content = WriteIntent(b"attempt", NAME, [], 1000, new)._replace(**intent).encode()
    return atomic_request(Action.HOLD, content)


def commit(**fields: Any) -> AtomicRequest:
    return atomic_request(Action.COMMIT, b"attempt", **fields)


def release(how: int, **fields: Any) -> AtomicRequest:
    return atomic_request(Action.RELEASE, b"attempt", expected=int(how), **fields)
