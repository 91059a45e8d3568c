"""Drawn values come back as they were put, or the put is refused, on every way through a store."""

import io
import math
import struct
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from random import Random
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

import dynamokv
from dynamokv.errors import SerializationError, UsageError
from dynamokv.import_export.exports import export_to
from dynamokv.import_export.imports import import_from
from dynamokv.testing import Ring

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("seed", range(3))]

DRAWS = 150

CHANGES_OF_CLOCKS = {
    "Europe/Berlin": datetime(2027, 10, 31, 1, tzinfo=UTC),
    "America/New_York": datetime(2027, 3, 14, 7, tzinfo=UTC),
    "Australia/Lord_Howe": datetime(2027, 4, 3, 15, tzinfo=UTC),  # by half an hour
    "Pacific/Apia": datetime(2011, 12, 30, 10, tzinfo=UTC),  # by a day
    "Europe/London": datetime(1847, 12, 1, tzinfo=UTC),  # by 75 seconds
    "UTC": datetime(1970, 1, 1, tzinfo=UTC),
}


def zoned(r):
    """A time near a change of the clocks. It may be in the repeated or in the skipped hour."""
    name, change = r.choice([*CHANGES_OF_CLOCKS.items()])
    moment = change.astimezone(ZoneInfo(name)) + timedelta(minutes=r.randint(-90, 90))
    return moment.replace(fold=r.randrange(2), microsecond=r.choice((0, 1, 999_999)))


def decimal(r):
    digits = r.choices(range(10), k=r.choice((1, 1, 3, 30, 4300, 4301, 6000)))
    finite = Decimal((r.randrange(2), digits, r.choice((0, -2, 7, -(10**9), 10**9))))
    return r.choice((finite, finite, Decimal("Infinity"), Decimal("-Infinity"), Decimal("-0.0")))


STORED = {
    type(None): lambda r: None,
    bool: lambda r: r.random() < 0.5,
    int: lambda r: r.choice((1, -1)) * 2 ** r.choice((0, 53, 63, 64, 20_000)) + r.randint(-1, 1),
    float: lambda r: r.choice((-0.0, math.inf, math.nan, *struct.unpack("d", r.randbytes(8)))),
    str: lambda r: "".join(r.choices(["$set", "\0", "\n", "é", "\u2028", "\U0001f600"], k=2)),
    bytes: lambda r: r.randbytes(r.randrange(3)),
    date: lambda r: date.fromordinal(r.choice((1, 740_000, date.max.toordinal()))),
    datetime: lambda r: r.choice(
        (zoned(r), zoned(r), zoned(r).astimezone(timezone(timedelta(minutes=r.randint(-99, 99)))))
    ),
    Decimal: decimal,
    UUID: lambda r: UUID(int=r.getrandbits(128)),
}


class Status(Enum):
    OPEN = "open"
    PAID = 2


ODD = {
    str: lambda r: "\ud800",
    Decimal: lambda r: Decimal(r.choice(("NaN", "sNaN"))),
    datetime: lambda r: zoned(r).replace(tzinfo=r.choice((None, timezone(timedelta(seconds=5))))),
    time: lambda r: zoned(r).timetz().replace(tzinfo=r.choice((None, UTC, ZoneInfo("Asia/Baku")))),
    timedelta: lambda r: timedelta(microseconds=r.randint(-99, 99) ** 9),
    Fraction: lambda r: Fraction(r.randint(-9, 9), 7),
    Status: lambda r: r.choice([*Status]),
    complex: lambda r: complex(1, r.random()),
}
"""A plain bucket refuses most of these."""


def atom(r, odd_share):
    """A class, and a value of it."""
    kind, draw = r.choice([*(ODD if r.random() < odd_share else STORED).items()])
    return kind, draw(r)


