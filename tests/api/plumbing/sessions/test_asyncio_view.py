"""``kv.asyncio``: the calls of a blocking handle, awaited on any event loop."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynamokv
from dynamokv.api.plumbing.sessions import waiters
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.testing import Ring
from tests.support.handles import session_of
from tests.support.ports import free_addresses
from tests.waiting import SECONDS, until, until_async


@pytest.fixture
def lazy(node):
    with dynamokv.from_url(f"dynamokv://{node.address}") as kv:
        yield kv


def test_calls_work_on_one_loop_after_another(kv, key):
    view = kv.asyncio
    assert isinstance(view, dynamokv.AsyncStore)
    asyncio.run(view.put(key, 1))
    assert asyncio.run(view.batch_get([key, "none"])) == {key: 1, "none": None}
    assert view.blocking.get(key) == 1


@pytest.mark.asyncio
async def test_buckets_keep_their_settings(kv, key):
    await kv.bucket("b", ttl=100).asyncio.put(key, 1)
    assert 0 < kv.bucket("b").read(key).ttl <= 100
    assert await kv.bucket("b", max_stale=1).asyncio.get(key) == 1
    assert await kv.atomic("b").asyncio.incr(key) == kv.atomic("b").get(key) == 1
    await kv.sets("s").asyncio.add(key, "x")
    assert kv.sets("s").get(key) == {"x"}


@pytest.mark.slow
def test_several_loops_update_and_lock_at_once(lazy, key):
    view, inside = lazy.asyncio, []

    async def work():
        await view.atomic().update(key, lambda n: n + 1, default=0)
        async with view.lock(key):
            inside.append(1)
            await asyncio.sleep(0)
            assert inside.pop()
            assert not inside

    async def five():
        await asyncio.gather(*(work() for _ in range(5)))

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda _: asyncio.run(five(), debug=True), range(3)))
    assert lazy.atomic().get(key) == 15


@pytest.mark.asyncio
async def test_the_loop_runs_while_one_thread_connects_for_all_tasks(lazy, key, monkeypatch):
    go, starts, open_session = threading.Event(), [], RingConnection.open

    async def slowly(session):
        starts.append(session)
        assert go.wait(SECONDS)
        return await open_session(session)

    monkeypatch.setattr(RingConnection, "open", slowly)
    view = lazy.asyncio
    calls = [view.get(key), view.atomic().pop(key), view.bucket("b", max_stale=1).get(key)]
    first, *others = map(asyncio.ensure_future, [view.get(key), *calls])
    await until_async(lambda: starts, "the attempt")
    first.cancel()
    await asyncio.wait([first])
    go.set()
    assert await asyncio.gather(*others) == [None] * 3
    assert len(starts) == 1


@pytest.mark.asyncio
async def test_a_failed_connection_is_tried_again():
    [address] = free_addresses(1)
    with dynamokv.from_url(f"dynamokv://{address}?timeout=0.2") as kv:
        errors = [*await asyncio.gather(kv.asyncio.get("k"), return_exceptions=True)]
        errors += await asyncio.gather(kv.asyncio.get("k"), return_exceptions=True)
        assert [type(error) for error in set(errors)] == [dynamokv.JoinTimeout] * 2
    with pytest.raises(dynamokv.ClosedError):
        await kv.asyncio.get("k")


@pytest.mark.asyncio
async def test_watches_and_subscriptions(lazy, key):
    view = lazy.asyncio
    async with view.watch(key) as watch, view.subscribe(key) as messages:
        assert not (await watch.get()).exists
        assert await messages.get(0.01) is None
        await view.put(key, 1)
        await view.publish(key, 2)
        assert ((await watch.get()).value, (await messages.get()).value) == (1, 2)


@pytest.mark.asyncio
async def test_a_cancelled_waiter_leaves_the_lock_free(kv, key):
    async with kv.asyncio.lock(key):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(kv.asyncio.lock(key).acquire(), 0.05)
    lock = kv.asyncio.lock(key)
    assert await lock.acquire(timeout=SECONDS)
    await lock.release()


@pytest.mark.asyncio
async def test_closing_wakes_a_watch_and_calls_on_lost_on_the_loop_that_acquired(node, key):
    loops = []
    with dynamokv.connect([node.address]) as kv:
        lock = kv.asyncio.lock(key, on_lost=lambda: loops.append(asyncio.get_running_loop()))
        await lock.acquire()
        waiting = asyncio.create_task(kv.asyncio.wait(key, kv.read(key)))
        await kv.asyncio.get(key)
    with pytest.raises(dynamokv.ClosedError):
        await waiting
    assert await until_async(lambda: loops, "on_lost") == [asyncio.get_running_loop()]


def test_on_lost_is_called_after_its_loop_has_ended(node, key):
    lost = []
    with dynamokv.connect([node.address]) as kv:
        asyncio.run(kv.asyncio.lock(key, on_lost=lambda: lost.append(1)).acquire())
    until(lambda: lost, "on_lost")


@pytest.mark.asyncio
async def test_a_blocked_connection_is_an_error_and_the_call_is_forgotten(node, key, monkeypatch):
    monkeypatch.setattr(waiters, "ANSWER_GRACE_SECONDS", 0.0)
    go = threading.Event()
    with dynamokv.connect([node.address]) as kv:
        kv._thread.post(go.wait, SECONDS)
        with pytest.raises(dynamokv.Indeterminate, match="did not answer"):
            await kv.asyncio.put(key, 1, timeout=0.01)
        go.set()
        until(lambda: not session_of(kv).view(lambda it: len(it.calls)), "the put has ended")


@pytest.mark.asyncio
async def test_an_asyncio_client_serves_other_loops_through_both_views(node, key):
    async with dynamokv.DistributedKVStore([node.address]) as kv:
        view = kv.blocking.asyncio
        await view.put(key, 1)
        assert await asyncio.to_thread(asyncio.run, view.get(key)) == 1


@pytest.mark.asyncio
async def test_a_simulated_ring_has_the_view():
    with Ring(3) as ring:
        view = ring.client().asyncio
        async with view.lock("l"):
            await view.put("k", 1)
        assert await view.get("k") == 1


@pytest.mark.asyncio
@pytest.mark.parametrize("api", ["blocking", "asyncio"])
async def test_closing_a_handle_ends_its_receivers_though_the_connection_stays(
    node, lazy, key, api
):
    others = lazy.watch(key)
    others.get()
    closing = dynamokv.from_url(f"dynamokv://{node.address}")
    store = closing.asyncio if api == "asyncio" else closing

    def get(receiver, *timeout):
        return (
            receiver.get(*timeout)
            if api == "asyncio"
            else asyncio.to_thread(receiver.get, *timeout)
        )

    watch, messages = store.watch(key), store.subscribe(key)
    await get(watch)
    await get(messages, 0)
    waiting = asyncio.gather(get(watch, SECONDS), get(messages, SECONDS), return_exceptions=True)
    await until_async(lambda: watch._intake._callers and messages._intake._getters, "both wait")
    closing.close()
    assert [type(it) for it in await waiting] == [dynamokv.ClosedError] * 2
    lazy.put(key, 1)
    assert others.get(SECONDS).value == 1
