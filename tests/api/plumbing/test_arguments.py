"""Arguments mean what they seem to, or are refused."""

import json
from collections import namedtuple
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import IntEnum
from uuid import UUID

import pytest

import dynamokv
from dynamokv.testing import Ring


class Priority(IntEnum):
    HIGH = 2


@pytest.fixture(scope="module")
def kv():
    with Ring(1, partitions=8) as ring:
        yield ring[0]


@pytest.fixture(params=["bucket", "atomic", "ordered"])
def bucket(kv, request):
    return getattr(kv, request.param)(request.node.name[-60:])


@pytest.mark.parametrize("item", [{"key": "a", "value": 1}, "ab", b"ab", {"a", "b"}], ids=type)
def test_only_pairs_are_unpacked(bucket, item):
    """A batch of records reported success, and had stored their field names."""
    pairs = [["list", 1], namedtuple("Pair", "key value")("tuple", 2)]
    with pytest.raises(dynamokv.UsageError, match="no pair"):
        bucket.batch_put([*pairs, item])
    assert not [*bucket.keys()]
    bucket.batch_put(iter(pairs))
    assert dict(bucket.items()) == {"list": 1, "tuple": 2}


def test_an_error_of_the_callers_generator_is_not_blamed_on_its_pairs(bucket):
    """It became a ``UsageError``, which the caller's ``except`` did not catch."""
    with pytest.raises(json.JSONDecodeError):
        bucket.batch_put((line, json.loads(line)) for line in ["1", "{"])
    for items in (None, [1], [("a", 1, 2)], [([], 1)]):
        with pytest.raises(dynamokv.UsageError, match="batch_put"):
            bucket.batch_put(items)
    assert not [*bucket.keys()]


@pytest.mark.parametrize(
    ("base", "arguments"),
    [
        (datetime, (2027, 1, 2, 3, 4, 5, 6, UTC)),
        (date, (2027, 1, 2)),
        (Decimal, ("1.50",)),
        (UUID, ("1" * 32,)),
    ],
)
def test_a_subclass_comes_back_as_its_base(kv, base, arguments):
    value = type("Subclass", (base,), {})(*arguments)
    kv.put("key", {value: [value]})
    [(key, [item])] = kv.get("key").items()
    assert key == item == value
    assert type(key) is type(item) is base


def test_nanoseconds_are_not_dropped(kv):
    precise = type("Timestamp", (datetime,), {"nanosecond": 1})(2027, 1, 2, tzinfo=UTC)
    with pytest.raises(dynamokv.SerializationError, match="floor"):
        kv.put("key", precise)


def test_an_enum_counts_as_its_integer(kv):
    kv.atomic().put("job", Priority.HIGH)
    kv.counters("jobs").incr("job", Priority.HIGH)
    assert (kv.atomic().incr("job", Priority.HIGH), kv.counters("jobs").get("job")) == (4, 2)


@pytest.mark.parametrize("level", dynamokv.Consistency)
def test_a_level_is_read_as_it_prints(level, monkeypatch):
    """An f-string and JSON write the number of a level, and four of those were refused."""
    with dynamokv.from_url(f"dynamokv://127.0.0.1:1?consistency={level}") as unopened:
        assert unopened.config.consistency is level
    assert dynamokv.NodeConfig(consistency=json.loads(json.dumps(level))).consistency is level
    monkeypatch.setenv("DYNAMOKV_CONSISTENCY", str(level))
    with dynamokv.from_url("dynamokv://127.0.0.1:1") as unopened:
        assert unopened.config.consistency is level


@pytest.mark.parametrize("code", [251, "252", 253, 254])
def test_a_call_takes_the_code_of_a_sloppy_or_regional_level(kv, code):
    kv.put("level", code, consistency=code)
    assert kv.get("level", consistency=code) == code
