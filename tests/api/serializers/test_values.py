"""Values: what comes back as it went in, and what is refused, with a way out in the message."""

from __future__ import annotations

import datetime as dt
import enum
import json
import math
import random
import sys
import uuid
from collections import OrderedDict, defaultdict, deque
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

import cbor2
import pytest

import dynamokv
from dynamokv import limits
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.serializers.values import CBOR, decode_value, encode_value
from dynamokv.errors import SerializationError, ValueTooLarge

UTC = dt.UTC
PARIS = dt.timezone(dt.timedelta(hours=2))

SAME: list[Any] = [
    None, True, False, 0, 1, -1, 23, 24, 255, 256, 2**31, 2**63, -(2**63), 2**64, -(2**64) - 1,
    10**500, -(10**500), 0.0, -0.0, 1.5, 1e300, 5e-324, math.inf, -math.inf, sys.float_info.max,
    "", "text", "naïve \U0001f600 \x00", "x" * 100_000, b"", b"bytes \x00\xff", b"y" * 100_000,
    [], [1, [2, [3]]], {}, {"a": 1}, {1: "a", "1": "b", b"1": "c", None: "d", 1.5: "e"},
    {"a": {"b": [{"c": None}]}}, set(), {1, "a", b"b", None}, {frozenset({1}), frozenset()},
    {(1, 2), (3,)}, [{"a": {1, 2}}],
    dt.datetime(2026, 1, 2, 3, 4, 5, 678901, tzinfo=UTC),
    dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=PARIS), dt.datetime(1, 1, 1, tzinfo=UTC),
    dt.datetime(9999, 12, 31, 23, 59, 59, 999999, tzinfo=UTC),
    dt.date(2026, 1, 2), dt.date(1, 1, 1), dt.date(9999, 12, 31),
    {dt.date(2026, 1, 2): Decimal("1.10")}, Decimal("0"), Decimal("-1E+400"),
    uuid.UUID(int=0), uuid.UUID(int=2**128 - 1), [uuid.UUID(int=5)] * 3,
    (), (1, (2, [3, ()])), {"a": (1,), "b": [(2,), [3]], "c": {(4, (5,))}, "d": (6, {"e": (7,)})},
    [()] * 1000, [(n, [n]) for n in range(100)], Decimal("9" * 100), Decimal("1E+999999"),
    dt.datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Paris")), Decimal("-Infinity"),
]  # fmt: skip


class Colour(enum.Enum):
    RED = 1


class Size(enum.IntEnum):
    LARGE = 3


class Word(enum.StrEnum):
    YES = "yes"


class Point:
    pass


class Name(str):
    pass


class Pair(NamedTuple):
    one: object
    other: object


@dataclass
class Record:
    number: int


REFUSED: list[Any] = [
    Point(), Point, object(), len, lambda: None, Colour.RED, bytearray(b"a"), memoryview(b"a"),
    range(3), iter([]), 1j, ..., dt.time(1, 2), dt.timedelta(1), dt.datetime(2026, 1, 2),
    [dt.datetime(2026, 1, 2)], {(1, 2): 3}, {frozenset(): 1}, {"a": [Point()]}, {Point()}, "\ud800",
    ["\ud800"], {"\ud800": 1}, Exception("x"), Decimal("NaN"), [Decimal("sNaN")],
    {Decimal("NaN"): 1}, cbor2.undefined, cbor2.CBORSimpleValue(3), cbor2.CBORTag(4, [1, 2]),
    {dt.datetime(2026, 1, 2): 1}, deque([1]), Record(1),
]  # fmt: skip


@pytest.mark.sampled
@pytest.mark.parametrize("value", SAME, ids=lambda value: type(value).__name__)
def test_what_goes_in_comes_out(kv: BlockingStore, key: str, value: Any) -> None:
    kv.put(key, value)
    found = kv.get(key)
    assert type(found) is type(value)
    assert found == value
    assert repr(found) == repr(value) or isinstance(value, (set, dt.datetime))


