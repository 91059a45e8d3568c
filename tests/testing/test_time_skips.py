"""A week in the simulated ring: what expires, what stays, and what it costs."""

from datetime import timedelta

import pytest

from dynamokv.testing import Ring, time_skips

pytestmark = pytest.mark.slow

HOUR, DAY, WEEK = 3600, 86_400, 604_800

SHAPES = {
    "one": {"members": 1},
    "three": {},
    "leases": {"read_lease": 1.0},
    "regions": {"members": 6, "regions": ["eu"] * 3 + ["us"] * 3, "round_trip": 0.06},
}


@pytest.fixture(params=SHAPES)
def ring(request):
    with Ring(**SHAPES[request.param]) as ring:
        yield ring


def test_keys_of_every_kind_expire_after_a_week_and_the_ring_stays_healthy(ring):
    kv, steps = ring.client(), []
    plain, atomic = kv.bucket("plain", ttl=WEEK), kv.atomic("atomic", ttl=WEEK)
    buckets = [plain, atomic, plain.ordered("p"), atomic.ordered("p")]
    sets, counters = kv.sets("sets", ttl=WEEK), kv.counters("counters", ttl=WEEK)
    for bucket in buckets:
        bucket.put("key", 1)
    sets.add("key", 1)
    counters.incr("key")
    kv.put("lasting", 1)
    began = ring.seconds
    ring.cluster.watchers.append(lambda *step: steps.append(1))
    ring.advance(timedelta(weeks=1, seconds=-10))
    assert ring.seconds - began == pytest.approx(WEEK - 10, abs=1e-6)
    assert len(steps) < 2000 * len(ring)  # as many as in five minutes
    assert all(it.get("key") for it in (*buckets, sets, counters))
    ring.advance(10)
    assert not any(it.get("key") for it in (*buckets, sets, counters))
    assert kv.get("lasting") == 1
    for node in ring:
        assert node.status()["healthy"]
        assert not node.status()["degraded"]
        assert node.metrics()["counters"]["peers_down"] == 0
        node.put("after", 1, consistency="ALL")


def test_locks_stay_with_holders_that_renew_them(ring):
    """In a ring of one, a lock was collected as expired before its next renewal."""
    ttls = (3, 300, 500, HOUR, WEEK)
    locks = [ring[0].lock(str(ttl), ttl=ttl) for ttl in ttls]
    assert all(lock.acquire() for lock in locks)
    ring.advance(2 * WEEK)
    assert all(lock.held for lock in locks)
    rival = ring.client()
    assert not any(rival.lock(str(ttl)).acquire(timeout=0) for ttl in ttls)


@pytest.mark.parametrize("ttl", [HOUR, WEEK])
@pytest.mark.parametrize("fault", ["crash", "pause", "partition"])
def test_a_lock_expires_one_ttl_after_its_last_renewal(fault, ttl):
    with Ring(3) as ring:
        lost = []
        lock = ring[0].lock("job", ttl=ttl, on_lost=lambda *_: lost.append(1))
        lock.acquire()
        ring.advance(2 * WEEK)
        getattr(ring, fault)([0] if fault == "partition" else 0)
        ring.advance(0.9 * ttl)
        assert not ring[1].lock("job").acquire(timeout=0)
        ring.advance(0.1 * ttl + 1)
        assert ring[1].lock("job").acquire(timeout=0)
        assert not lock.held
        ring.heal()
        ring.advance(5)
        assert lost == [1]
        assert all(node.status()["healthy"] for node in ring)


def test_a_watch_and_a_subscription_outlast_a_week():
    with Ring(3) as ring:
        ring[0].put("key", 1, ttl=DAY)
        watch, news = ring[1].watch("key"), ring[1].subscribe("news")
        assert watch.get(timeout=1).value == 1
        ring.advance(WEEK)
        assert not watch.get(timeout=1).exists
        ring[0].publish("news", "hello")
        message = news.get(timeout=1)
        assert (message.value, message.missed) == ("hello", True)


def test_a_member_that_stays_away_is_removed(monkeypatch):
    monkeypatch.setattr(time_skips, "SIMULATED_SECONDS_MAX", 60)
    with Ring(4, remove_after=90) as ring:
        ring.crash(3)
        ring.advance(WEEK)
        assert len(ring) == 3
