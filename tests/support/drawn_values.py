"""Draws values that are hard to store, with their types. ``r`` is a seeded ``Random``."""

import math
import struct
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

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
