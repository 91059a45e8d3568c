"""The CASPaxos change function: the effect of a request on an atomic key, and its result.

A pure function of the register, the request and the time.

Rules:
    - Requests are idempotent. The register remembers the last ones by their tokens, and a
      repeated one gets the outcome of the first.
    - A repeated request that is not among them is uncertain if one as young as itself was crowded
      out. A token carries the time at which its request began, and the register keeps the latest
      such time that it has dropped. So wrong clocks can make a request uncertain, but never apply
      a repetition twice; ``late_attempts.py`` guards first attempts.
      A token without a time counts as ``KEPT_MS`` old.
    - A request that was repeated, and does nothing, is remembered as well. Its first attempt may
      still be on its way, and find that it fits by then.
    - An expired value counts as none. Before a caller is told that, it has to be decided. So the
      decision has a register without a value.
"""

from __future__ import annotations

from typing import Final

from dynamokv.causality.hlc import time_at
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import INCREMENT, READ, TOUCH, AtomicRequest
from dynamokv.wire.stored.part_names import HEAD_KINDS
from dynamokv.wire.stored.registers import Register

REQUESTS_KEPT: Final = 64
"""Requests that a register remembers."""

REFUSED: Final = -atomic.INTEGER_MAX - 1
"""The number of a remembered request that did nothing. No increment results in it."""

KEPT_MS: Final = 60_000
"""How long a register remembers a request."""

_HARMLESS: Final = (READ, TOUCH)
"""Requests that may be applied twice."""

_NOTHING: Final = Register(b"", 0, 0, 0, b"", b"")

_new: Final = tuple.__new__


class Outcome(NamedTuple):
    """The fields of ``AtomicDone``, without the id."""

    applied: bool
    version: int
    content: bytes
    expires_ms: int


class Decision(NamedTuple):
    """What becomes of a request.

    Attributes:
        outcome: what its caller is told, once it is decided.
        register: what has to be written for that; None for what is there.
    """

    outcome: Outcome
    register: Register | None = None


class Uncertain(Exception):
    """This repeated request may have been applied before."""


def decide(found: Register | None, request: AtomicRequest, version: int, wall_ms: int) -> Decision:
    """The decision about a request.

    Args:
        found: what the key holds; None if it was never written.
        version: of the register, if the request changes it.

    Raises:
        ValueError: the request does not fit the value. The text says why.
        Uncertain: it may have been applied before.
    """
    held, unchanged, action = found or _NOTHING, None, request.action
    if action not in _HARMLESS:
        before = held.outcome_of(request.token)
        if before is not None:
            return Decision(_repeated(held, request, *before))
        if request.again and _began_ms(request, wall_ms) <= held.crowded_ms:
            raise Uncertain
    if held.expires_ms and held.expires_ms <= wall_ms:
        # Without a value, what is written ends the expired one for every clock.
        held = unchanged = held._replace(content=b"", expires_ms=0)
    expires_ms = wall_ms + request.ttl_ms if request.ttl_ms else 0
    if action in _HARMLESS:
        if action == TOUCH and held.content:
            # The caller has to extend the parts of a large entry before its head.
            if held.content.startswith(HEAD_KINDS) and not _fits(request, held):
                return Decision(_shown(held, applied=False))
            held = unchanged = held._replace(expires_ms=expires_ms)
        return _new(Decision, (_shown(held, applied=bool(held.content)), unchanged))
    content, number, oldest = request.content, 0, time_at(wall_ms - KEPT_MS)
    if not _fits(request, held):
        if request.again:
            crowded_ms, applied = held.requests_with(
                request.token, version, REFUSED, oldest, REQUESTS_KEPT
            )
            unchanged = held._replace(crowded_ms=crowded_ms, applied=applied)
        return Decision(_shown(held, applied=False), unchanged)
    if action == INCREMENT:
        try:
            number = _incremented(held.content, content)
        except ValueError:
            if request.again:
                raise Uncertain from None
            raise
        content = atomic.integer(number)
    if request.keeps_expiry and held.content:
        expires_ms = held.expires_ms
    elif not content:
        expires_ms = 0
    crowded_ms, applied = held.requests_with(request.token, version, number, oldest, REQUESTS_KEPT)
    after = _new(Register, (held.ballot, version, expires_ms, crowded_ms, applied, content))
    return _new(Decision, (_new(Outcome, (True, version, content, expires_ms)), after))


def may_be_forgotten(
    register: Register, request: AtomicRequest, until_ms: int, wall_ms: int
) -> bool:
    """Whether a write began by ``until_ms``, and may have been applied and crowded out."""
    return (
        request.action not in _HARMLESS
        and _began_ms(request, wall_ms) <= min(until_ms, register.crowded_ms)
        and register.outcome_of(request.token) is None
    )


def _began_ms(request: AtomicRequest, wall_ms: int) -> int:
    return atomic.date_of(request.token) or max(0, wall_ms - KEPT_MS) + 1


def _shown(held: Register, *, applied: bool) -> Outcome:
    return Outcome(applied, held.version if held.content else 0, held.content, held.expires_ms)


def _fits(request: AtomicRequest, held: Register) -> bool:
    """Whether the condition of a write or an increment holds. A delete needs a value."""
    if request.content and request.expected == atomic.ANY_VERSION:
        return True
    if request.action == INCREMENT:
        return request.expected != atomic.ANY_VALUE or bool(held.content)
    has_version = request.expected in (atomic.ANY_VERSION, held.version if held.content else 0)
    return has_version and bool(request.content or held.content)


def _incremented(held: bytes, content: bytes) -> int:
    delta, start = atomic.increment_in(content)
    number = (atomic.integer_in(held) if held else start) + delta
    if not -atomic.INTEGER_MAX <= number <= atomic.INTEGER_MAX:
        raise ValueError("the result of the increment does not fit in a signed 64-bit integer")
    return number


def _repeated(register: Register, request: AtomicRequest, version: int, number: int) -> Outcome:
    """What the caller of a repeated request was told the first time, or would have been."""
    if number == REFUSED:
        return Outcome(False, register.version, register.content, register.expires_ms)
    content = request.content
    if request.action == INCREMENT:
        content = atomic.integer(number)
    return Outcome(True, version, content, 0)
