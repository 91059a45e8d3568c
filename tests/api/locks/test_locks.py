"""Locks and elections on real members: threads, tasks, forks and closed handles. What needs time or
faults is in ``test_leases.py``, in virtual time."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import subprocess
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynamokv
from dynamokv import ClosedError, ForkedError, InvalidKey, JoinTimeout, LockLost, UsageError
from dynamokv.api.locks import holder, lease
from dynamokv.records.keys import LEASE_BUCKET
from dynamokv.runtime.threads.thread import ThreadFuture
from tests import waiting
from tests.support.ports import free_addresses


def on_a_loop(test):
    return functools.wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


def overwrite(kv, name):
    """The holder's next renewal is refused, as after a pause that was longer than its ttl."""
    return kv.atomic(LEASE_BUCKET).put(name, 2, ttl=60)


def in_child(check):
    """Whether a check holds in a forked child."""
    child = os.fork()
    if not child:
        passed = False
        try:
            passed = check()
        finally:
            os._exit(0 if passed else 1)
    return os.waitpid(child, 0)[1] == 0


@pytest.mark.sampled
@pytest.mark.parametrize("shared", [False, True], ids=["own objects", "one object"])
def test_threads_hold_a_lock_one_at_a_time_with_growing_tokens(kv, key, shared):
    inside, tokens, common = threading.Semaphore(1), [], kv.lock(key)

    def work(_):
        with common if shared else kv.lock(key) as lock:
            assert inside.acquire(blocking=False)
            assert lock.locked()
            assert lock.held
            tokens.append(lock.token)
            inside.release()

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(8)))
    assert len(tokens) == 8
    assert tokens == sorted(set(tokens))


def test_a_lock_answers_as_threading_lock_does(kv, key, monkeypatch):
    for module in (holder, lease):  # a slow reply must not pass for another holder
        monkeypatch.setattr(module, "REPLY_SECONDS", waiting.SECONDS)

    def story(lock):
        told = [lock.locked(), lock.acquire(False), lock.locked(), lock.acquire(blocking=False)]
        told += [lock.acquire(True, 0.01), lock.acquire(timeout=0)]
        with ThreadPoolExecutor(1) as pool:
            told.append(pool.submit(lock.acquire, timeout=0.01).result())
            pool.submit(lock.release).result()
        told += [lock.locked(), lock.acquire(), lock.release()]
        with pytest.raises(ValueError, match="timeout"):
            lock.acquire(False, 1)
        return told

    assert story(kv.lock(key)) == story(threading.Lock())


def test_a_number_as_first_argument_is_the_timeout(kv, key):
    first, second = kv.lock(key), kv.lock(key)
    assert first.acquire(None)
    assert not second.acquire(0)
    assert not second.acquire(0.05)
    first.release()
    assert not first.held
    assert second.acquire(20)
    second.release()


@pytest.mark.sampled
def test_a_lock_is_renewed_and_keeps_its_token(kv, key):
    with kv.lock(key, ttl=3) as lock:
        token = lock.token
        waiting.until(lambda: kv.atomic(LEASE_BUCKET).read(key).version > token, "a renewal")
        assert lock.held
        assert lock.token == token


def test_on_lost_may_call_the_store_and_release(kv, key):
    seen = ThreadFuture()

    def on_lost():
        seen.set_result((lock.held, lock.locked(), lock.release()))

    with pytest.raises(LockLost), kv.lock(key, ttl=2, on_lost=on_lost) as lock:  # noqa: PT012
        overwrite(kv, key)
        assert seen.wait(waiting.SECONDS) == (False, True, None)
    assert lock.locked(), "the next holder keeps it"


@pytest.mark.sampled
def test_a_thread_whose_lock_was_lost_does_not_release_that_of_the_next_thread(kv, key):
    lock = kv.lock(key, ttl=3, on_lost=lambda: lock.release())
    with ThreadPoolExecutor(1) as pool:
        with pytest.raises(LockLost), lock:  # noqa: PT012
            kv.atomic(LEASE_BUCKET).delete(key)
            assert pool.submit(lock.acquire, timeout=waiting.SECONDS).result()
        assert lock.held
        pool.submit(lock.release).result()
    assert not lock.locked()


