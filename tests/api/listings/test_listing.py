"""Listing keys: each one that stands still is shown once, whatever the ring does meanwhile."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from itertools import islice
from typing import Any

import pytest

import dynamokv
from dynamokv.testing.ring import Ring

KEYS = [f"user:{number}" for number in range(700)]


@pytest.fixture(scope="module")
def ring() -> Iterator[Ring]:
    """Three members with some keys, of which no test changes any."""
    with Ring(3) as found:
        found[0].batch_put({key: number for number, key in enumerate(KEYS)})
        found[0].batch_put({"other": 1, b"\xff\0": 2, "user:gone": 3})
        found[0].delete("user:gone")
        found[0].bucket("carts").put("ada", ["tea"])
        found[0].bucket(b"\xfe").put("k", 1)
        yield found


@pytest.fixture(params=["member", "client"])
def kv(request: pytest.FixtureRequest, ring: Ring) -> Any:
    return ring[1] if request.param == "member" else ring.client()


def test_all_keys_are_shown_once(kv: Any) -> None:
    shown = list(kv)
    assert len(shown) == len(KEYS) + 2
    assert set(shown) == {*KEYS, "other", b"\xff\0"}
    assert list(kv.keys()) == shown
    assert bool(kv)


def test_a_prefix_selects_keys(kv: Any) -> None:
    assert set(kv.keys("user:")) == set(KEYS)
    assert set(kv.keys("user:69")) == {key for key in KEYS if key.startswith("user:69")}
    assert list(kv.keys("nothing")) == []


def test_with_a_prefix_of_bytes_all_keys_are_bytes(kv: Any) -> None:
    assert set(kv.keys(b"")) == {key.encode() for key in KEYS} | {b"other", b"\xff\0"}
    assert list(kv.keys(b"\xff")) == [b"\xff\0"]


def test_a_listing_goes_on_after_a_key(ring: Ring, kv: Any) -> None:
    """In another process, and after the key was deleted."""
    shown = list(ring[0].keys())
    first = list(islice(kv.keys(), 300))
    assert first == shown[:300]
    assert list(kv.keys(after=first[-1])) == shown[300:]
    assert list(kv.keys("user:", after=first[-1])) == [
        key for key in shown[300:] if str(key).startswith("user:")
    ]
    assert set(shown[300:]) <= set(kv.keys(after="user:gone")) | set(shown)
    assert list(kv.keys(after=shown[-1])) == []


@pytest.mark.slow
def test_items_have_the_values(kv: Any) -> None:
    assert dict(kv.items("user:")) == {key: number for number, key in enumerate(KEYS)}
    assert dict(kv)["other"] == 1
    after = list(islice(kv.keys("user:"), 5))[-1]
    assert list(kv.items("user:", after=after)) == list(islice(kv.items("user:"), 5, None))


def test_a_bucket_shows_its_own_keys(kv: Any) -> None:
    carts = kv.bucket("carts")
    assert list(carts) == ["ada"]
    assert list(carts.items()) == [("ada", ["tea"])]
    assert carts.estimated_count() == 1
    assert kv.buckets() == carts.buckets() == ["carts", b"\xfe"]


def test_the_keys_are_counted(kv: Any) -> None:
    assert kv.estimated_count() == len(KEYS) + 2
    with pytest.raises(TypeError):
        len(kv)


def test_the_asynchronous_twins(ring: Ring) -> None:
    async def listed(kv: Any) -> None:
        assert {key async for key in kv} == {*KEYS, "other", b"\xff\0"}
        shown = [key async for key in kv.keys("user:")]
        assert [key async for key in kv.keys("user:", after=shown[99])] == shown[100:]
        assert len([item async for item in kv.items("user:")]) == len(KEYS)
        assert await kv.buckets() == ["carts", b"\xfe"]
        assert await kv.estimated_count() == len(KEYS) + 2

    for place in (ring[0], ring.client()):
        asyncio.run(listed(place.asynchronous))


@pytest.mark.parametrize("wrong", [None, 1, ["user:"], "\ud800"])
def test_wrong_arguments_are_refused_at_once(kv: Any, wrong: Any) -> None:
    with pytest.raises(dynamokv.InvalidKey):
        kv.keys(wrong)
    if wrong is not None:
        with pytest.raises(dynamokv.InvalidKey):
            kv.items(after=wrong)


def test_what_get_does_not_return_is_not_shown() -> None:
    with Ring(3) as ring:
        kv = ring[0]
        kv.put("short", 1, ttl=5)
        kv.put("long", 1, ttl=500)
        seen = kv.read("both").context
        kv.put("both", 1, context=seen)
        kv.delete("both", context=seen)
        assert set(kv) == {"short", "long"}
        ring.advance(10)
        assert set(kv) == {"long"}
        assert set(kv.bucket("b", resolver="union")) == set()
        every = kv.bucket("b", resolver="union")
        seen = every.read("both").context
        every.put("both", [1], context=seen)
        every.delete("both", context=seen)
        assert every.get("both") == [1]
        assert list(every) == ["both"]
        assert list(kv.bucket("b")) == []


def test_large_buckets_are_skipped() -> None:
    with Ring(1, partitions=2) as ring:
        kv = ring[0]
        for bucket in "abc":
            kv.bucket(bucket).batch_put({f"k{number}": 1 for number in range(900)})
        kv.batch_put({f"k{number}": 1 for number in range(900)})
        assert kv.buckets() == ["a", "b", "c"]
        assert list(kv.bucket("b").keys("k89")) != []


@pytest.mark.slow
def test_one_owner_may_be_down() -> None:
    with Ring(3) as ring:
        ring[0].batch_put(dict.fromkeys(KEYS[:100], 1))
        ring.crash(ring[2])
        assert set(ring[0]) == set(ring.client()) == set(KEYS[:100])
        ring.crash(ring[1])
        with pytest.raises(dynamokv.Unavailable):
            list(ring[0])


def test_a_member_that_missed_writes_hides_none() -> None:
    with Ring(3) as ring:
        a, b, c = ring
        a.batch_put(dict.fromkeys(KEYS[:50], 1))
        ring.partition([a, b], [c])
        a.batch_put(dict.fromkeys(KEYS[50:100], 1))
        a.batch_delete(KEYS[:25])
        ring.heal()
        assert set(c) == set(a) == set(KEYS[25:100])


@pytest.mark.slow
def test_the_ring_may_grow_and_shrink_meanwhile() -> None:
    with Ring(3) as ring:
        ring[0].batch_put(dict.fromkeys(KEYS, 1))
        listing, shown = ring[0].keys(), list[Any]()
        for change in (ring.add, ring.add, lambda: ring[1].leave()):
            shown += islice(listing, 170)
            change()
        shown += listing
        assert len(shown) == len(KEYS)
        assert set(shown) == set(KEYS)


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_a_star_in_a_prefix_is_an_ordinary_character(node, kind):
    """It raised if no key began with the prefix, which users may have typed."""
    bucket = getattr(node, kind)("stars")
    items = bucket.ordered("user:1")
    bucket["user:1"] = items["user:1"] = 1
    listings = bucket.keys, bucket.items, bucket.partition_keys, items.keys, items.items
    assert [[*it("user:*")] for it in listings] == [[]] * 5
    assert (bucket.clear("user:*"), items.clear("user:*")) == (0, 0)
    bucket["user:*"] = items["user:*"] = bucket.ordered("user:*")["tea"] = 1
    assert [len([*it("user:*")]) for it in listings] == [1] * 5


def test_the_prefix_of_a_query_may_have_a_star(node):
    users = node.atomic("patterns of queries")
    users.create_index(dynamokv.Index("city", field="city", sort_by="name"))
    users["ada"] = {"city": "London", "name": "Ada"}
    assert list(users.query("city", "London", prefix="A*")) == []
