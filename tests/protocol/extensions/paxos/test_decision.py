"""What a request makes of an atomic key."""

from __future__ import annotations

import pytest

from dynamokv.causality.hlc import time_at
from dynamokv.protocol.extensions.paxos.decision import (
    KEPT_MS,
    REQUESTS_KEPT,
    Outcome,
    Uncertain,
    decide,
)
from dynamokv.records.registers import Register
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import ANY_VERSION, Action, AtomicRequest
from tests.protocol.extensions.paxos.requests import (
    atomic_request,
    decrement,
    delete,
    increment,
    read,
    touch,
    write,
)

NOW = 1_000_000
VERSION = time_at(NOW)
NONE = Outcome(False, 0, b"", 0)


def after(*requests: AtomicRequest, wall_ms: int = NOW) -> Register | None:
    """What the key holds after these."""
    register = None
    for number, request in enumerate(requests):
        decision = decide(register, request, VERSION + number, wall_ms)
        register = decision.register or register
    return register


def told(register: Register | None, request: AtomicRequest, wall_ms: int = NOW) -> Outcome:
    return decide(register, request, VERSION + 100, wall_ms).outcome


def test_a_read_changes_nothing() -> None:
    assert decide(None, read(), VERSION, NOW) == (NONE, None)
    held = after(write(b"\0v", ttl_ms=5))
    assert decide(held, read(), VERSION, NOW) == (Outcome(True, VERSION, b"\0v", NOW + 5), None)


def test_only_the_touch_of_a_head_depends_on_its_version() -> None:
    head, value = after(write(b"\2head", ttl_ms=5)), after(write(b"\0v", ttl_ms=5))
    refused = Outcome(False, VERSION, b"\2head", NOW + 5)
    assert decide(head, touch(expected=0), VERSION + 1, NOW) == (refused, None)
    for held, expected in ((head, VERSION), (head, ANY_VERSION), (value, 0)):
        assert told(held, touch(expected=expected, ttl_ms=9)).expires_ms == NOW + 9


def test_a_write_replaces_what_is_there() -> None:
    held = after(write(b"\0v", ttl_ms=5), write(b"\0w"))
    assert told(held, read()) == Outcome(True, VERSION + 1, b"\0w", 0)


def test_a_write_that_expects_another_version_does_nothing() -> None:
    held = after(write(b"\0v"))
    for expected in (0, VERSION + 1):
        decision = decide(held, write(b"\0w", expected=expected), VERSION + 9, NOW)
        assert decision == (Outcome(False, VERSION, b"\0v", 0), None)
    assert told(held, write(b"\0w", expected=VERSION)).applied
    assert told(None, write(b"\0w", expected=0)).applied


def test_a_repeated_write_that_does_nothing_is_remembered() -> None:
    """Its first attempt may arrive later, when the key is free."""
    add = write(b"\0w", expected=0, token=b"t" * 16)
    held = after(write(b"\0v", token=b"u" * 16), add._replace(again=True))
    assert not told(held, add).applied
    freed = decide(held, delete(token=b"v" * 16), VERSION + 9, NOW).register
    assert not told(freed, add).applied, "its caller was told so"


def test_a_repeated_increment_that_fails_is_uncertain() -> None:
    held = after(write(b"\0text"))
    with pytest.raises(ValueError, match="integer"):
        told(held, increment(1))
    with pytest.raises(Uncertain):
        told(held, increment(1, again=True))


def test_a_touch_changes_the_expiry_alone() -> None:
    held = after(write(b"\0v", ttl_ms=5), touch(ttl_ms=700))
    assert told(held, read()) == Outcome(True, VERSION, b"\0v", NOW + 700)
    forever = after(write(b"\0v", ttl_ms=5), touch())
    assert told(forever, read(), NOW + 10**9) == Outcome(True, VERSION, b"\0v", 0)
    assert told(held, touch(again=True)).applied, "it does no harm if it is applied twice"


def test_a_touch_creates_nothing() -> None:
    assert decide(None, touch(ttl_ms=5), VERSION, NOW) == (NONE, None)
    held = after(write(b"\0v", ttl_ms=5))
    ended = decide(held, touch(ttl_ms=500), VERSION, NOW + 6)
    assert ended.outcome == NONE
    assert ended.register is not None, "that the value has ended is decided as well"
    assert ended.register.content == b""


def test_a_delete_tells_whether_there_was_a_value() -> None:
    assert decide(None, delete(), VERSION, NOW) == (NONE, None)
    held = after(write(b"\0v"), delete())
    assert told(held, read()) == NONE
    assert told(held, write(b"\0w", expected=0)).applied
    assert told(after(write(b"\0v")), delete()).applied


