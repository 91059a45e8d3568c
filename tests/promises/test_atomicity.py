"""The promises under "Atomicity" whose limits no rule of the simulation reaches."""

from __future__ import annotations

import asyncio

import pytest

from dynamokv import Index, UsageError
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
    ring[0].atomic(name).delete("key")


@pytest.mark.parametrize(
    ("name", "event"),
    [("indexed", nothing), *(("plain", it) for it in (fail_over, cut_power, move, delete))],
)
def test_a_request_is_remembered_for_ten_minutes(name, event):
    with Ring(3, partitions=8, tombstone_grace=1) as ring:
        ring[0].atomic("indexed").create_index(Index("number", field="number"))
        began = ring.seconds
        version = ring[0].atomic(name).put("key", {"number": 0}, request="order 17")
        for number in range(1, 100):
            ring[number % 3].atomic(name).put("key", {"number": number})
        event(ring, name)
        ring.advance(began + 599.5 - ring.seconds)
        bucket = ring[1].atomic(name)
        before = bucket.get("key")
        assert bucket.put("key", {"number": 0}, request="order 17") == version
        with pytest.raises(UsageError):
            bucket.delete("key", request="order 17")
        assert bucket.get("key") == before != {"number": 0}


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
