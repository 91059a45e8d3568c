"""``sort_key`` sorts as its tuple does."""

from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag
from itertools import pairwise
from math import inf, nan
from random import Random
from uuid import UUID

import pytest

from dynamokv import InvalidKey, sort_key, sort_key_parts
from dynamokv.api.ordered.sort_keys import begins_like_sort_key

NOON = datetime(2027, 1, 2, 12, tzinfo=UTC)

PARTS = {
    "text": lambda r: "".join(r.choices('\0 !"$%02a~é\U0001f600', k=r.randrange(3))),
    "bytes": lambda r: bytes(r.choices(b"\0!\xff", k=r.randrange(3))),
    "int": lambda r: r.randint(-12, 12) * 10 ** r.choice((0, 1, 2, 40)) + r.randrange(2),
    "float": lambda r: r.choice(
        (0.0, -0.0, inf, -inf, 5e-324, r.uniform(-2, 2) * 1e300, r.random())
    ),
    "number": lambda r: r.choice((int, float, Decimal))(r.randint(-900, 900) / 8),
    "date": lambda r: date(r.choice((9, 2027)), r.randint(1, 12), 1),
    "time": lambda r: (NOON + timedelta(seconds=r.randint(-9, 9) ** 7 / 4)).astimezone(
        timezone(timedelta(hours=r.randint(-11, 11)))
    ),
    "span": lambda r: timedelta(microseconds=r.randint(-20, 20) ** 7),
    "uuid": lambda r: UUID(int=r.getrandbits(r.choice((4, 128)))),
    "tuple": lambda r: tuple(r.choices(("", "a"), k=2)),
}


@pytest.mark.parametrize("kind", PARTS)
def test_keys_sort_as_their_tuples(kind):
    random, draw = Random(kind), PARTS[kind]
    rows = sorted(tuple(draw(random) for _ in range(random.randint(1, 3))) for _ in range(300))
    for low, high in pairwise(rows):
        first, second = sort_key(low).encode(), sort_key(high).encode()
        assert (first == second) if low == high else (first < second), (low, high)
        assert second.startswith(first) == (high[: len(low)] == low)


def test_the_encoding_never_changes():
    assert sort_key(42, -0.5, 0, inf, -inf) == "p501.42!n500.4~!o!q!m!"
    assert sort_key("a b", b"\1", ("c",), timedelta(seconds=1)) == "sa$20b!b01!sc!dp506.1!"
    assert sort_key(NOON, NOON.date()) == "t2027-01-02T12:00:00.000000!t2027-01-02!"
    assert sort_key(UUID(int=1)) == "u00000000-0000-0000-0000-000000000001!"


def test_a_tuple_is_a_prefix_of_the_keys_that_begin_with_it():
    assert sort_key(("a", "b"), 1).startswith(sort_key(("a", "b")))


def test_dates_bound_the_times_of_a_day():
    assert sort_key(date(2027, 1, 2)) < sort_key(NOON.replace(hour=0), 1)
    assert sort_key(NOON, 1) < sort_key(date(2027, 1, 3))


@pytest.mark.parametrize(
    ("part", "cure"),
    [
        ((), "at least one"),
        (None, "NoneType"),
        ([1], "tuple"),
        (nan, "NaN"),
        (Decimal("1e500"), "499"),
        (NOON.replace(tzinfo=None), "time zone"),
        (datetime.min.replace(tzinfo=timezone.max), "UTC"),
    ],
)
def test_a_part_without_an_order_is_refused(part, cure):
    with pytest.raises(InvalidKey, match=cure):
        sort_key(part)


@pytest.mark.parametrize("kind", [it for it in PARTS if it != "tuple"])
def test_a_key_is_turned_back_into_its_parts(kind):
    random = Random(kind)
    for _ in range(100):
        parts = [PARTS[kind](random) for _ in range(random.randint(1, 3))]
        back = sort_key_parts(key := sort_key(*parts))
        assert [*back] == [Decimal(repr(it)) if type(it) is float else it for it in parts]
        assert sort_key(back) == key
        assert begins_like_sort_key(key.encode()[: random.randint(2, 30)])


def test_parts_come_back_flat_and_exact():
    digits = Decimal("-0." + "123" * 20)
    back = sort_key_parts(sort_key((7.0, (digits,)), timedelta.max, NOON).encode())
    assert repr(back) == repr((7, digits, timedelta.max, NOON))
    assert sort_key_parts("t2027-01-02T12:00:00.00000005!") == (NOON,)


@pytest.mark.parametrize(
    "key", ["", "!", "9", "sa", "sa!b", "sa b!", "s$!", "p500.70!", "dq!", "tea!", b"\xff!", 7]
)
def test_another_key_has_no_parts(key):
    with pytest.raises(InvalidKey, match="sort_key"):
        sort_key_parts(key)


@pytest.mark.parametrize("value", ["open", 3, Decimal("1.5"), NOON, UUID(int=1), (1, "a")])
def test_a_member_of_an_enum_stands_for_its_value(value):
    assert sort_key(0, Enum("Kind", {"ONE": value}).ONE, 1) == sort_key(0, value, 1)


def test_flags_sort_by_their_number_and_a_member_without_an_order_is_refused():
    rights = Flag("Rights", "READ WRITE")
    assert sort_key(rights.READ | rights.WRITE) == sort_key(3)
    for value in (None, ()):
        with pytest.raises(InvalidKey):
            sort_key(Enum("Kind", {"NONE": value}).NONE)
