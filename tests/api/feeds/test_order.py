"""Only committed changes arrive, none is skipped, and those of a key first arrive in order."""

import asyncio

import pytest

from dynamokv.api.feeds import queue_readers, stamps
from dynamokv.api.feeds.queues import BATCH_RECORDS_MAX, RecordPages
from dynamokv.api.feeds.stamps import StampClock
from dynamokv.causality.hlc import time_at
from dynamokv.testing import Ring
from dynamokv.wire.messages.atomic import COMMIT, HOLD
from tests.api.atomic.callers import SteppedCaller
from tests.api.feeds.following import drained, feed_of, story


@pytest.fixture
def orders(client, request):
    """Its feed has one queue, and its handle knows the feed."""
    bucket = client.atomic(request.node.name[-60:])
    bucket.create_feed("search", queues=1)
    bucket["first"] = 0
    drained(bucket)
    return bucket


def shift_stamps(monkeypatch, shifts_ms):
    """The next stamps are off by these times, as if their writers' clocks were."""
    stamp, shifts = StampClock.stamp, iter(shifts_ms)
    monkeypatch.setattr(StampClock, "stamp", lambda it: stamp(it) + time_at(next(shifts, 0)))


def test_the_change_of_a_writer_that_dies_before_its_commit_never_arrives(client, orders):
    SteppedCaller(client, lambda tx: tx[orders].put("a", "aborted")).before(COMMIT)
    assert drained(orders) == []
    assert "a" not in orders


def test_the_change_of_a_writer_that_dies_after_its_commit_arrives(client, orders):
    with orders.changes("search") as follower:
        assert follower.get(1) == []
        SteppedCaller(client, lambda tx: tx[orders].put("a", 1)).before(COMMIT).advance()
        assert story(follower.get()) == {"a": [(None, 1)]}


def test_the_order_is_that_of_versions_also_through_a_delete(orders, monkeypatch):
    monkeypatch.setattr(queue_readers, "BATCH_CHANGES", 1)
    shift_stamps(monkeypatch, [0, -1000, -2000])
    orders["a"] = 1
    del orders["a"]
    orders["a"] = 2
    assert story(drained(orders)) == {"a": [(None, 1), (1, None), (None, 2)]}


@pytest.mark.slow
def test_more_earlier_changes_than_a_batch_takes_arrive_in_order(orders, monkeypatch):
    count = BATCH_RECORDS_MAX + 9
    shift_stamps(monkeypatch, [0] * (count - 1) + [-3000])
    for _ in range(count):
        orders.incr("a")
    assert [it.new for it in drained(orders)] == [*range(1, count + 1)]


@pytest.mark.parametrize("shift_ms", [500, -3_600_000])
def test_a_stamp_that_is_ahead_or_far_behind_does_not_commit(orders, monkeypatch, shift_ms):
    orders.create_feed("audit", queues=1)
    orders.drop_feed("search")
    orders["known"] = 0
    drained(orders, "audit")
    shift_stamps(monkeypatch, [shift_ms])
    version = orders.put("a", 1)
    pages = RecordPages(feed_of(orders, "audit").queues[0].records, 0, size=10)
    [record] = orders._run(pages.rest())
    assert version - time_at(1000) < record.stamp <= version


@pytest.mark.slow
def test_versions_rise_within_a_shared_commit_while_the_hybrid_clock_is_ahead():
    """Such a clock only counts. The writes of a shared commit got the versions just below that of
    their hold, and so below that of a change of the expiry just before them."""

    async def count():
        bucket = orders.asyncio
        await asyncio.gather(bucket.expire("hot", 700), *(bucket.incr("hot") for _ in range(8)))

    with Ring(1) as ring:
        orders = ring[0].atomic("orders")
        orders["hot"] = 0
        orders.create_feed("search", queues=1)
        hybrid = ring[0].session.running().state.hybrid
        hybrid.pass_by(hybrid.last + time_at(9000))
        orders.expire("hot", 500)
        orders.expire("hot", 600)
        asyncio.run(count())
        changes = drained(orders)
    versions = [it.version for it in changes]
    assert [it.new for it in changes[-9:]] == [*range(9)]
    assert versions[-1] - versions[-2] == 1  # they have shared a commit
    assert versions == sorted({*versions})


class StoppedClock:
    now = 1000.0

    def monotonic(self):
        return self.now

    def wall_ms(self):
        return round(self.now * 1000)


@pytest.mark.parametrize("offset_ms", [-60_000, 60_000])
def test_a_writer_with_a_wrong_clock_loses_one_attempt(offset_ms):
    clock = StampClock(wall := StoppedClock())
    verdicts = []
    for _ in range(5):
        verdicts.append(clock.admits(clock.stamp(), time_at(wall.wall_ms() + offset_ms)))
        wall.now += 0.7 * stamps.PIN_SECONDS
    assert verdicts == [False, True, True, True, True]


def test_a_retry_passes_while_the_hybrid_clock_stands_still():
    clock, version = StampClock(wall := StoppedClock()), time_at(500_000)
    assert not clock.admits(clock.stamp(), version, floor=version - 1)
    wall.now += 0.5
    assert clock.admits(clock.stamp(), version + 1, floor=version - 1)


def test_a_writer_that_the_floor_has_passed_tries_again(simulated, client, orders):
    slow = SteppedCaller(client, lambda tx: tx[orders].put("slow", 1)).before(HOLD)
    simulated.advance(6)
    orders["quick"] = 1
    with orders.changes("search") as follower:
        assert [it.key for it in follower.get(0)] == ["quick"]
        assert follower.get(0) == follower.get(0) == []
        slow.finish()
        assert slow.runs == 2
        assert [it.key for it in follower.get(0)] == ["slow"]


def test_a_change_does_not_wait_for_a_commit_that_has_begun_after_it(simulated, client, orders):
    with orders.changes("search") as follower:
        assert follower.get(1) == []
        orders["quick"] = 1
        simulated.advance(0.01)
        slow = SteppedCaller(client, lambda tx: tx[orders].put("slow", 1)).before(COMMIT)
        began = simulated.seconds
        assert [it.key for it in follower.get()] == ["quick"]
        assert simulated.seconds - began < 0.05
        slow.finish()


def test_a_listing_passes_no_record_that_is_held(simulated, client, orders):
    slow = SteppedCaller(client, lambda tx: tx[orders].put("slow", 1)).before(COMMIT).advance()
    simulated.advance(6)
    orders["quick"] = 1
    assert [it.key for it in drained(orders)] == ["slow", "quick"]
    slow.finish()


@pytest.mark.slow
def test_a_poll_walks_no_tombstones_of_delivered_records(simulated, orders):
    with orders.changes("search") as follower:
        for number in range(queue_readers.QUIET_TOMBSTONES + 1):
            last = orders.put("a", number)
        assert follower.get(0)
        assert follower.get(1) == follower.get(0) == follower.get(0) == []
        [reader] = follower._consumer._readers
        assert reader._start > last - time_at(2 * stamps.MARGIN_MS)


@pytest.mark.slow
def test_a_new_follower_soon_walks_no_tombstones_that_the_last_one_has_left(orders):
    with orders.changes("search") as follower:
        for count in 2 * queue_readers.QUIET_TOMBSTONES, 1:
            for number in range(count):
                last = orders.put("a", number)
            assert len(follower.get(0)) == count
            assert follower.get(0) == []
    with orders.changes("search") as follower:
        assert follower.get(1) == follower.get(0) == follower.get(0) == []
        [reader] = follower._consumer._readers
        assert reader._start > last - time_at(2 * stamps.MARGIN_MS)
