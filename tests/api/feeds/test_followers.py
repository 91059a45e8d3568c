"""Followers: acknowledgements, shared queues, takeovers, waiting, and bad input."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynamokv
from dynamokv import ClosedError, QuorumError, UsageError
from dynamokv.api.feeds import queue_readers
from dynamokv.api.feeds.queues import Feed
from dynamokv.testing import Ring
from tests.api.feeds.following import drained, feed_of, story
from tests.waiting import until

KEYS = {f"k{it}": it for it in range(24)}


def keys(batch):
    return {it.key for it in batch}


def test_asking_for_the_next_batch_acknowledges_and_closing_does_not(orders):
    orders["a"] = 1
    with orders.changes("search") as follower:
        assert keys(next(follower)) == {"a"}
    with orders.changes("search") as follower:
        assert keys(follower.get()) == {"a"}
        orders["b"] = 2
        assert keys(follower.get()) == {"b"}
    with orders.changes("search") as follower:
        assert keys(follower.get()) == {"b"}
        assert follower.acknowledge()
    assert drained(orders) == []


def test_a_new_loop_gets_the_batch_again_that_an_exception_has_left(orders):
    orders["a"] = 1

    def fail(follower):
        for batch in follower:
            raise KeyError(*keys(batch))

    with orders.changes("search") as follower:
        for _ in range(2):
            with pytest.raises(KeyError, match="a"):
                fail(follower)


def test_a_follower_that_dies_while_deleting_leaves_no_old_change(simulated, orders, monkeypatch):
    def delete_the_last(self, queue, records, delete=Feed.delete):
        yield from delete(self, queue, [*records][-1:])
        raise KeyboardInterrupt

    orders["a"] = "old"
    orders["a"] = "new"
    dying = orders.changes("search", lease=1)
    assert len(dying.get(0)) == 2
    with monkeypatch.context() as patch:
        patch.setattr(Feed, "delete", delete_the_last)
        with pytest.raises(KeyboardInterrupt):
            dying.get(0)
    simulated.advance(1.1)
    assert drained(orders) == []
    assert orders.feeds()[0].changes == 0


def test_followers_share_the_queues_and_get_each_change_once(orders):
    with orders.changes("search") as first, orders.changes("search") as second:
        for follower in first, second, first, second:
            assert follower.get(0) == []
        assert (first.queues, second.queues) == ([0, 2], [1, 3])
        orders.batch_put(KEYS)
        batches = first.get(0), second.get(0)
        assert all(batches)
        assert sorted(it.key for batch in batches for it in batch) == sorted(KEYS)
        assert orders.feeds()[0].followers == 2
        assert second.acknowledge()
        first.close()
        assert keys(second.get(0)) == keys(batches[0])
        assert second.queues == [0, 1, 2, 3]


def test_a_follower_reads_only_the_queues_that_it_names(orders):
    orders.batch_put(KEYS)
    some, rest = drained(orders, queues=[1]), drained(orders, queues=range(4))
    feed = feed_of(orders)
    assert {feed.queue_of(orders._scope.name(it.key)).number for it in some} == {1}
    assert sorted(it.key for it in some + rest) == sorted(KEYS)


def test_a_frozen_follower_loses_its_queues_and_cannot_acknowledge(simulated, orders):
    orders.batch_put(KEYS)
    with orders.changes("search", lease=2) as frozen, orders.changes("search") as heir:
        assert keys(frozen.get(0)) == {*KEYS}
        began = simulated.seconds
        assert keys(heir.get(10)) == {*KEYS}
        assert 1.9 < simulated.seconds - began < 2.2
        assert not frozen.acknowledge()
    assert keys(drained(orders)) == {*KEYS}


def test_an_idle_follower_keeps_its_lease_and_is_woken_at_once(simulated, orders):
    async def write():
        await asyncio.sleep(0)
        await orders.asyncio.put("a", 1)
        return simulated.seconds

    async def main():
        async with orders.asyncio.changes("search", lease=3) as follower:
            assert await follower.get(4.1) == []
            assert (await orders.asyncio.feeds())[0].followers == 1
            batch, written = await asyncio.gather(follower.get(), write())
            return keys(batch), simulated.seconds - written

    assert asyncio.run(main()) == ({"a"}, pytest.approx(0, abs=0.05))


def test_a_batch_and_what_a_follower_keeps_are_bounded(orders, monkeypatch):
    monkeypatch.setattr(queue_readers, "BATCH_BYTES", 3000)
    with Ring(1) as ring:
        bucket = ring[0].atomic("orders")
        bucket.create_feed("search", queues=1)
        for number in range(12):
            bucket[str(number)] = "x" * 1000
            ring.advance(0.1)
        with bucket.changes("search") as follower:
            [reader] = follower._consumer._readers
            sizes = [(len(follower.get(0)), len(reader._read)) for _ in range(5)]
    assert sizes == [(3, 3)] * 4 + [(0, 0)]


@pytest.mark.slow
def test_a_follower_outlasts_a_fault_and_raises_it_at_its_timeout():
    with Ring(3, partitions=4) as ring:
        orders = ring.client().atomic("orders", timeout=1)
        orders.create_feed("search")
        orders["a"] = 1
        with orders.changes("search") as follower:
            ring.crash(ring[0])
            assert keys(follower.get(10)) == {"a"}
            ring.crash(ring[1])
            with pytest.raises(QuorumError):
                follower.get(3)
            ring.restart(ring[0])
            orders.put("b", 2, timeout=30)
            assert "b" in keys(follower.get(30)) | keys(follower.get(1))


@pytest.mark.slow
def test_another_thread_ends_a_loop_and_may_not_share_it():
    with dynamokv.join(partitions=4) as kv, ThreadPoolExecutor(1) as pool:
        orders = kv.atomic("orders")
        orders.create_feed("search")
        follower, seen = orders.changes("search"), []
        loop = pool.submit(lambda: [seen.extend(batch) for batch in follower])
        orders["a"] = 1
        until(lambda: seen and not orders.feeds()[0].changes, "the change is acknowledged")
        with pytest.raises(UsageError, match="one call at a time"):
            follower.get(0)
        follower.close()
        loop.result()
        assert (story(seen), orders.feeds()[0].followers) == ({"a": [(None, 1)]}, 0)
        with pytest.raises(ClosedError):
            follower.get(0)


@pytest.mark.slow
def test_a_call_that_is_cancelled_at_any_point_loses_no_change():
    async def main():
        async with await dynamokv.join_async(partitions=4) as kv:
            orders, seen = kv.atomic("orders"), set()
            await orders.create_feed("search")
            async with orders.changes("search") as follower:
                for key, steps in KEYS.items():
                    await orders.put(key, steps)
                    call = asyncio.create_task(follower.get())
                    for _ in range(steps):
                        await asyncio.sleep(0)
                    call.cancel()
                    await asyncio.wait([call])
                    seen |= set() if call.cancelled() else keys(call.result())
                while batch := await follower.get(0):
                    seen |= keys(batch)
            return seen

    assert asyncio.run(main()) == {*KEYS}


def test_any_message_on_the_channel_is_only_a_hint(client, orders):
    channel = feed_of(orders).channel[1 + len("dynamokv.feeds") :]
    with orders.changes("search") as follower:
        assert follower.get(1) == []
        for message in "text", [[9, b"short"]], [[0, bytes(24)], [99, bytes(24)]], [[[], None]]:
            client.bucket("dynamokv.feeds").publish(channel, message)
            assert follower.get(0.1) == []


@pytest.mark.parametrize(
    "options",
    [{"queues": [4]}, {"queues": []}, {"queues": 2}, {"lease": 0.01}, {"feed_id": "7"}],
    ids=str,
)
def test_a_bad_argument_is_named(orders, options):
    with pytest.raises(UsageError, match=next(iter(options))):
        orders.changes("search", **options)


def test_an_unknown_feed_and_a_part_of_the_bucket_are_refused(client, orders):
    with pytest.raises(UsageError, match=r"\['search'\].*create_feed"):
        orders.changes("serach")
    with pytest.raises(UsageError, match="ordered"):
        orders.ordered("ada").changes("search")
    with pytest.raises(UsageError, match="without tx"):
        client.transact(lambda tx: tx[orders].changes("search"))
