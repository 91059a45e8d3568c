"""Arguments mean what they seem to, or are refused."""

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


def test_an_update_changes_a_copy_of_its_default(bucket):
    """One customer's item was in the next one's cart."""
    empty = {"items": []}
    for name in ("ada", "bob"):
        bucket.update(name, lambda cart, it=name: cart["items"].append(it) or cart, default=empty)
    assert (bucket.get("bob"), empty) == ({"items": ["bob"]}, {"items": []})


def test_results_share_no_changeable_default(bucket):
    empty = []
    found = bucket.batch_get(["ada", "bob"], empty)
    found["ada"].append("tea")
    bucket.wait("ada", None, default=empty).value.append("milk")
    assert found["bob"] == empty == []


def test_a_marker_keeps_its_identity(bucket):
    marker = object()
    assert bucket.batch_get(["ada"], marker)["ada"] is marker
    bucket.update("ada", lambda found: found is marker, default=marker)
    assert bucket.get("ada") is True


@pytest.mark.parametrize("item", [{"key": "a", "value": 1}, "ab", b"ab", {"a", "b"}], ids=type)
def test_only_pairs_are_unpacked(bucket, item):
    """A batch of records reported success, and had stored their field names."""
    pairs = [["list", 1], namedtuple("Pair", "key value")("tuple", 2)]
    with pytest.raises(dynamokv.UsageError, match="no pair"):
        bucket.batch_put([*pairs, item])
    assert not [*bucket.keys()]
    bucket.batch_put(iter(pairs))
    assert dict(bucket.items()) == {"list": 1, "tuple": 2}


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


@pytest.mark.parametrize("number", [251, "252", 254])
def test_a_number_is_never_the_code_of_a_level(kv, number):
    with pytest.raises(dynamokv.UsageError, match="up to 250"):
        kv.put("key", 1, consistency=number)
    with pytest.raises(dynamokv.ConfigError, match="up to 250"):
        dynamokv.NodeConfig(consistency=number)