@pytest.mark.parametrize(
    ("value", "found"),
    [
        (Pair(1, (2, 3)), (1, (2, 3))),
        (frozenset({1}), {1}),
        (Size.LARGE, 3),
        (Word.YES, "yes"),
        (Name("text"), "text"),
        (defaultdict(list, a=[1]), {"a": [1]}),
        (OrderedDict(a=(1,)), {"a": (1,)}),
    ],
)
def test_what_comes_out_as_its_nearest_kin(node: dynamokv.Node, value: Any, found: Any) -> None:
    node.put("kin", value)
    assert node.get("kin") == found == value
    assert type(node.get("kin")) is type(found)


def test_what_is_no_number_stays_none(node: dynamokv.Node) -> None:
    node.put("nan", [math.nan, -math.nan])
    assert all(math.isnan(number) for number in node.get("nan"))


def test_a_moment_is_the_same_in_every_zone(node: dynamokv.Node) -> None:
    moment = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=PARIS)
    node.put("moment", moment)
    assert node.get("moment").utcoffset() == moment.utcoffset()


@pytest.mark.sampled
@pytest.mark.parametrize("value", REFUSED, ids=lambda value: type(value).__name__)
def test_what_would_not_come_back_is_refused(kv: BlockingStore, key: str, value: Any) -> None:
    with pytest.raises(SerializationError, match="cannot be stored") as caught:
        kv.put(key, value)
    assert "serializer=" in str(caught.value)
    assert isinstance(caught.value, ValueError)
    assert key not in kv


def nested(depth: int, kind: str) -> Any:
    value: Any = 1
    for _ in range(depth):
        value = {"k": value} if kind == "dict" else [value]
    return value


def nested_sets(depth: int, innermost: Any) -> Any:
    value: Any = innermost
    for _ in range(depth):
        value = frozenset([value])
    return value


@pytest.mark.parametrize("wrap", [lambda it: it, lambda it: {"at": [it]}, lambda it: {it}])
def test_a_datetime_without_a_time_zone_is_told_how_to_get_one(wrap: Any) -> None:
    with pytest.raises(SerializationError, match=r"needs a time zone: use datetime\.now\(UTC\)"):
        encode_value(wrap(dt.datetime(2026, 1, 2)), CBOR)


@pytest.mark.parametrize("kind", ["list", "dict"])
def test_depth_has_a_limit(node: dynamokv.Node, kind: str) -> None:
    deepest = nested(limits.VALUE_DEPTH_MAX, kind)
    node.put("deep", deepest)
    assert node.get("deep") == deepest
    for depth in (limits.VALUE_DEPTH_MAX + 1, 10_000):
        with pytest.raises(SerializationError, match="nested deeper than 100"):
            node.put("deep", nested(depth, kind))


@pytest.mark.parametrize(
    "innermost",
    [1, Decimal("1.5"), uuid.UUID(int=7), 2**100, dt.datetime(2026, 1, 2, tzinfo=UTC), (),
     Decimal("-0"), Decimal(2**100)],
    ids=lambda value: type(value).__name__,
)  # fmt: skip
def test_whatever_is_accepted_can_be_read_back(innermost: Any) -> None:
    """Sets and some atoms count twice in CBOR. What is stored and never readable is lost."""
    for depth in range(limits.VALUE_DEPTH_MAX - 3, limits.VALUE_DEPTH_MAX + 3):
        value = nested_sets(depth, innermost)
        try:
            data = encode_value(value, CBOR)
        except SerializationError:
            assert depth >= limits.VALUE_DEPTH_MAX
        else:
            assert decode_value(data, CBOR) == value


@pytest.mark.parametrize("innermost", [1, Decimal("1.5"), 2**70])
def test_the_deepest_set_that_is_accepted_can_be_read(node: dynamokv.Node, innermost: Any) -> None:
    """Sets nested a hundred deep were stored and could never be read.

    CBOR encodes a set as a tag around a list, which counts twice in the depth that the decoder
    allows. So the limits for writing and for reading differed.
    """
    deepest = {nested_sets(limits.VALUE_DEPTH_MAX - 1, innermost)}
    node.put("sets", deepest)
    assert node.get("sets") == deepest
    with pytest.raises(SerializationError, match="nested deeper"):
        node.put("sets", [deepest])


