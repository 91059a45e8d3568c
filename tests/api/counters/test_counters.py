"""Counters that merge, through the API of a simulated ring."""

import asyncio
from contextlib import suppress
from itertools import count
from random import Random

import pytest

import dynamokv
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.records.counters import Count
from dynamokv.testing.ring import Ring
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.api.counter_size import sizes, stored
from tests.support.handles import scope_of, session_of

NUMBERS = count()


@pytest.fixture(scope="module")
def shared():
    with Ring(3, partitions=8) as ring:
        yield ring


@pytest.fixture
def name():
    return f"bucket-{next(NUMBERS)}"


def buckets(ring, **options):
    found = [node.counters("c", **options) for node in ring]
    assert {it.get("k") for it in found} == {0}
    return found


@pytest.mark.parametrize("level", ["ONE", "QUORUM", "ALL", "LOCAL_QUORUM", "SLOPPY_QUORUM", "ANY"])
def test_increments_of_all_members_add_up(shared, name, level):
    for node in [*shared] * 2:
        views = node.counters(name, consistency=level)
        assert views.incr("k", 2**63 - 1) is views.decr("k") is None
    assert views.batch_get(["k", "no"], consistency="ALL") == {"k": 6 * (2**63 - 2), "no": 0}


def test_listings_show_reset_counters_and_no_deleted_ones(shared, name):
    views = shared.client().counters(name)
    for node in shared:
        for key in "a1", "a2", "b", "gone", "zero":
            node.counters(name).incr(key)
    views.delete("gone"), views.reset("zero"), views.reset("never")
    assert dict(views.items()) == {"a1": 3, "a2": 3, "b": 3, "zero": 0}
    assert (views.estimated_count(), "zero" in views, "gone" in views) == (4, True, False)
    first, *rest = views
    assert [*views.keys(after=first)] == rest
    assert (views.clear("a"), sorted(views.keys(b"")), views.clear()) == (2, [b"b", b"zero"], 2)
    views.incr("gone")
    assert dict(views.items()) == {"gone": 1}
    assert len(views.explain("gone")["owners"]) == 3
    assert repr(views) == f"<CounterBucket {name!r}>"


def test_no_other_call_reaches_a_counter(shared, name):
    views, bucket = shared[0].counters(name), shared[0].bucket(name)
    views.incr("k", 5)
    bucket.put("k", "text")
    with pytest.raises(dynamokv.InvalidContext):
        bucket.put("k", 1, context=b"+")
    assert (bucket.clear(), views.get("k")) == (1, 5)


def test_a_value_from_an_earlier_client_is_an_error_until_it_is_deleted(shared, name):
    views = shared[0].counters(name)
    views.incr("k")
    names = [scope_of(views).name("k")]
    session_of(views).call(m.PutRequest(0, 0, 999, 3, False, False, 0, names, [b"text"], []))
    with pytest.raises(dynamokv.SerializationError, match="delete"):
        views.get("k")
    views.delete("k")
    assert views.get("k") == 0


@pytest.mark.parametrize("delta", [1.0, "1", None, True, 2**63, -(2**64)])
def test_a_wrong_delta_is_refused(shared, name, delta):
    views = shared[0].counters(name)
    for call in views.incr, views.decr:
        with pytest.raises(dynamokv.UsageError, match="delta"):
            call("k", delta)
    assert "k" not in views


def test_a_restore_may_be_repeated_and_a_reset_keeps_its_expiry(shared, name):
    views = shared[0].counters(name)
    views.incr("k", 5)
    wanted = Count(2**70, scope_of(views).clock.wall_ms() + 1000)
    for inner in map(Internals, shared):
        inner.run(inner.set_counter(scope_of(views).name("k"), wanted, Consistency.QUORUM))
    assert views.get("k") == 2**70
    views.reset("k"), views.incr("k", ttl=99)
    assert views.get("k") == 1
    shared.advance(1)
    assert "k" not in views