def drawn(r, depth=3, odd_share=0.03):
    """A type, and a value of it."""
    if not depth or r.random() < 0.3:
        return atom(r, odd_share)
    kind, first = drawn(r, depth - 1, odd_share)
    other_kind, other = drawn(r, depth - 1, odd_share)
    key_kind, key = atom(r, odd_share)
    if isinstance(key, Decimal) and key.is_snan():  # it has no hash
        return key_kind, key
    return r.choice(
        (
            (list[kind], [first] * r.randrange(3)),
            (tuple[kind, other_kind], (first, other)),
            (dict[key_kind, kind], {key: first}),
            (dict[str, Any], {"$set": first, "b": other}),
            (set[key_kind], {key}),
            (set[tuple[int, key_kind]], {(1, key), (2, key)}),
        )
    )


def exact(value):
    """A form that is equal only for the same value. ``==`` ignores zones, signs and classes."""
    match value:
        case dict():
            return dict, [*map(exact, value.items())]
        case list() | tuple():
            return type(value), [*map(exact, value)]
        case set():
            return set, sorted(map(exact, value), key=repr)
        case int():
            return type(value), hex(value)
        case datetime() | time() if not isinstance(value.tzinfo, ZoneInfo):
            return type(value), value.isoformat()
    return type(value), repr(value)


@pytest.fixture
def kv():
    with Ring(1, partitions=8) as ring:
        yield ring[0]


def put_all(bucket, seed):
    """The exact forms of the values that were not refused, by key."""
    r, stored = Random(seed), {}
    for key in map(str, range(DRAWS)):
        _, value = drawn(r)
        try:
            bucket.put(key, value)
        except SerializationError:
            assert key not in bucket
        else:
            stored[key] = exact(value)
    assert DRAWS / 2 < len(stored) < DRAWS
    return stored


def items_of(bucket):
    return {key: exact(value) for key, value in bucket.items()}


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_a_value_comes_back_or_is_refused(kv, kind, seed):
    bucket = getattr(kv, kind)("values")
    stored = put_all(bucket, seed)
    assert {key: exact(bucket[key]) for key in stored} == items_of(bucket) == stored


def test_a_value_of_the_supported_types_is_never_refused(kv, seed):
    r = Random(seed)
    for _ in range(DRAWS):
        _, value = drawn(r, odd_share=0)
        kv.put("value", value)
        assert exact(kv["value"]) == exact(value)


@dataclass
class Holder:
    content: Any


def test_a_typed_value_comes_back_or_is_refused(kv, seed):
    r, stored = Random(seed), 0
    for _ in range(DRAWS):
        kind, value = drawn(r, odd_share=0.3)
        is_held = r.random() < 0.3
        bucket = kv.bucket("typed", type=Holder if is_held else kind)
        try:
            bucket.put("value", Holder(value) if is_held else value)
        except SerializationError:
            continue
        stored += 1
        back = bucket["value"]
        assert exact(back.content if is_held else back) == exact(value)
    assert DRAWS / 2 < stored < DRAWS


def test_a_cached_function_tells_its_arguments_apart_and_returns_its_result(kv, seed):
    r, calls = Random(seed), []

    @kv.cached(name="echo")
    def echo(value):
        calls.append(value)
        return value

    returned = 0
    for _ in range(DRAWS):
        _, value = drawn(r, depth=r.randrange(3))
        try:
            first = echo(value)
        except (SerializationError, UsageError):
            continue
        returned += 1
        calls.clear()
        assert exact(first) == exact(echo(value)) == exact(value)
        assert not calls
    assert returned > DRAWS / 2


@pytest.mark.parametrize("format", ["jsonl", "cbor"])
def test_an_export_and_its_import_change_no_value(format, seed):
    file = io.BytesIO()
    with dynamokv.join(partitions=8) as old, dynamokv.join(partitions=8) as new:
        plain, atomic = put_all(old.bucket("plain"), seed), put_all(old.atomic("atomic"), ~seed)
        export_to(old, file, format=format)
        file.seek(0)
        import_from(new, file, format=format)
        assert items_of(new.bucket("plain")) == plain
        assert items_of(new.atomic("atomic")) == atomic