def test_an_interrupted_acquire_leaves_nothing_held(kv, key, monkeypatch):
    wait = ThreadFuture.wait

    def interrupted(future, seconds=None):
        monkeypatch.undo()
        assert wait(future, seconds) is True
        raise KeyboardInterrupt

    lock = kv.lock(key, ttl=3600)
    monkeypatch.setattr(ThreadFuture, "wait", interrupted)
    with pytest.raises(KeyboardInterrupt):
        lock.acquire()
    assert not lock.held
    waiting.until(lambda: not lock.locked(), "the lock is given back")


@pytest.mark.parametrize("name", [17, uuid.UUID(int=1), None, "", "x" * 2000])
def test_a_wrong_name_raises_at_once(node, name):
    for make in (node.lock, node.elect):
        with pytest.raises(InvalidKey):
            make(name)


@pytest.mark.parametrize(
    "mistake",
    [
        lambda kv: kv.lock("m", ttl=0),
        lambda kv: kv.lock("m", on_lost="stop"),
        lambda kv: kv.lock("m", on_lost=asyncio.sleep),
        lambda kv: kv.lock("m").acquire(timeout=-1),
        lambda kv: kv.lock("m").acquire(timeout="5"),
        lambda kv: kv.lock("m").acquire(timeout=float("nan")),
        lambda kv: kv.lock("m").acquire(5, timeout=5),
        lambda kv: kv.lock("m").release(),
        lambda kv: kv.lock("m", ttl=float("inf")),
        lambda kv: enter_twice(kv.lock("m")),
        lambda kv: enter_twice(kv.elect("m")),
    ],
)
def test_a_mistake_raises_usage_error(node, mistake):
    with pytest.raises(UsageError):
        mistake(node)


def enter_twice(holder):
    with holder:
        holder.__enter__()


def test_closing_a_handle_ends_its_locks_and_wakes_its_waiters(node, key):
    lost = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        with dynamokv.connect([node.address]) as kv:
            lock = kv.lock(key, on_lost=lost.set)
            lock.acquire()
            waiter = pool.submit(kv.lock(key).acquire)
        assert isinstance(waiter.exception(waiting.SECONDS), ClosedError)
    assert not lock.held
    assert lost.wait(waiting.SECONDS)
    with pytest.raises(LockLost):
        lock.release()
    assert node.lock(key).locked(), "the application may still be at work"
    for call in (lock.acquire, lock.locked, kv.elect(key).__enter__):
        with pytest.raises(ClosedError):
            call()


@pytest.mark.slow
def test_a_program_that_ends_with_a_lock_gets_no_on_lost():
    code = (
        "import dynamokv, os; kv = dynamokv.join('127.0.0.1:0');"
        "kv.lock('job', on_lost=lambda: os._exit(3)).acquire()"
    )
    assert subprocess.run([sys.executable, "-c", code], timeout=60, check=False).returncode == 0


def test_a_forked_child_holds_nothing_and_releases_nothing(kv, key):
    def check():
        held = lock.held or election.held or lock.token
        lock.release()
        stack.close()
        with pytest.raises(ForkedError):
            lock.acquire()
        return not held

    with contextlib.ExitStack() as stack:
        lock = stack.enter_context(kv.lock(key))
        election = stack.enter_context(kv.elect(f"{key} leader"))
        waiting.until(lambda: election.held, "the election")
        assert in_child(check)
        assert lock.held
        assert lock.locked()


@pytest.mark.slow
def test_a_forked_worker_of_a_shared_member_competes_with_its_parent(tmp_path):
    def check():
        lock.release()
        refused = not lock.acquire(timeout=0.1)
        kv.atomic(LEASE_BUCKET).delete("job")
        return refused and lock.acquire(timeout=waiting.SECONDS) and lock.held

    with dynamokv.join(shared=True, data_dir=tmp_path) as kv, kv.lock("job") as lock:
        assert in_child(check)


