"""Who gets a lock next, how soon, and with how many attempts, in virtual time."""

import asyncio
from collections import Counter

import pytest

from dynamokv import Unavailable
from dynamokv.api.plumbing.polls.keys import WatchedKeys
from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from tests.api.locks.test_leases import Wire

AT_ONCE = 0.025
"""A few round trips and the longest random pause. The shortest pause between polls is longer."""


@pytest.fixture
def ring():
    with Ring(3) as simulated:
        yield simulated


class Attempts:
    """Counts the attempts of a process. ``delay`` holds each back, as a long way would."""

    def __init__(self, place, delay=0.0):
        self.count = 0
        scheduler = place.session.scheduler()
        submit = scheduler.submit

        def counted(request, task):
            self.count += request.expected == 0
            scheduler.call_later(delay, lambda: submit(request, task))

        scheduler.submit = counted


class Waiting(ThreadFuture):
    """An ``acquire`` in the background."""

    def __init__(self, lock, timeout=None, then=None):
        super().__init__()
        self.lease, self._then = lock._new_lease(3600), then
        self.lease.acquire(timeout, self)

    def set_result(self, result):
        super().set_result(result)
        if self._then and result is True:
            self._then(self.lease)


def seconds_until(ring, condition):
    began = ring.seconds
    ring.cluster.run_until(condition, 60)
    assert condition()
    return ring.seconds - began


def watched_keys(place):
    return len(place.session.scheduler().parts.get(WatchedKeys, ()))


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["member", "client"])
def test_a_release_wakes_a_waiter_that_made_no_attempts_meanwhile(ring, kind):
    place = ring[1] if kind == "member" else ring.client()
    attempts = Attempts(place)
    with ring[0].lock("job", ttl=3):
        waiting = Waiting(place.lock("job"))
        ring.advance(5)
        assert attempts.count == 1
    assert seconds_until(ring, waiting.done) < AT_ONCE
    assert (waiting.lease.held, attempts.count, watched_keys(place)) == (True, 2, 0)


def test_a_candidate_follows_at_once_when_the_leader_leaves(ring):
    with ring[0].elect("leader", ttl=60):
        second = ring[1].elect("leader", ttl=60).__enter__()
        ring.advance(3)
    assert seconds_until(ring, lambda: second.held) < AT_ONCE


def test_a_free_lock_and_a_single_attempt_start_no_watch(ring):
    with ring[0].lock("job"):
        assert not ring[0].lock("job").acquire(timeout=0)
    assert WatchedKeys not in ring[0].session.scheduler().parts


@pytest.mark.slow
def test_a_waiter_that_gives_up_leaves_no_watch(ring):
    with ring[0].lock("job"):
        assert not ring[1].lock("job").acquire(timeout=1)
        assert watched_keys(ring[1]) == 0


@pytest.mark.slow
def test_a_waiter_keeps_one_session_at_its_member_for_many_waits(ring):
    for _ in range(5):
        with ring[0].lock("job"):
            waiting = Waiting(ring[1].lock("job"), then=lambda lease: lease.release())
            ring.advance(0.02)
        ring.advance(0.05)
        assert waiting.done()
    assert len(ring[1].session.process.core.polls.keys.sessions) == 1


def test_the_lock_of_a_crashed_holder_is_taken_when_it_expires(ring):
    holder = ring.client()
    holder.lock("job", ttl=5).acquire()
    waiting = Waiting(ring[1].lock("job"))
    ring.advance(0.1)
    Wire(holder).mode = m.Failed.because(0, m.FailedCode.UNAVAILABLE, "")
    assert 4.8 < seconds_until(ring, waiting.done) < 4.9 + AT_ONCE


