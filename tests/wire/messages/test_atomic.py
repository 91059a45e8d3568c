"""What an atomic key holds, as bytes."""

from __future__ import annotations

import pytest

from dynamokv.causality.hlc import time_at
from dynamokv.records import registers
from dynamokv.records.registers import Register
from dynamokv.types import Actor
from dynamokv.wire.messages import atomic

ACTOR = Actor(b"actor 01")
BALLOT = atomic.ballot_of(3, 4, ACTOR)
REGISTER = Register(BALLOT, 5, 6, 7, b"", b"\0value")
TOKENS = [bytes((number,)) * 16 for number in range(1, 6)]


def with_request(register, *request, oldest, most):
    crowded_ms, applied = register.requests_with(*request, oldest, most)
    return register._replace(crowded_ms=crowded_ms, applied=applied)


def test_a_register_is_read_as_it_was_written() -> None:
    """Golden bytes: later releases read what this one has stored."""
    register = with_request(REGISTER, TOKENS[0], 8, -9, oldest=0, most=4)
    data = register.encode()
    assert registers.decode(data) == register
    assert data.hex() == (
        "01" "0000000000000003" "0000000000000004" "6163746f72203031"
        "0000000000000005" "0000000000000006" "0000000000000007" "01"
        "01010101010101010101010101010101" "0000000000000008" "fffffffffffffff7"
        "0076616c7565"
    )  # fmt: skip


@pytest.mark.parametrize("data", [b"", bytes(49), b"\2" + bytes(60), b"\1" + bytes(48) + b"\1"])
def test_other_bytes_are_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match="atomic key"):
        registers.decode(data)


def test_the_last_requests_are_remembered() -> None:
    register = REGISTER
    for at, token in enumerate(TOKENS):
        register = with_request(register, token, time_at(10 + at), at, oldest=0, most=3)
    assert [register.outcome_of(token) for token in TOKENS] == [
        None,
        None,
        (time_at(12), 2),
        (time_at(13), 3),
        (time_at(14), 4),
    ]
    assert register.crowded_ms == 11


def test_requests_of_long_ago_are_forgotten() -> None:
    register = with_request(REGISTER, TOKENS[0], 10, 0, oldest=0, most=3)
    register = with_request(register, TOKENS[1], 20, 0, oldest=11, most=1)
    assert register.outcome_of(TOKENS[0]) is None
    assert register.outcome_of(TOKENS[1]) == (20, 0)
    assert register.crowded_ms == REGISTER.crowded_ms


def test_a_token_counts_only_where_a_request_begins() -> None:
    """A token may occur by chance within the others."""
    first, second = bytes(15) + b"\1", bytes(16)
    register = with_request(REGISTER, first, 0, 0, oldest=0, most=3)
    assert register.applied.find(second) > 0
    assert register.outcome_of(second) is None
    register = with_request(register, second, 7, 8, oldest=0, most=3)
    assert register.outcome_of(second) == (7, 8)


def test_ballots_are_ordered_by_version_then_counter() -> None:
    later = atomic.next_ballot(3, BALLOT, Actor(b"actor 00"))
    assert BALLOT < later < atomic.highest_ballot(3, 5) < atomic.next_ballot(4, later, ACTOR)
    assert atomic.next_ballot(4, later, ACTOR) == atomic.ballot_of(4, 1, ACTOR)
    assert atomic.next_ballot(4, b"", ACTOR) == atomic.ballot_of(4, 1, ACTOR)


def test_integers() -> None:
    for number in (0, -1, atomic.INTEGER_MAX, -atomic.INTEGER_MAX):
        assert atomic.integer_in(atomic.integer(number)) == number
        assert atomic.increment_in(atomic.increment(number, 5)) == (number, 5)
    for content in (b"", b"\0" + bytes(8), b"\1" + bytes(7)):
        with pytest.raises(ValueError, match="not an integer"):
            atomic.integer_in(content)
    with pytest.raises(ValueError, match="two 64-bit integers"):
        atomic.increment_in(bytes(15))


def test_a_dated_token_carries_the_time_at_which_its_request_began():
    token = atomic.dated_token(1_800_000_000_000, b"random")
    assert token.hex() == "da7ed00101a3185c500072616e646f6d"
    assert atomic.date_of(token) == 1_800_000_000_000
    assert atomic.date_of(bytes(range(atomic.TOKEN_BYTES))) is None


def test_the_youngest_request_may_be_remembered_or_dropped():
    assert REGISTER.youngest_ms() == REGISTER.crowded_ms
    register = with_request(REGISTER, TOKENS[0], time_at(50), 0, oldest=0, most=2)
    assert register.youngest_ms() == 50
    dated = atomic.dated_token(70, b"random")
    assert with_request(register, dated, time_at(60), 0, oldest=0, most=2).youngest_ms() == 70


def test_the_highest_version_may_be_that_of_a_hold_which_has_kept_the_value():
    assert REGISTER.highest_version() == REGISTER.version
    held = with_request(REGISTER, TOKENS[0], REGISTER.version + 5, 0, oldest=0, most=2)
    assert held.highest_version() == REGISTER.version + 5


def test_only_a_register_without_content_is_emptied():
    register = Register(bytes(atomic.BALLOT_BYTES), 1, 0, 0, b"", b"")
    _, applied = register.requests_with(bytes(atomic.TOKEN_BYTES), 1, 0, 0, 1)
    emptied = register._replace(applied=applied)
    values = [register.encode(), emptied.encode(), emptied._replace(content=b"\0").encode(), b""]
    assert [*map(registers.is_emptied, values)] == [True, True, False, False]