@on_a_loop
async def test_tasks_that_share_a_lock_take_turns(node, key):
    async def work():
        async with lock:
            inside.append(lock.token)
            assert await lock.locked()
            assert inside[-1] == lock.token

    async with dynamokv.DistributedKVStore([node.address]) as kv:
        lock, inside = kv.lock(key), []
        await asyncio.gather(*(work() for _ in range(8)))
        assert not await lock.locked()
    assert len(set(inside)) == 8


@pytest.mark.sampled
@pytest.mark.parametrize("rounds", range(1, 9))
@on_a_loop
async def test_a_cancelled_acquire_leaves_nothing_held_though_the_handle_closes(
    node, key, rounds, monkeypatch
):
    monkeypatch.setattr(
        "dynamokv.api.plumbing.sessions.scheduler.DRAIN_SECONDS", 5.0
    )  # outlasts a stall
    async with dynamokv.DistributedKVStore([node.address]) as kv:
        lock = kv.lock(key, ttl=3600)
        task = asyncio.create_task(lock.acquire())
        for _ in range(rounds):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        if not task.cancelled():
            await lock.release()
        assert not lock.held
    assert not node.lock(key).locked()


@on_a_loop
async def test_a_cancelled_release_gives_the_lock_back(node, key):
    async with dynamokv.DistributedKVStore([node.address]) as kv:
        lock = kv.lock(key, ttl=3600)
        await lock.acquire()
        task = asyncio.create_task(lock.release())
        await asyncio.sleep(0)
        task.cancel()
        assert await kv.lock(key).acquire(timeout=waiting.SECONDS)


@on_a_loop
async def test_on_lost_may_be_a_coroutine_function_that_releases(key):
    async def on_lost():
        await lock.release()
        released.set()

    released = asyncio.Event()
    kv = dynamokv.AsyncNode("127.0.0.1:0")
    with pytest.raises(LockLost):  # noqa: PT012
        async with kv, kv.lock(key, ttl=2, on_lost=on_lost) as lock:
            await overwrite(kv, key)
            await asyncio.wait_for(released.wait(), waiting.SECONDS)
            assert not lock.held
    with pytest.raises(ClosedError):
        await lock.acquire()


@pytest.mark.slow
@on_a_loop
async def test_a_client_without_a_ring_raises_at_the_timeout_and_its_candidate_waits():
    (address,) = free_addresses(1)
    kv = dynamokv.DistributedKVStore([address], timeout=0.3)
    with pytest.raises(JoinTimeout):
        await kv.lock("job").acquire(timeout=0.1)
    async with kv.elect("leader") as election, dynamokv.AsyncNode(address):
        await waiting.until_async(lambda: election.held, "the election")
        await kv.aclose()


@on_a_loop
async def test_a_member_that_was_not_started_refuses_to_lock():
    with pytest.raises(ClosedError, match="not started"):
        await dynamokv.AsyncNode("127.0.0.1:0").lock("job").acquire()


@pytest.mark.parametrize("api", ["blocking", "asyncio"])
def test_acquire_raises_if_the_event_loop_stands_still(node, key, api, monkeypatch):
    """As in a process that is paused, if the caller wakes before the loop."""
    monkeypatch.setattr(holder, "ANSWER_GRACE_SECONDS", 0.01 - holder.REPLY_SECONDS)
    go = threading.Event()
    with dynamokv.connect([node.address]) as kv:
        lock = kv.lock(key) if api == "blocking" else kv.asyncio.lock(key)
        kv._thread.post(go.wait, 20)
        try:
            with pytest.raises(dynamokv.Overloaded, match="event loop"):
                lock.acquire(1) if api == "blocking" else asyncio.run(lock.acquire(1))
        finally:
            go.set()
        assert not lock.held
        with kv.lock(key) as other:
            assert other.held