def test_random_values_come_back() -> None:
    rng = random.Random(7)
    atoms = [value for value in SAME if not isinstance(value, (list, dict, set, tuple))]

    def make(depth: int) -> Any:
        kind = rng.randrange(7) if depth else 0
        if kind < 3:
            return rng.choice(atoms)
        if kind == 6:
            return tuple(make(depth - 1) for _ in range(rng.randrange(4)))
        if kind == 3:
            return [make(depth - 1) for _ in range(rng.randrange(4))]
        if kind == 4:
            return {rng.choice(atoms): make(depth - 1) for _ in range(rng.randrange(4))}
        return {rng.choice(atoms) for _ in range(rng.randrange(4))}

    for _ in range(2000):
        value = make(4)
        assert decode_value(encode_value(value, CBOR), CBOR) == value


def test_what_contains_itself_is_refused(kv: BlockingStore, key: str) -> None:
    ring: list[Any] = []
    ring.append(ring)
    loop: dict[str, Any] = {}
    loop["loop"] = loop
    for value in (ring, loop):
        with pytest.raises(SerializationError, match="contains itself"):
            kv.put(key, value)


def test_a_value_changed_afterwards_does_not_change_the_store(node: dynamokv.Node) -> None:
    value = {"list": [1]}
    node.put("copy", value)
    value["list"].append(2)
    assert node.get("copy") == {"list": [1]}
    node.get("copy")["list"].append(3)
    assert node.get("copy") == {"list": [1]}


def test_the_size_has_a_limit_with_a_way_out(kv: BlockingStore, key: str) -> None:
    header = 5  # CBOR's, for a byte string of this length
    largest = bytes(limits.VALUE_BYTES_MAX - header)
    kv.put(key, largest)
    assert kv.get(key) == largest
    with pytest.raises(ValueTooLarge, match="blob store") as caught:
        kv.put(key, largest + b"1")
    assert "1,048,577 bytes" in str(caught.value)
    assert kv.get(key) == largest


class Json:
    """A serializer of the application's own."""

    def dumps(self, value: object, /) -> bytes:
        return json.dumps(value).encode()

    def loads(self, data: bytes, /) -> object:
        return json.loads(data)


class Broken(Json):
    """Fails where it is told to."""

    def __init__(self, gives: object = b"", error: Exception | None = None) -> None:
        self.gives = gives
        self.error = error

    def dumps(self, value: object, /) -> bytes:
        if self.error is not None:
            raise self.error
        return self.gives  # type: ignore[return-value]

    def loads(self, data: bytes, /) -> object:
        raise KeyError("unreadable")


def test_a_serializer_of_your_own() -> None:
    with (
        dynamokv.join(serializer=Json()) as kv,
        dynamokv.connect([kv.address], serializer=Json()) as client,
        dynamokv.connect([kv.address]) as stranger,
    ):
        kv.put("k", {"a": [1, 2]})
        assert client.get("k") == kv.get("k") == {"a": [1, 2]}
        with pytest.raises(SerializationError, match=r"cannot be stored.*your serializer supports"):
            kv.put("k", {1, 2})
        with pytest.raises(SerializationError, match="another serializer"):
            stranger.get("k")
        found = stranger.batch_get(["k", "nothing"], partial=True)
        assert found == {"nothing": None}
        assert isinstance(found.errors["k"], SerializationError)


@pytest.mark.sampled
@pytest.mark.parametrize("gives", [None, "text", 5, bytearray(b"a"), [b"a"]])
def test_a_serializer_that_gives_no_bytes(gives: object) -> None:
    with dynamokv.join(serializer=Broken(gives)) as kv:
        with pytest.raises(SerializationError, match=type(gives).__name__):
            kv.put("k", 1)
        assert kv.get("k", "nothing") == "nothing"


