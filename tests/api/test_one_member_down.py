"""No single point of failure: in rings with more members than replicas, every kind of call succeeds
while one member is down, also through members that do not own the key."""

import pytest

from dynamokv.testing.ring import Ring

KEYS = [f"key-{number}" for number in range(12)]


def ordinary_keys(kv, key):
    kv.put(key, 1, ttl=60)
    assert kv.extend(key, 600)
    assert kv.read(key).ttl > 60
    kv.update(key, lambda value: value + 1, resolver="latest")
    assert kv.get(key) == 2
    kv.delete(key)
    assert kv.get(key) is None


def atomic_keys(kv, key):
    atomic = kv.atomic()
    assert atomic.add(key, 1, ttl=60)
    assert atomic.expire(key, 600)
    assert atomic.incr(key) == 2
    assert atomic.pop(key) == 2


def sets_and_locks(kv, key):
    carts = kv.sets("carts")
    with kv.lock(key):
        carts.add(key, "tea")
        assert carts.get(key) == {"tea"}
        carts.discard(key, "tea")


def watches_and_channels(kv, key):
    seen = kv.read(key)
    kv.put(key, "new")
    assert kv.wait(key, seen, timeout=5).value == "new"
    with kv.subscribe(key) as messages:
        kv.publish(key, "news")
        assert messages.get(timeout=5).value == "news"


@pytest.fixture(params=[4, 5])
def stores(request):
    with Ring(request.param) as ring:
        client, (down, *others) = ring.client(), ring
        ring.crash(down)
        ring.advance(10)
        yield [*others, client]


@pytest.mark.slow
@pytest.mark.parametrize(
    "calls", [ordinary_keys, atomic_keys, sets_and_locks, watches_and_channels]
)
def test_calls_of_one_key_succeed(stores, calls):
    for kv in stores:
        for key in KEYS:
            calls(kv, key)


@pytest.mark.sampled
def test_batches_and_listings_succeed(stores):
    for number, kv in enumerate(stores):
        bucket, values = kv.bucket("batch"), dict.fromkeys(KEYS, number)
        bucket.batch_put(values).raise_for_errors()
        assert dict(bucket.batch_get(KEYS)) == values
        assert sorted(bucket.keys()) == sorted(KEYS)
