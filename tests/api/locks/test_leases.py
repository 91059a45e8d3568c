"""Locks and elections under faults, in the virtual time of a simulated ring."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from dynamokv import ClosedError, LockLost, QuorumError, UsageError
from dynamokv.records.keys import LEASE_BUCKET
from dynamokv.testing import Ring, session
from dynamokv.wire import messages as m

UNCERTAIN = m.Failed(0, m.FailedCode.INDETERMINATE, 2, 1, [], "")


class Wire:
    """Stands between the leases of a process and its core. ``mode`` says what becomes of requests:
    ``pass``; ``uncertain``, applied but reported as failed; ``delayed``, reported as failed and
    kept for ``deliver``; ``hang``, applied and answered at ``deliver``; or a reply to give."""

    def __init__(self, place):
        self.mode = "pass"
        self._kept = []
        self._scheduler = place.session.scheduler()
        self._submit, self._scheduler.submit = self._scheduler.submit, self._intercept

    def deliver(self):
        while self._kept:
            self._scheduler.post(self._kept.pop())

    def _intercept(self, request, task):
        if self.mode == "pass":
            self._submit(request, task)
        elif self.mode == "uncertain":
            self._submit(request, Waiter(lambda _: task.set_result(UNCERTAIN)))
        elif self.mode == "hang":
            keep = self._kept.append
            self._submit(request, Waiter(lambda reply: keep(lambda: task.set_result(reply))))
        elif self.mode == "delayed":
            self._kept.append(lambda: self._submit(request, Waiter(lambda _: None)))
            self.mode = "pass"
            task.set_result(UNCERTAIN)
        else:
            task.set_result(self.mode)


class Waiter:
    def __init__(self, set_result):
        self.set_result = set_result

    def done(self):
        return False


@pytest.fixture
def ring():
    with Ring(3) as simulated:
        yield simulated


@pytest.mark.slow
def test_a_lock_is_renewed_until_it_is_released(ring):
    with ring[0].lock("job", ttl=10) as lock:
        ring.advance(35)
        assert lock.held
        assert not ring[1].lock("job").acquire(timeout=0)
    assert ring[1].lock("job").acquire(timeout=0)


@pytest.mark.slow
def test_a_timeout_counts_virtual_time(ring):
    with ring[0].lock("job"):
        began = ring.seconds
        assert not ring[1].lock("job").acquire(timeout=7)
        assert ring.seconds - began == pytest.approx(7, abs=0.01)


@pytest.mark.parametrize("phase", [0.01, 0.49, 0.99])
@pytest.mark.parametrize("fault", ["holder paused", "holder cut off", "ring paused"])
@pytest.mark.slow
def test_a_lock_survives_an_outage_of_four_fifths_of_its_ttl(ring, fault, phase):
    lost, client = [], ring.client()
    with (client if fault == "ring paused" else ring[0]).lock(
        "job", ttl=10, on_lost=lambda: lost.append(ring.seconds)
    ) as lock:
        ring.advance(phase)
        if fault == "holder cut off":
            ring.partition([ring[0]])
        for node in {"holder paused": [ring[0]], "ring paused": list(ring)}.get(fault, ()):
            ring.pause(node)
        ring.advance(8)
        ring.heal()
        ring.advance(10)
        assert lock.held
    assert not lost


@pytest.mark.slow
def test_on_lost_comes_before_the_next_holder_while_a_renewal_hangs(ring):
    wire, seen = Wire(ring[0]), []
    first = ring[0].lock("job", ttl=5, on_lost=lambda: seen.append((first.held, second.locked())))
    second = ring[1].lock("job")
    first.acquire()
    wire.mode = "hang"
    assert second.acquire(timeout=10)
    assert seen == [(False, True)]
    assert second.token > first.token


def test_a_lost_lock_stays_lost_when_a_renewal_succeeds_late(ring):
    wire, lost = Wire(ring[0]), []
    lock = ring[0].lock("job", ttl=10, on_lost=lambda: lost.append(ring.seconds))
    lock.acquire()
    wire.mode = "hang"
    ring.advance(9.8)
    wire.mode = "pass"
    wire.deliver()
    ring.advance(0.1)
    assert not lock.held
    assert len(lost) == 1
    with pytest.raises(LockLost):
        lock.release()
    ring.advance(0.1)
    assert not lock.locked()


def test_a_lock_whose_reply_took_longer_than_its_ttl_is_taken_again(ring):
    wire, lock = Wire(ring[0]), ring[0].lock("job", ttl=1)
    wire.mode = "hang"
    ring.cluster.schedule.after(2 * 10**9, lambda: (setattr(wire, "mode", "pass"), wire.deliver()))
    assert lock.acquire(timeout=5)
    assert lock.held


@pytest.mark.slow
def test_a_lock_is_kept_after_uncertain_renewals(ring):
    wire = Wire(ring[0])
    with ring[0].lock("job", ttl=10) as lock:
        wire.mode = "uncertain"
        ring.advance(5)
        wire.mode = "pass"
        ring.advance(15)
        assert lock.held


def test_release_frees_the_lock_after_an_uncertain_renewal(ring):
    wire = Wire(ring[0])
    with ring[0].lock("job", ttl=10):
        wire.mode = "uncertain"
        ring.advance(2)
        wire.mode = "pass"
    assert not ring[1].lock("job").locked()


@pytest.mark.slow
def test_release_continues_in_the_background_while_the_ring_is_unreachable(ring, caplog):
    with ring[0].lock("job", ttl=600):
        ring.partition([ring[0]])
        ring.advance(2)
    assert "cannot release the lock 'job' yet" in caplog.text
    ring.heal()
    assert ring[1].lock("job").acquire(timeout=2)


@pytest.mark.slow
def test_release_of_a_lost_lock_spares_the_next_holder(ring):
    second = ring[1].lock("job")
    with pytest.raises(LockLost), ring[0].lock("job", ttl=3):  # noqa: PT012
        ring.pause(ring[0])
        assert second.acquire(timeout=10)
        ring.heal()
    ring.advance(1)
    assert second.locked()


@pytest.mark.parametrize("own", [None, KeyboardInterrupt], ids=["ends", "raises"])
def test_the_block_of_a_lost_lock_raises_and_masks_no_exception(ring, own):
    """It ended as if it had been alone throughout."""
    lock = ring[0].lock("job", ttl=3)
    with pytest.raises(own or LockLost, match="'job'"), lock:  # noqa: PT012
        ring.pause(ring[0])
        ring.advance(3)
        ring.heal()
        if own:
            raise own
    with lock:
        assert lock.held


@pytest.mark.sampled
@pytest.mark.parametrize("mode", ["uncertain", "hang", "delayed"])
def test_an_acquire_that_ends_with_an_uncertain_attempt_leaves_no_lock(ring, mode):
    wire, lock = Wire(ring[0]), ring[0].lock("job", ttl=600)
    wire.mode = mode
    with pytest.raises(QuorumError):
        lock.acquire(timeout=0)
    wire.mode = "pass"
    ring.advance(1)
    wire.deliver()
    ring.advance(1)
    assert not lock.held
    assert not lock.locked()


@pytest.mark.slow
def test_acquire_raises_at_its_timeout_while_the_ring_is_unreachable(ring):
    """It returned False, as if another process did the job."""
    ring.partition([ring[0]])
    for _ in ("before the cut is noticed", "afterwards"):
        began = ring.seconds
        with pytest.raises(QuorumError):
            ring[0].lock("job").acquire(timeout=1.5)
        assert ring.seconds - began == pytest.approx(1.5, abs=0.01)


@pytest.mark.slow
def test_acquire_without_a_timeout_warns_and_waits_for_the_ring(ring, caplog):
    ring.partition([ring[0]])
    ring.cluster.schedule.after(15 * 10**9, ring.cluster.network.heal)
    with ring[0].lock("job") as lock:
        assert lock.held
    assert caplog.text.count("cannot take the lock 'job'") == 1


@pytest.mark.parametrize("kind", ["lock", "elect"])
def test_a_request_that_the_ring_refuses_raises(ring, kind):
    Wire(ring[0]).mode = m.Failed(0, m.FailedCode.USAGE, 0, 0, [], "not allowed")
    with pytest.raises(UsageError, match="not allowed"), getattr(ring[0], kind)("job"):
        pytest.fail("the block was entered")


def test_on_lost_may_acquire_again_and_the_block_releases_that(ring):
    lock = ring[0].lock("job", ttl=10, on_lost=lambda: lock.acquire())
    with lock:
        token = lock.token
        ring[1].atomic(LEASE_BUCKET).delete("job")
        ring.advance(2)
        assert lock.held
        assert lock.token > token
    assert not lock.locked()


@pytest.mark.slow
def test_a_crash_ends_a_lock_and_its_object_works_after_the_restart(ring):
    lock = ring[0].lock("job", ttl=3)
    with pytest.raises(LockLost), lock:  # noqa: PT012
        ring.crash(ring[0])
        assert not lock.held
    with pytest.raises(ClosedError):
        lock.acquire()
    ring.restart(ring[0])
    assert lock.acquire(timeout=10)


@pytest.mark.slow
def test_another_candidate_follows_a_leader_that_is_cut_off_or_leaves(ring):
    with ring[0].elect("leader", ttl=3) as first:
        with ring[1].elect("leader", ttl=3) as second:
            assert (first.held, second.held) == (True, False)
            ring.partition([ring[0]])
            ring.advance(9)
            assert (first.held, second.held) == (False, True)
            ring.heal()
        ring.advance(1)
        assert (first.held, second.held) == (True, False)
        assert first.token > second.token
    assert not ring[2].lock("leader").locked()


@pytest.mark.sampled
@pytest.mark.parametrize("face", ["blocking", "async", "async callback"])
def test_a_candidate_stands_again_after_on_lost_has_raised(ring, face, caplog):
    def on_lost():
        raise RuntimeError("the scheduler is not running")

    async def on_lost_async():
        on_lost()

    if face == "blocking":
        election = ring[0].elect("leader", on_lost=on_lost).__enter__()
    else:
        callback = on_lost if face == "async" else on_lost_async
        election = asyncio.run(ring[0].asynchronous.elect("leader", on_lost=callback).__aenter__())
    token = election.token
    ring[1].atomic(LEASE_BUCKET).delete("leader")
    ring.advance(3)
    assert "the scheduler is not running" in caplog.text
    assert election.held
    assert election.token > token


def test_on_lost_may_withdraw_its_candidate(ring):
    election = ring[0].elect("leader", on_lost=lambda: election.__exit__(None, None, None))
    with election:
        ring[1].atomic(LEASE_BUCKET).delete("leader")
        ring.advance(3)
        assert not ring[1].lock("leader").locked()


@pytest.mark.slow
def test_tasks_wait_for_each_other_in_virtual_time(ring):
    async def work(node):
        async with node.asynchronous.lock("job"):
            await node.asynchronous.put("count", await node.asynchronous.get("count", 0) + 1)

    async def all_work():
        await asyncio.gather(*(work(node) for node in [*ring, *ring]))

    asyncio.run(all_work())
    assert ring[0].get("count") == 6


def test_threads_wait_for_each_other_in_virtual_time(ring):
    def work(_):
        with lock:
            ring[0].put("count", ring[0].get("count", 0) + 1)

    lock = ring[0].lock("job")
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(work, range(6)))
    assert ring[0].get("count") == 6


@pytest.mark.slow
def test_a_deadlock_in_virtual_time_raises(ring, monkeypatch):
    monkeypatch.setattr(session, "WAIT_SECONDS_MAX", 5.0)
    with ring[0].lock("job"), pytest.raises(UsageError, match="pass a timeout"):
        ring[1].lock("job").acquire()