def test_an_expiry_has_to_be_decided() -> None:
    """Otherwise an owner whose clock is behind would show the value again."""
    held = after(write(b"\0v", ttl_ms=5))
    assert told(held, read(), NOW + 4).applied
    for request in (read(), delete(), write(b"\0w", expected=VERSION)):
        outcome, register = decide(held, request, VERSION + 1, NOW + 5)
        assert outcome == NONE
        assert register is not None
        assert register.content == b""
    assert told(held, write(b"\0w", expected=0), NOW + 5).applied


# --- integers -------------------------------------------------------------------------------------


def test_an_increment_begins_with_its_default() -> None:
    held = after(increment(5, start=10))
    assert told(held, read()).content == atomic.integer(15)
    assert told(held, decrement(20)).content == atomic.integer(-5)


def test_the_ttl_of_an_increment_counts_once() -> None:
    """So that a window of a rate limit ends."""
    held = after(increment(1, ttl_ms=100))
    assert told(held, increment(1, ttl_ms=100), NOW + 50).expires_ms == NOW + 100
    assert told(held, increment(1, ttl_ms=100), NOW + 100).expires_ms == NOW + 200


def test_only_integers_are_incremented() -> None:
    with pytest.raises(ValueError, match="not an integer"):
        decide(after(write(b"\0v")), increment(1), VERSION, NOW)
    with pytest.raises(ValueError, match="signed 64-bit"):
        decide(after(increment(atomic.INTEGER_MAX)), increment(1), VERSION, NOW)


# --- repeated requests ----------------------------------------------------------------------------


def test_a_repeated_request_gets_the_first_outcome() -> None:
    first = increment(1)
    held = after(first, increment(1))
    assert decide(held, first, VERSION + 9, NOW) == (
        Outcome(True, VERSION, atomic.integer(1), 0),
        None,
    )
    put = write(b"\0v")
    assert told(after(put, delete()), put) == Outcome(True, VERSION, b"\0v", 0)


def test_a_request_that_may_have_been_crowded_out_is_uncertain() -> None:
    held = after(*(increment(1) for _ in range(REQUESTS_KEPT + 1)))
    again = atomic_request(Action.WRITE, b"\0v", again=True)
    with pytest.raises(Uncertain):
        decide(held, again, VERSION, NOW)
    assert told(held, again._replace(again=False)).applied
    assert told(held, again, NOW + KEPT_MS).applied, "no request is under way for so long"
    assert told(after(increment(1)), again).applied, "it would still be remembered"


def test_a_read_is_never_uncertain() -> None:
    held = after(*(increment(1) for _ in range(REQUESTS_KEPT + 1)))
    request = atomic_request(Action.READ, b"", expected=ANY_VERSION, again=True)
    assert told(held, request).content == atomic.integer(REQUESTS_KEPT + 1)


def dated(wall_ms, number, **fields):
    return increment(1, token=atomic.dated_token(wall_ms, number.to_bytes(6)), **fields)


def test_a_repeated_request_is_certain_if_only_older_ones_were_crowded_out():
    """A counter with more than 64 writes a minute failed at every takeover."""
    held = after(*(dated(NOW - 200 + number, number) for number in range(200)))
    assert told(held, dated(NOW, 200, again=True)).content == atomic.integer(201)
    assert told(held, dated(NOW - REQUESTS_KEPT, 201, again=True)).applied
    with pytest.raises(Uncertain):
        told(held, dated(NOW - REQUESTS_KEPT - 1, 202, again=True))


@pytest.mark.parametrize("offset_ms", [-500_000, 0, 500_000])
def test_a_crowded_out_request_is_not_applied_twice_whatever_its_clock(offset_ms):
    first = dated(NOW + offset_ms, 0)
    held = after(first, *(dated(NOW, number + 1) for number in range(REQUESTS_KEPT + 5)))
    with pytest.raises(Uncertain):
        told(held, first._replace(again=True))


def test_a_request_that_is_repeated_after_minutes_is_not_applied_twice():
    first, later = dated(NOW, 0), NOW + 2 * KEPT_MS
    held = decide(after(first), dated(later, 1), time_at(later), later).register
    with pytest.raises(Uncertain):
        told(held, first._replace(again=True), later)


def test_an_increment_that_needs_a_value_creates_none():
    assert decide(None, increment(1, expected=atomic.ANY_VALUE), VERSION, NOW) == (NONE, None)
    held = after(increment(5))
    assert told(held, increment(1, expected=atomic.ANY_VALUE)).content == atomic.integer(6)
