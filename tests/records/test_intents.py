"""The stored form of an intent."""

from collections import Counter
from random import Random

import cbor2
import pytest

from dynamokv.causality.vector_clock import Dot, Version
from dynamokv.records.intents import (
    INTENT,
    WriteIntent,
    grows_only_briefly,
    intent_in,
    is_held_record,
    without_values,
)
from dynamokv.records.keys import RECEIPT_BUCKET, atomic_name, name_of, row_key
from dynamokv.records.registers import Register
from tests.support.records import record

NAME = atomic_name(b"bank", b"a")
PLAIN = WriteIntent(b"id", NAME, [], 1000)


def drawn(random):
    def content():
        return random.choice([b"", b"\0" + random.randbytes(random.randrange(30))])

    names = [atomic_name(b"b", b"k%d" % it) for it in range(random.randint(1, 4))]
    a, b, c, d, e = (random.getrandbits(random.choice([1, 20, 48])) for _ in range(5))
    new, is_committed = random.choice([None, content()]), random.random() < 0.5
    return WriteIntent(content(), names[0], names[1:], a, new, b, c, content(), d, e, is_committed)


def test_an_intent_without_values_still_decides_its_transaction():
    assert without_values(b"\0a value") == b""
    for intent in map(drawn, map(Random, range(20))):
        left = intent_in(without_values(intent.encode()))
        assert not any((left.old, left.new, left.old_expires_ms, left.new_expires_ms))
        assert (left[:4], left[-3:]) == (intent[:4], intent[-3:])
        assert (left.new is None) == (intent.new is None)


def test_any_intent_is_read_as_it_was_written():
    for intent in map(drawn, map(Random, range(100))):
        assert intent_in(intent.encode()) == intent


def test_damage_gives_a_value_error_or_a_valid_intent():
    random, seen = Random(0), Counter()
    for _ in range(500):
        content = bytearray(drawn(random).encode())
        at = random.randrange(len(INTENT), len(content))
        content[at : at + random.choice([1, 1, 99])] = random.randbytes(random.randrange(3))
        try:
            intent = intent_in(bytes(content))
        except ValueError:
            seen["refused"] += 1
        else:
            seen["read"] += 1
            assert intent_in(intent.encode()) == intent
    assert min(seen["refused"], seen["read"]) > 30


@pytest.mark.parametrize("field", WriteIntent._fields)
def test_each_field_is_checked(field):
    for wrong in ("text", -1, 1 << 64, 0.5, [1], {1: 1}):
        with pytest.raises(ValueError, match="invalid field"):
            intent_in(PLAIN._replace(**{field: wrong}).encode())


@pytest.mark.parametrize(
    "content",
    [
        INTENT,
        INTENT + cbor2.dumps(7),
        INTENT + cbor2.dumps([*PLAIN, 0]),
        PLAIN._replace(others=[name_of(b"", b"ordinary")]).encode(),
        PLAIN._replace(new=PLAIN.encode()).encode(),
    ],
    ids=["empty", "no array", "a further field", "an ordinary key", "nested"],
)
def test_other_shapes_are_refused(content):
    with pytest.raises(ValueError, match="intent"):
        intent_in(content)


def test_holds_without_growth_and_receipts_of_deletes_give_their_room_back():
    def gives_back(content, name=NAME):
        register = Register(bytes(24), 1, 0, 0, b"", content).encode()
        return grows_only_briefly(row_key(0, name), record(Version(Dot(bytes(8), 1), register)))

    holds = [PLAIN._replace(old=b"12", new=it).encode() for it in (None, b"", b"34", b"567")]
    assert [*map(gives_back, holds)] == [True, True, True, False]
    assert not any(map(gives_back, (b"\0value", INTENT)))
    assert not gives_back(holds[0], name_of(b"", b"ordinary"))
    receipts = [b"\0\x84of a delete", b"\0\x83of a put"]
    contents = receipts + [PLAIN._replace(new=it).encode() for it in receipts]
    name = atomic_name(RECEIPT_BUCKET, b"id")
    assert [gives_back(it, name) for it in contents] == [True, False] * 2
    assert not any(map(gives_back, contents))


def test_a_register_remembers_the_versions_of_its_last_requests():
    empty = Register(b"", 1, 0, 0, b"", b"")
    register = empty._replace(applied=empty.requests_with(bytes(16), 7, 0, 0, 64)[1])
    assert [*map(register.remembers, (1, 7))] == [False, True]


def test_a_key_that_was_never_written_is_not_held():
    """A batch whose first key had no record crashed the member that released its answer."""
    assert not is_held_record(b"")
