"""Expired values are freed while a member is away, although no bound is near."""

import pytest

from dynamokv import limits
from tests.protocol.eviction.caching import Cache

GRACE = 15.0


@pytest.mark.sampled
@pytest.mark.parametrize("is_atomic", [False, True])
def test_expired_values_are_freed_after_the_grace_period(is_atomic):
    cache = Cache(is_atomic=is_atomic, bounds=(None,) * 3, tombstone_grace=GRACE)
    cache.fill(range(12), evict=False, ttl_ms=1000)
    cache.put("small", 100, ttl_ms=1000), cache.put("lasting")
    cache.put("later", evict=False, ttl_ms=1_000_000)
    machine = cache.cluster.kill(cache.members[2])
    cache.run(GRACE)
    assert len(cache.kept(range(12))) == 12
    cache.run(limits.COLLECT_SECONDS)
    for member in cache.members[:2]:
        keys = [*range(12), "small", "lasting", "later"]
        assert cache.kept(keys, member) == ["small", "lasting", "later"]
    assert cache.count("expired_freed") == 12
    returned = cache.cluster.start(machine)
    cache.run(GRACE + 3 * limits.COLLECT_SECONDS)
    assert [cache.record(key, returned) for key in range(12)] == [None] * 12


def test_the_sweep_gives_way_to_other_work():
    cache = Cache(bounds=(None,) * 3, tombstone_grace=1.0)
    cache.cluster.kill(cache.members[2])
    cache.fill(range(6), ttl_ms=1000)
    for member in cache.members[:2]:
        rate = member.state.load.background_rate
        rate.turn, rate.pause = lambda *_: False, lambda _: 1.0
    cache.run(2 * limits.COLLECT_SECONDS)
    assert len(cache.kept(range(6))) == 6
