"""``kv.blocking``: threads call an asyncio handle."""

from __future__ import annotations

import asyncio
import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

import dynamokv
from dynamokv import ClosedError, UsageError
from dynamokv.api.locks.lease import Lease
from dynamokv.api.plumbing.sessions.application_loop import ApplicationLoop
from dynamokv.api.views import ClientView, NodeView
from dynamokv.testing import Ring
from tests import waiting
from tests.support.handles import session_of


class Application:
    """An event loop on a thread of its own."""

    def __init__(self):
        self.loop = asyncio.new_event_loop()
        self.resume()

    def resume(self):
        self._thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self._thread.start()
        self.run(asyncio.sleep(0))

    def run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(waiting.SECONDS)

    def call(self, function):
        async def call():
            return function()

        return self.run(call())

    def stop(self):
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join()

    @contextmanager
    def opened(self, handle):
        try:
            yield self.run(handle.start())
        finally:
            self.run(handle.aclose())


@pytest.fixture(scope="module")
def app():
    found = Application()
    yield found
    found.stop()
    found.loop.close()


@pytest.fixture(scope="module", params=["member", "client", "shared", "simulated", "sim client"])
def handle(request, app, node, tmp_path_factory):
    if request.param.startswith("sim"):
        with Ring(1) as ring:
            yield (ring[0] if request.param == "simulated" else ring.client()).asynchronous
        return
    if request.param == "client":
        made = dynamokv.DistributedKVStore([node.address])
    else:
        directory = tmp_path_factory.mktemp("ring") if request.param == "shared" else None
        made = dynamokv.AsyncNode(shared=bool(directory), data_dir=directory, durability="os")
    with app.opened(made):
        yield made


@pytest.fixture
def own(app, node):
    """A client that the test may close."""
    with app.opened(dynamokv.DistributedKVStore([node.address])) as kv:
        yield kv


@pytest.mark.parametrize(
    ("view", "blocking"), [(NodeView, dynamokv.Node), (ClientView, dynamokv.Client)]
)
def test_a_view_has_all_calls_of_a_blocking_handle_but_start_and_close(view, blocking):
    missing = {name for name in {*dir(blocking)} - {*dir(view)} if not name.startswith("_")}
    assert missing == {"start", "close"}


@pytest.mark.sampled
def test_a_view_shows_the_data_of_its_handle(app, handle, key):
    kv, bucket, atomic = handle.blocking, handle.bucket(key, ttl=60), handle.atomic(key)
    kv[key] = 1
    bucket.blocking.batch_put({"a": 1, "b": 2}).raise_for_errors()
    assert app.run(handle.get(key)) == kv.get(key, consistency="ONE") == 1
    assert dict(kv.bucket(key).items()) == {"a": 1, "b": 2}
    assert 0 < app.run(bucket.read("a")).ttl <= 60
    assert atomic.blocking.incr("n") == app.run(atomic.get("n")) == 1
    with kv.lock(key) as lock:
        assert lock.held
        assert not app.run(handle.lock(key).acquire(False))
    assert not kv.lock(key).locked()
    assert kv.status()["healthy"]
    assert kv.metrics()
    assert kv.ring()
    assert kv.plan()["moving"] == 0


@pytest.mark.sampled
def test_threads_and_tasks_lose_no_update(app, handle, key):
    atomic = handle.atomic(key, timeout=waiting.SECONDS)

    def add(number):
        if number % 2:
            app.run(atomic.update("n", lambda count: count + 1, default=0))
        else:
            atomic.blocking.update("n", lambda count: count + 1, default=0)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add, range(20)))
    assert atomic.blocking.get("n") == 20


def test_calls_on_the_loop_are_refused(app, handle, key):
    kv = app.call(lambda: handle.blocking)
    for call in (
        lambda: kv.put(key, 1),
        lambda: kv.get(key, consistency="ONE"),
        lambda: list(kv.bucket("b")),
        lambda: kv.atomic().update(key, str),
        kv.lock(key).acquire,
        kv.status,
        kv.plan,
    ):
        with pytest.raises(UsageError, match="await the same call"):
            app.call(call)
    assert key not in kv


def test_a_limit_set_through_the_view_is_that_of_the_member(app):
    with app.opened(dynamokv.AsyncNode()) as kv:
        kv.blocking.limit_rate("1000/s")
        assert kv.config.rate_limit == kv.blocking.config.rate_limit == dynamokv.RateLimit(1000)


def test_a_client_connects_at_the_first_call_of_its_view(app, node, key):
    kv = dynamokv.DistributedKVStore([node.address])
    with pytest.raises(UsageError, match=r"await kv\.start"):
        kv.blocking.get(key)
    app.call(lambda: kv.blocking).put(key, 1)
    app.run(kv.aclose())
    assert node[key] == 1


def test_a_member_that_was_not_started_says_so():
    with pytest.raises(ClosedError, match="not started"):
        dynamokv.AsyncNode().blocking.get("k")


def test_a_lock_can_be_released_on_the_loop(app, own, key):
    lock = own.blocking.lock(key)
    lock.acquire()
    app.call(lock.release)
    waiting.until(lambda: not lock.locked(), "the lock is free")


def leases_of(kv):
    """How many locks are held or waited for."""
    actions = list(session_of(kv)._scheduler.on_close)
    return sum(isinstance(getattr(action, "__self__", None), Lease) for action in actions)


def test_closing_ends_waits_and_calls_on_lost_off_the_loop(app, own, key):
    kv, lost = own.blocking, queue.SimpleQueue()
    kv.lock(key, on_lost=lambda: lost.put(threading.current_thread().name)).acquire()
    with ThreadPoolExecutor(1) as pool:
        wait = pool.submit(kv.lock(key).acquire)
        waiting.until(lambda: leases_of(own) == 2, "the second one waits")
        app.run(own.aclose())
        assert isinstance(wait.exception(waiting.SECONDS), ClosedError)
    assert lost.get(timeout=waiting.SECONDS) == "dynamokv-on-lost"
    for call in (lambda: kv.get(key), kv.status):
        with pytest.raises(ClosedError, match="was closed"):
            call()


def test_a_stopped_loop_ends_waits_and_refuses_calls(app, own, key):
    kv = own.blocking
    with ThreadPoolExecutor(1) as pool:
        try:
            with kv.lock(key):
                wait = pool.submit(kv.lock(key).acquire)
                waiting.until(lambda: leases_of(own) == 2, "it waits")
                app.stop()
            assert isinstance(wait.exception(waiting.SECONDS), ClosedError)
            with pytest.raises(ClosedError, match="has stopped") as refused:
                kv.put(key, 1)
            assert not isinstance(refused.value, dynamokv.Indeterminate)
        finally:
            app.resume()
    assert key not in kv


def test_a_write_posted_to_a_loop_that_stops_is_indeterminate(app, own, key, monkeypatch):
    """The loop may be run again, and then sends it."""
    monkeypatch.setattr(ApplicationLoop, "check", lambda _: None)  # it stops right after the check
    app.stop()
    try:
        with pytest.raises(dynamokv.ClosedDuringWrite):
            own.blocking.put(key, 1)
    finally:
        app.resume()


def test_an_interrupted_acquire_leaves_the_lock_free(own, key, monkeypatch):
    def interrupted(_, future, seconds):
        future.wait(seconds)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(ApplicationLoop, "wait", interrupted)
        with pytest.raises(KeyboardInterrupt):
            own.blocking.lock(key, ttl=3600).acquire()
    with own.blocking.lock(key) as lock:
        assert lock.held
