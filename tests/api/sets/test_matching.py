"""``contains``, and how a call finds its items among the stored ones."""

import json
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from itertools import count
from uuid import UUID

import pytest

import dynamokv
from dynamokv.api.serializers.values import CBOR, encode_value
from dynamokv.api.sets import matching, stored
from dynamokv.api.sets.calls import encode_items
from dynamokv.testing import Ring
from tests.api.simulated_stores import FACES, Face, face_of

NOON = datetime(2020, 1, 1, 12, tzinfo=UTC)
ITEMS = [
    *(0, False, -0.0, Decimal("-0.00"), 1, True, 1.0, Decimal("1.00"), 1.5, Decimal("1.5"), -1),
    *(2**64 - 1, 2**64, float(2**64), -(2**64), -float(2**64), -(2**64) - 1, Decimal(2**64 - 1)),
    *(float("inf"), Decimal("Infinity"), Decimal("1e999999"), None, "", "1", b"", b"1"),
    *("x" * 70_000, b"x" * 70_000, UUID(int=1), UUID(int=1).bytes, (1, "a"), (1.0, "a"), ()),
    *(NOON, NOON.astimezone(timezone(timedelta(hours=2))), NOON.date()),
]


class Salted:
    """A serializer that never returns the same bytes twice."""

    salts = count()

    def dumps(self, value):
        return json.dumps([next(self.salts), value]).encode()

    def loads(self, data):
        return json.loads(data)[1]


@pytest.fixture(scope="module")
def ring():
    with Ring(3) as ring:
        yield ring


def test_items_match_exactly_if_python_finds_them_equal():
    forms = [encode_value(item, CBOR) for item in ITEMS]
    for item in ITEMS:
        found = matching.forms_of(encode_items([item], CBOR), forms, CBOR)
        assert [*found] == [data for it, data in zip(ITEMS, forms, strict=True) if it == item]
        assert {*found.values()} == {item}


def test_items_with_a_single_form_are_not_decoded(monkeypatch):
    decoded = []
    monkeypatch.setattr(matching, "decode_values", lambda some, _: decoded.extend(some) or some)
    forms = [encode_value(item, CBOR) for item in (7, "a", b"a", UUID(int=7), 0.5)]
    assert [*matching.forms_of(encode_items([7.0], CBOR), forms, CBOR)] == forms[:1]
    assert decoded == forms[-1:]


@pytest.mark.parametrize("face", FACES)
def test_contains_follows_adds_and_discards(ring, face, key):
    sets = Face(face_of(ring, face).store.sets("tags"))
    assert sets.contains(key, "a") is False
    sets.add(key, "a", "b", 1)
    sets.discard(key, "b")
    assert [sets.contains(key, it) for it in ("a", "b", b"a", 1.0)] == [True, False, False, True]


def test_an_item_that_ends_like_another_is_not_taken_for_it(ring, key):
    sets = ring[0].sets("tags")
    sets.add(key, "Neadmin")  # "N" and "e" are the CBOR heads of a stored "admin"
    assert not sets.contains(key, "admin")


def test_contains_finds_an_item_whose_bytes_differ_each_time():
    with Ring(1, serializer=Salted()) as ring:
        sets = ring[0].sets("tags")
        sets.add("key", "a", ttl=5)
        assert sets.contains("key", "a")
        assert not sets.contains("key", "b")
        ring.advance(6)
        assert not sets.contains("key", "a")


def test_contains_refuses_what_the_other_calls_refuse(ring, key):
    sets = ring[0].sets("tags")
    with pytest.raises(dynamokv.UsageError, match="hashable"):
        sets.contains(key, ["a"])
    ring.client(serializer=Salted()).sets("tags").add(key, "a")
    with pytest.raises(dynamokv.SerializationError, match="serializer"):
        sets.contains(key, "a")
    ring[0].bucket("tags").put(f"{key} value", {"a"})
    with pytest.raises(dynamokv.SerializationError, match="ordinary value"):
        sets.contains(f"{key} value", "a")


def test_a_large_set_is_decoded_once_and_merges_as_before(ring, key, monkeypatch):
    """Its writers keep it decoded, before their adds have dots."""
    parse, parsed = stored._parsed, []
    monkeypatch.setattr(stored, "_parsed", lambda value: parsed.append(value) or parse(value))
    first, second = (ring[number].sets("tags", consistency="ONE") for number in (0, 1))
    first.add(key, *range(2000), consistency="ALL")
    ring.partition([0], [1, 2])
    first.discard(key, 1)
    second.add(key, "new")
    ring.heal()
    expected = {0, *range(2, 2000), "new"}
    assert first.get(key, consistency="ALL") == expected
    assert not parsed
    for number in range(stored.REMEMBERED_MAX):
        first.add(f"{key} {number}", *range(2000))
    assert len(stored._remembered) == stored.REMEMBERED_MAX
    assert first.get(key, consistency="ALL") == expected
    assert not first.contains(key, 1, consistency="ALL")
    assert len(parsed) == 2  # each sibling once
