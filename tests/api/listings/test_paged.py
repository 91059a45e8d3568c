"""No listing hands out a value after its expiry, however slow its caller is."""

import asyncio

import pytest

from dynamokv import Index
from dynamokv.testing import Ring
from tests.support.indexed import indexed

KEYS = [f"{it:02}" for it in range(12)]
INDEXES = [Index("key", field="key", sort_by="number")]


def put(bucket, key, ttl):
    bucket.put(key, {"key": "all", "number": int(key)}, ttl=ttl)


def items(bucket):
    return bucket.items()


def keys(bucket):
    return bucket.keys()


BUCKETS = {
    "ordinary": (lambda kv: kv.bucket("b"), put),
    "ordered": (lambda kv: kv.bucket("b").ordered("p"), put),
    "atomic": (lambda kv: indexed(kv, "b", INDEXES), put),
    "atomic items": (lambda kv: kv.atomic("b").ordered("p"), put),
    "sets": (lambda kv: kv.sets("b"), lambda it, key, ttl: it.add(key, 1, ttl=ttl)),
    "counters": (lambda kv: kv.counters("b"), lambda it, key, ttl: it.incr(key, ttl=ttl)),
}
LISTINGS = [
    *((kind, items) for kind in BUCKETS),
    *((kind, keys) for kind in BUCKETS if kind != "ordered"),
    ("ordered", lambda it: it.items(reverse=True)),
    ("atomic", lambda it: it.query("key", "all")),
    ("atomic", lambda it: it.query("key", "all", reverse=True)),
]


@pytest.fixture
def ring():
    with Ring(1, partitions=2) as ring:
        yield ring


def key_of(result):
    return result[0] if type(result) is tuple else getattr(result, "key", result)


@pytest.mark.parametrize(("kind", "listing"), LISTINGS)
def test_what_expires_during_the_loop_is_left_out(ring, kind, listing):
    """A mailer sent offers minutes after their end, from a page that it had read before."""
    open_bucket, write = BUCKETS[kind]
    bucket = open_bucket(ring[0])
    for key in KEYS:
        write(bucket, key, 5 if int(key) % 3 else 600)
    first, *others = map(key_of, listing(bucket))
    found = listing(bucket)
    assert key_of(next(found)) == first
    ring.advance(6)
    assert [*map(key_of, found)] == [it for it in others if not int(it) % 3]


def test_so_it_is_with_asyncio_and_after_a_test_for_results(ring):
    ring[0].batch_put(dict.fromkeys(KEYS), ttl=5)

    async def slowly():
        await anext(found := ring[0].asynchronous.items())
        ring.advance(6)
        return [it async for it in found]

    assert (tested := ring[0].items())
    assert asyncio.run(slowly()) == [*tested] == []


@pytest.mark.parametrize("kind", ["ordinary", "ordered", "atomic", "atomic items"])
def test_a_key_that_was_renewed_meanwhile_is_kept(ring, kind):
    bucket = BUCKETS[kind][0](ring[0])
    bucket.batch_put(dict.fromkeys(KEYS, "old"), ttl=5)
    first, _ = next(found := bucket.items())
    bucket.batch_put(dict.fromkeys(KEYS, "new"), ttl=600)
    ring.advance(6)
    rest = [*found]
    assert sorted([first, *(key for key, _ in rest)]) == KEYS
    assert all(value == "new" for _, value in rest)


def test_a_range_still_fills_its_limit(ring):
    bucket = ring[0].ordered("p")
    for key in KEYS:
        bucket.put(key, 1, ttl=5 if key in ("01", "02") else None)
    next(found := bucket.items(limit=4))
    ring.advance(6)
    assert [key for key, _ in found] == ["03", "04", "05"]
