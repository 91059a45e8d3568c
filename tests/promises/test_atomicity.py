"""The promises under "Atomicity" whose limits no rule of the simulation reaches."""

from __future__ import annotations

import asyncio

import pytest

from dynamokv import Index
from dynamokv.testing import Ring

pytestmark = pytest.mark.slow


def nothing(*_):
    pass


def fail_over(ring, _):
    """Each member is away once, so the key's first owner is too."""
    for member in ring:
        ring.crash(member)
        ring.advance(2)
        ring.heal()


def cut_power(ring, _):
    for member in ring:
        ring.crash(member)
    ring.heal()


def move(ring, _):
    for member in ring.nodes:
        ring.add()
        member.leave()


def delete(ring, name):
    """The tombstone is all that remembers the request."""
    ring[0].atomic(name).delete("key")


@pytest.mark.parametrize("event", [nothing, fail_over, cut_power, move, delete])
@pytest.mark.parametrize(("name", "writes"), [("plain", 64), ("indexed", 32)])
def test_a_request_is_remembered_for_a_minute_and_64_writes(name, writes, event):
    with Ring(3, partitions=8) as ring:
        ring[0].atomic("indexed").create_index(Index("number", field="number"))
        began = ring.seconds
        ring[0].atomic(name).put("key", {"number": 0}, request="order 17")
        for number in range(1, writes - 1):
            ring[number % 3].atomic(name).put("key", {"number": number})
        event(ring, name)
        ring.advance(began + 59.5 - ring.seconds)
        bucket = ring[1].atomic(name)
        if event is not delete:  # A write drops the requests that are too old.
            bucket.put("key", {"number": writes})
        before = bucket.get("key")
        bucket.put("key", {"number": 0}, request="order 17")
        assert bucket.get("key") == before != {"number": 0}


@pytest.mark.parametrize("key", ["a", "z"], ids=["the primary", "another key"])
def test_a_transaction_counts_as_two_writes_at_most(key):
    """The manual counted it as one, so a retry after 32 transactions was applied again."""
    with Ring(3, partitions=8) as ring:
        bucket = ring[0].atomic("stock")
        bucket.incr(key, request="order 17")
        for _ in range(31):
            ring[1].transact(lambda tx: [tx[ring[1].atomic("stock")].incr(it) for it in (key, "m")])
        bucket.incr(key)
        assert (bucket.incr(key, request="order 17"), bucket.get(key)) == (1, 33)


@pytest.mark.asyncio
async def test_of_all_processes_that_miss_at_once_one_computes():
    runs = []

    def cached_at(kv):
        @kv.cached(name="price")
        async def price():
            runs.append(kv)
            for _ in range(10):  # Meanwhile the others arrive.
                await kv.get("prices")
            return len(runs)

        return price

    with Ring(3, partitions=8) as ring:
        functions = [cached_at(it.asynchronous) for it in (*ring, ring.client())]
        assert await asyncio.gather(*(it() for it in functions * 3)) == [1] * 12
    assert len(runs) == 1
