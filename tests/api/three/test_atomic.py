"""Atomic buckets, by way of three members and a client."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from typing import Any

import pytest

import dynamokv
from dynamokv import AtomicBucket, UsageError, ValueTooLarge
from dynamokv.testing import Ring
from tests import waiting
from tests.support.ports import free_ports

Store = dynamokv.Node | dynamokv.Client


@pytest.mark.slow
def test_increments_of_all_members_at_once_are_all_counted(members: list[dynamokv.Node]) -> None:
    """A recipe with ``update()`` counted 148 of 300."""
    buckets = [member.atomic("visits") for member in members]
    with ThreadPoolExecutor(12) as pool:
        told = list(pool.map(lambda bucket: bucket.incr("page"), buckets * 100))
    assert sorted(told) == list(range(1, 301))
    assert buckets[0].get("page") == 300


@pytest.mark.slow
def test_a_key_is_added_once(members: list[dynamokv.Node]) -> None:
    buckets = [member.atomic() for member in members]
    for number in range(20):
        with ThreadPoolExecutor(3) as pool:
            added = list(pool.map(AtomicBucket.add, buckets, [f"lock {number}"] * 3, [1] * 3))
        assert sum(added) == 1


def test_the_calls(kv: Store) -> None:
    stock = kv.atomic(f"stock of {type(kv).__name__}")
    assert (stock.get("a"), stock.get("a", 5), stock.read("a").exists) == (None, 5, False)
    assert stock.put("a", {"is": "there"}) == stock.read("a").version
    assert stock.get("a") == {"is": "there"}
    assert stock.delete("a")
    assert not stock.delete("a")
    assert stock.add("a", 3)
    assert not stock.add("a", 4)
    assert stock.decr("a", 5) == -2
    assert stock.incr("b", default=10) == 11
    version = stock.read("b").version
    assert stock.compare_and_set("b", "new", version)
    assert not stock.compare_and_set("b", "newer", version)
    assert (stock.pop("b"), stock.pop("b", "gone")) == ("new", "gone")
    stock.put("d", 1, ttl=50)
    assert stock.expire("d", 5_000)
    assert 4_000 < (stock.read("d").ttl or 0) < 5_001
    assert stock.expire("d")
    assert stock.read("d").ttl is None
    assert not stock.expire("e")
    assert stock.update("c", lambda value: [*value, 1], default=[]) == [1]
    assert stock.update("c", lambda value: [*value, 2]) == [1, 2]
    assert repr(stock.read("c")).startswith("AtomicEntry(value=[1, 2], version=")


@pytest.mark.sampled
def test_its_keys_are_listed(kv: Store) -> None:
    stock = kv.atomic(f"listed by {type(kv).__name__}")
    for number in range(30):
        stock.add(f"key {number}", number)
    stock.add("other", 1)
    stock.delete("key 7")
    listed = list(stock.keys("key"))
    assert sorted(listed) == sorted(f"key {number}" for number in range(30) if number != 7)
    assert list(stock.keys("key", after=listed[10])) == listed[11:]
    assert set(stock) == {*listed, "other"}


def test_it_is_a_namespace_of_its_own(kv: Store) -> None:
    name = type(kv).__name__
    kv.put("k", "plain")
    kv.bucket(name).put("k", "in a bucket")
    assert kv.atomic().get("k") is None
    assert kv.atomic(name).get("k") is None
    kv.atomic(name).put("k", "atomic")
    assert (kv.get("k"), kv.bucket(name).get("k")) == ("plain", "in a bucket")


@pytest.mark.slow
def test_a_value_ends(kv: Store) -> None:
    keys = kv.atomic(f"ends {type(kv).__name__}", ttl=2)
    keys.put("a", 1)
    assert 0 < (keys.read("a").ttl or 0) <= 2
    assert keys.incr("window", ttl=2) == 1
    assert keys.incr("window", ttl=60) == 2
    assert keys.update("a", lambda value: value + 1, ttl=60) == 2
    waiting.until(lambda: keys.get("a") is None, "the end of a value")
    waiting.until(lambda: keys.get("window") is None, "the end of a counter")
    assert keys.add("a", 5)


def test_a_repeated_call_is_applied_once(kv: Store) -> None:
    keys = kv.atomic(f"once {type(kv).__name__}")
    assert [keys.incr("a", request="order 17") for _ in range(3)] == [1, 1, 1]
    assert keys.incr("a", request=b"order 18") == 2


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda keys: keys.incr("text"), "its value is not an integer"),
        (lambda keys: keys.incr("a", 1.5), "delta must be a 64-bit integer"),
        (lambda keys: keys.incr("a", 1 << 63), "delta must be a 64-bit integer"),
        (lambda keys: keys.incr("a", default=True), "default must be"),
        (lambda keys: keys.compare_and_set("a", 1, -1), "version must be"),
        (lambda keys: keys.compare_and_set("a", 1, "1"), "version must be"),
        (lambda keys: keys.put("a", 1, request=""), "request must be a non-empty str"),
        (lambda keys: keys.put("a", 1, request=5), "request must be a non-empty str"),
        (lambda keys: keys.put("a", 1, ttl=0), "ttl must be a positive number"),
    ],
)
def test_mistakes(kv: Store, call: Any, message: str) -> None:
    keys = kv.atomic("mistakes")
    keys.put("text", "text")
    with pytest.raises(UsageError, match=message):
        call(keys)
    with pytest.raises(ValueTooLarge):
        keys.put("a", bytes(1 << 20))


def test_large_integers_are_values_like_others(kv: Store) -> None:
    keys = kv.atomic("large")
    for number in (1 << 63, -(1 << 63), 1 << 80, True):
        keys.put("a", number)
        assert keys.get("a") == number
        assert type(keys.get("a")) is type(number)


def test_the_asyncio_twin(members: list[dynamokv.Node]) -> None:
    async def run() -> None:
        async with dynamokv.DistributedKVStore(nodes=[members[0].address]) as kv:
            keys = kv.atomic("asyncio")
            told = await asyncio.gather(*(keys.incr("a") for _ in range(100)))
            assert sorted(told) == list(range(1, 101))
            assert await keys.pop("a") == 100
            assert await keys.add("a", 1)
            assert await keys.update("a", lambda value: value + 1) == 2
            assert [key async for key in keys] == ["a"]

    asyncio.run(run())


@pytest.mark.slow
def test_a_counter_goes_on_without_its_first_owner(tmp_path_factory: Any) -> None:
    """Each of three members in turn is away, and no count is lost or doubled."""
    folder, addresses = (
        tmp_path_factory.mktemp("turns"),
        [f"127.0.0.1:{port}" for port in free_ports(3)],
    )

    def join(number: int) -> dynamokv.Node:
        return dynamokv.join(addresses[number], seeds=addresses, data_dir=folder / str(number))

    with ThreadPoolExecutor(3) as pool:
        nodes = list(pool.map(join, range(3)))
    try:
        expected = 0
        for away in range(3):
            nodes[away].close()
            others = cycle(node for node in nodes if node is not nodes[away])
            for key in ("a", "b", "c", "d"):
                for _ in range(3):
                    next(others).atomic().incr(key)
            expected += 3
            nodes[away] = join(away)
            assert [nodes[away].atomic().get(key) for key in "abcd"] == [expected] * 4
    finally:
        for node in nodes:
            node.close()


def test_a_missing_version_or_a_wrong_delta_is_refused_and_writes_nothing():
    """``compare_and_set`` with the version None wrote without a condition."""
    with Ring(1) as ring:
        stock = ring[0].atomic("stock")
        stock.put("lamp", 5)
        with pytest.raises(dynamokv.UsageError, match="version"):
            stock.compare_and_set("lamp", 1, None)
        for delta in ("2", True):
            with pytest.raises(dynamokv.UsageError, match="delta"):
                stock.decr("lamp", delta)
        assert stock.get("lamp") == 5