@pytest.mark.parametrize("error", [KeyError("k"), RecursionError(), RuntimeError("no"), OSError()])
def test_a_serializer_that_raises_anything(error: Exception) -> None:
    with dynamokv.join(serializer=Broken(error=error)) as kv:
        with pytest.raises(SerializationError) as caught:
            kv.put("k", 1)
        assert caught.value.__cause__ is error


def test_a_serializer_that_cannot_read_back() -> None:
    with dynamokv.join(serializer=Broken(b"data")) as kv:
        kv.put("k", 1)
        with pytest.raises(SerializationError, match="read back"):
            kv.get("k")
        with pytest.raises(SerializationError, match="read back"):
            kv.get("k", consistency="ONE")
        with pytest.raises(SerializationError, match="read back"):
            kv.read("k")


@pytest.mark.parametrize(
    "size",
    [65_535, 65_536, limits.VALUE_BYTES_MAX - 13, limits.VALUE_BYTES_MAX - 12,
     limits.VALUE_BYTES_MAX - 5],
)  # fmt: skip
def test_large_bytes_are_stored_as_small_ones(size: int) -> None:
    """They are written without cbor2, which copies them several times."""
    value = bytes(size)
    stored = encode_value(value, CBOR)
    item, mark = cbor2.dumps(value), encode_value(b"", CBOR)[1:]
    assert stored == (item + mark if len(item + mark) <= limits.VALUE_BYTES_MAX else item)
    assert decode_value(stored, CBOR) == value


def test_a_large_text_is_no_byte_string() -> None:
    text = "x" * 70_000
    assert decode_value(encode_value(text, CBOR), CBOR) == text


@pytest.mark.parametrize("size", [limits.VALUE_BYTES_MAX - 4, limits.VALUE_BYTES_MAX + 1])
def test_bytes_beyond_the_limit_are_refused(size: int) -> None:
    with pytest.raises(ValueTooLarge):
        encode_value(bytes(size), CBOR)


@pytest.mark.parametrize("microseconds", [5_000_000, 3, -3, -5_000_000, 65_000_000, 60_000_001])
def test_an_offset_of_seconds_is_refused_or_read_back(microseconds):
    """An offset below a minute was stored, and the whole value could never be read again."""
    zone = dt.timezone(dt.timedelta(microseconds=microseconds))
    value = {"at": dt.datetime(2026, 1, 1, tzinfo=zone)}
    try:
        stored = encode_value(value, CBOR)
    except SerializationError:
        assert abs(microseconds) < 60_000_000
    else:
        assert decode_value(stored, CBOR) == value


def test_tuples_stay_in_their_places_in_a_subclass_of_dict():
    """After ``move_to_end``, the list came back as a tuple and the tuple as a list."""

    class LastValues(dict):
        def items(self):
            return [(key, values[-1]) for key, values in super().items()]

    moved = OrderedDict(a=(1,), b=[2])
    moved.move_to_end("a")
    for value in (moved, LastValues(a=[1, (2,)])):
        assert decode_value(encode_value(value, CBOR), CBOR) == value
    with pytest.raises(SerializationError, match="time zone"):
        encode_value(LastValues(a=[dt.datetime.min, 1]), CBOR)


def test_keys_that_differ_only_as_a_subclass_are_refused():
    class Unique(str):
        __hash__ = object.__hash__

    with pytest.raises(SerializationError, match="two keys"):
        encode_value({Unique("a"): 1, Unique("a"): 2}, CBOR)


@pytest.mark.parametrize("wrap", [lambda it: it, lambda it: [it], lambda it: {it: 1}])
def test_a_refused_type_is_named_with_its_module(wrap):
    """The message for ``numpy.bool`` said that a bool cannot be stored, and to store a bool."""
    foreign = type("bool", (), {"__module__": "numpy"})
    with pytest.raises(SerializationError, match=r"numpy\.bool"):
        encode_value(wrap(foreign()), CBOR)