@pytest.mark.slow
@pytest.mark.parametrize("is_shared", [False, True])
def test_concurrent_tasks_of_a_real_member_worker_and_client(tmp_path, is_shared):
    async def work(views):
        await asyncio.gather(*[views.incr(f"k{it % 2}", it) for it in range(2000)])
        assert {it async for it in views.items()} == {("k0", 999_000), ("k1", 1_000_000)}
        assert await views.clear() == 2

    with dynamokv.join(address="127.0.0.1:0", data_dir=tmp_path, shared=is_shared) as kv:
        asyncio.run(work(kv.counters("c").asyncio))
        with dynamokv.connect([kv.address]) as client:
            asyncio.run(work(client.asyncio.counters("c")))
            client.counters("c").incr("k"), kv.counters("c").incr("k")
            assert kv.counters("c").get("k") == 2


@pytest.mark.slow
@pytest.mark.parametrize("level", ["SLOPPY_QUORUM", "ANY"])
def test_fallback_members_count_again_after_they_have_delivered_their_hints(level):
    with Ring(5, partitions=8) as ring:
        views = buckets(ring, consistency=level)
        views[0].incr("k", consistency="ALL")
        others = [it for it in ring if not stored(it)]
        for round in 1, 2:
            ring.partition(others)
            ring.advance(3)
            for it in views * 2:
                it.incr("k")
            with pytest.raises(dynamokv.Unavailable, match="owner"):
                others[0].counters("c").reset("k", consistency=level)
            ring.heal()
            ring.advance(10)
            assert views[0].get("k", consistency="ALL") == 1 + 10 * round


@pytest.mark.slow
def test_a_deleted_total_never_returns_and_its_row_is_collected():
    with Ring(3, partitions=8, tombstone_grace=2) as ring:
        a, b, _ = buckets(ring)
        a.incr("k", 100, consistency="ALL")
        ring.partition([0])
        a.incr("k", 5, consistency="ONE")
        b.delete("k")
        ring.advance(30)
        ring.heal()
        ring.advance(30)
        assert b.get("k") == 5
        b.delete("k")
        ring.advance(30)
        assert not any(map(stored, ring))
        a.incr("k")
        assert b.get("k") == 1


@pytest.mark.slow
def test_reads_under_leases_see_each_change():
    with Ring(3, partitions=8, read_lease=0.5) as ring:
        views = buckets(ring)
        for step in range(1, 30):
            views[step % 3].incr("k") if step % 10 else views[0].reset("k")
            assert {it.get("k") for it in views * 10} == {step % 10}
            assert views[1].batch_get(["k"]) == {"k": step % 10}
            ring.advance(0.1)
        assert views[1].explain("k")["read"]["local"]


@pytest.mark.slow
def test_regions_count_apart_and_add_up():
    with Ring(6, partitions=8, regions=["eu"] * 3 + ["us"] * 3, round_trip=0.05) as ring:
        views = buckets(ring, consistency="LOCAL_QUORUM")
        ring.cut_off("us")
        for it in views:
            it.incr("k")
        assert {it.get("k") for it in views} == {3}
        ring.heal()
        ring.advance(20)
        assert {it.get("k") for it in views} == {6}


@pytest.mark.slow
def test_a_rate_limit_of_the_bucket_refuses_increments_without_counting_them():
    with Ring(1, partitions=8) as ring:
        [views], done = buckets(ring), 0
        ring[0].limit_rate("5/s", bucket="c")
        for _ in range(50):
            with suppress(dynamokv.RateLimited):
                views.incr("k")
                done += 1
        ring.advance(2)
        assert 0 < views.get("k") == done < 50


@pytest.mark.slow
def test_a_member_that_loses_and_regains_a_partition_forgets_no_increment():
    with Ring(3, partitions=8, tombstone_grace=1) as ring:
        views, keys, rng = buckets(ring), [*"abcdefghijkl"], Random(0)
        for change in ring.add, lambda: ring[3].leave(), lambda: None:
            for key in keys:
                for it in rng.sample(views, 3):
                    it.incr(key)
            change()
        assert views[0].batch_get(keys) == dict.fromkeys(keys, 9)


@pytest.mark.slow
def test_a_counter_stays_small_over_crashes():
    largest, _, calm = sizes(30)
    assert largest < 2000
    assert calm < 700