@pytest.mark.sampled
@pytest.mark.parametrize(
    "code", [m.FailedCode.UNSUPPORTED, m.FailedCode.RATE_LIMITED, m.FailedCode.UNAVAILABLE, None]
)
def test_a_waiter_polls_quietly_if_its_watch_is_refused_or_unanswered(ring, code, caplog):
    def poll(request, waiter):
        if code is not None:
            waiter.set_result(m.Failed.because(0, code, "1.0"))

    ring[1].session.scheduler().poll = poll
    with ring[0].lock("job", ttl=600):
        waiting = Waiting(ring[1].lock("job"))
        ring.advance(3)
    assert seconds_until(ring, waiting.done) < 0.4 + AT_ONCE
    assert not [record for record in caplog.records if record.levelname != "INFO"]


def test_a_waiter_polls_once_its_watch_has_gone_silent(ring):
    with ring[0].lock("job", ttl=600):
        waiting = Waiting(ring[1].lock("job"))
        ring.advance(1)
        ring[1].session.scheduler().poll = lambda request, waiter: None
        ring.advance(3)
    assert seconds_until(ring, waiting.done) < 0.4 + AT_ONCE


def test_waiters_of_one_process_take_turns_in_the_order_of_their_arrival(ring):
    kv, order, attempts = ring[1].asynchronous, [], Attempts(ring[1])
    shared = kv.lock("job")

    async def work(number):
        async with shared if number % 3 == 0 else kv.lock(b"job" if number % 2 else "job"):
            order.append(number)

    async def all_work():
        async with ring[0].asynchronous.lock("job"):
            tasks = [asyncio.create_task(work(number)) for number in range(12)]
            await asyncio.sleep(0)
        await asyncio.gather(*tasks)

    asyncio.run(all_work())
    assert order == list(range(12))
    assert attempts.count < 18


def test_the_next_waiter_takes_over_from_one_that_gives_up(ring):
    with ring[0].lock("job"):
        first, second = Waiting(ring[1].lock("job"), timeout=2), Waiting(ring[1].lock("job"))
        ring.advance(3)
        assert first.wait(0) is False
    assert seconds_until(ring, second.done) < AT_ONCE


def test_a_single_attempt_does_not_wait_for_its_turn(ring):
    wire = Wire(ring[1])
    wire.mode = m.Failed.because(0, m.FailedCode.UNAVAILABLE, "")
    Waiting(ring[1].lock("job"))
    ring.advance(0.001)
    wire.mode = "pass"
    assert ring[1].lock("job").acquire(blocking=False)


def test_a_lost_lock_holds_up_only_the_waiters_of_its_own_object(ring):
    lost = ring[0].lock("job", ttl=2)
    lost.acquire()
    behind_it, other = Waiting(lost), Waiting(ring[0].lock("job"))
    ring.pause(ring[0])
    ring.advance(3)
    ring.heal()
    seconds_until(ring, other.done)
    assert not behind_it.done()


def test_every_waiter_that_times_out_behind_an_unreachable_ring_gets_an_error(ring):
    ring.partition([ring[0]])
    waiters = [Waiting(ring[0].lock("job"), timeout=1.5) for _ in range(3)]
    ring.advance(2)
    assert [type(waiter.wait(0)) for waiter in waiters] == [Unavailable] * 3


@pytest.mark.sampled
@pytest.mark.parametrize("rivals", [1, 3], ids=["a loop", "a queue"])
def test_a_process_that_always_wants_the_lock_does_not_starve_a_distant_one(ring, rivals):
    turns = Counter()

    def compete(place):
        def held(lease):
            turns[place.name] += 1
            lease.scheduler.call_later(0.02, lambda: lease.release(Again(place)))

        Waiting(place.lock("job"), then=held)

    class Again(ThreadFuture):
        def __init__(self, place):
            super().__init__()
            self.set_result = lambda _: place.session.state == "up" and compete(place)

    distant = ring.client()
    Attempts(distant, delay=0.002)
    for _ in range(rivals):
        compete(ring[0])
    ring.advance(0.1)
    waiting = Waiting(distant.lock("job"))
    assert seconds_until(ring, waiting.done) < 20
    assert turns[ring[0].name] > 2
