"""Applications that await: the same ring, and time passes while tasks wait for it."""

from __future__ import annotations

import asyncio
import inspect
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynamokv
from dynamokv import limits
from dynamokv.api.asynchronous import AsyncStore
from dynamokv.protocol.base.effects import Effect, Event, Request
from dynamokv.testing import Ring
from dynamokv.testing.handles import (
    AsyncSimulatedClient,
    AsyncSimulatedNode,
    SimulatedClient,
    SimulatedNode,
)
from dynamokv.testing.simulation.process import Process
from tests.support.fingerprint import Fingerprint


@pytest.fixture
def ring() -> Iterator[Ring]:
    with Ring(3) as found:
        yield found


def test_every_call_is_there(ring: Ring) -> None:
    async def application(kv: AsyncStore) -> object:
        await kv.put("key", 1)
        await kv.update("key", lambda value: value + 1, resolver="latest")
        await kv.batch_put({"a": 1, "b": 2})
        carts = kv.bucket("carts", resolver="union")
        await carts.put("ada", ["tea"])
        await kv.delete("b")
        found = await kv.batch_get(["a", "b"])
        return await kv.get("key"), found, (await carts.read("ada")).value

    for participant in (ring[0], ring.client()):
        assert asyncio.run(application(participant.asynchronous)) == (
            2,
            {"a": 1, "b": None},
            ["tea"],
        )
    assert ring[1].get("key") == 2


def test_tasks_run_side_by_side_and_alike_in_every_run() -> None:
    async def writers(ring: Ring) -> None:
        stores = [node.asynchronous for node in ring]
        contexts = await asyncio.gather(*(store.read("key") for store in stores))
        await asyncio.gather(
            *(
                store.put("key", number, context=entry.context)
                for number, (store, entry) in enumerate(zip(stores, contexts, strict=True))
            )
        )

    def run() -> tuple[list[int], float, str]:
        with Ring(3, seed=4) as ring:
            printed = Fingerprint(ring.cluster)
            began = ring.seconds
            asyncio.run(writers(ring))
            took = ring.seconds - began
            values = ring[0].read("key", consistency="ALL").values
            return values, took, printed.text()

    values, took, fingerprint = run()
    assert sorted(values) == [0, 1, 2]
    # One after the other, six requests of two messages each take longer.
    assert 0 < took < 0.05
    assert run() == (values, took, fingerprint)


@pytest.mark.slow
def test_more_calls_than_pay_at_once_wait_for_their_turn(ring: Ring) -> None:
    async def application(kv: AsyncStore) -> None:
        receipts = await asyncio.gather(*(kv.put(f"k{n}", n) for n in range(1100)))
        assert len(receipts) == 1100

    for participant in (ring[0], ring.client()):
        asyncio.run(application(participant.asynchronous))
    assert ring[0].metrics()["calls_waiting"] == 0


def test_calls_that_wait_are_given_up_as_others(ring: Ring) -> None:
    async def application() -> None:
        kv = ring[0].asynchronous
        ring.partition(["n1"])
        calls = [asyncio.ensure_future(kv.get("key", timeout=0.5)) for _ in range(400)]
        await asyncio.sleep(0)
        assert kv.metrics()["calls_waiting"] == 400 - limits.CALLS_AT_ONCE * 3 // 2
        for call in calls[:150]:
            call.cancel()
        began = ring.seconds
        outcomes = await asyncio.gather(*calls, return_exceptions=True)
        assert ring.seconds - began <= 0.6
        kinds = Counter(type(outcome) for outcome in outcomes)
        assert kinds.keys() == {
            asyncio.CancelledError,
            dynamokv.ReadFailed,
            dynamokv.Overloaded,
        }

    asyncio.run(application())
    assert ring[0].session.process.replies == {}


def test_a_call_that_is_given_up_leaves_nothing(ring: Ring) -> None:
    async def application() -> None:
        kv = ring[0].asynchronous
        ring.partition(["n1"])
        task = asyncio.create_task(kv.get("key"))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert kv.metrics()["in_flight"] == 1
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert kv.metrics()["in_flight"] == 0

    asyncio.run(application())
    assert ring[0].session.process.replies == {}


def test_a_member_that_dies_under_a_call_says_so(ring: Ring) -> None:
    async def application() -> None:
        ring.partition(["n1"])
        call = asyncio.create_task(ring[0].asynchronous.put("key", 1))
        await asyncio.sleep(0)
        ring.crash("n1")
        with pytest.raises(dynamokv.ClosedError, match="n1 went down"):
            await call

    asyncio.run(application())


def test_a_member_that_is_paused_under_a_call_does_not_answer(ring: Ring) -> None:
    async def application() -> None:
        kv = ring[0].asynchronous
        ring.partition(["n1"])
        read = asyncio.create_task(kv.get("key", timeout=0.5))
        write = asyncio.create_task(kv.put("key", 1, timeout=0.5))
        await asyncio.sleep(0)
        ring.pause("n1")
        with pytest.raises(dynamokv.ReadFailed, match="n1 did not answer"):
            await read
        with pytest.raises(dynamokv.Indeterminate, match="n1 did not answer"):
            await write

    asyncio.run(application())


def test_faces_open_and_close_as_real_ones_do(ring: Ring) -> None:
    async def application() -> None:
        async with ring[0].asynchronous as kv:
            await kv.put("key", 1)
            assert kv.status()["state"] == "serving"
        with pytest.raises(dynamokv.ClosedError):
            await kv.get("key")
        ring.heal()
        async with ring.client().asynchronous as client:
            assert await client.get("key") == 1
            assert (await client.status())["state"] == "serving"
            assert "counters" in await client.metrics()
            assert len((await client.ring())["owned"]) == 3
        with pytest.raises(dynamokv.ClosedError):
            await client.start()

    asyncio.run(application())


def test_threads_are_served_one_at_a_time(ring: Ring) -> None:
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda n: ring[n % 3].put(f"k{n}", n), range(40)))
    assert len(ring[0].batch_get([f"k{n}" for n in range(40)])) == 40


def public(kind: type) -> set[str]:
    return {name for name in dir(kind) if not name.startswith("_")}


def test_simulated_handles_have_the_whole_public_api() -> None:
    """What an application may call on the real thing, it may call here."""
    for real, simulated in (
        (dynamokv.Node, SimulatedNode),
        (dynamokv.AsyncNode, AsyncSimulatedNode),
        (dynamokv.Client, SimulatedClient),
        (dynamokv.DistributedKVStore, AsyncSimulatedClient),
    ):
        assert public(real) <= public(simulated)
        for name in public(real):
            one, other = getattr(real, name), getattr(simulated, name)
            if callable(one):
                assert list(inspect.signature(one).parameters) == list(
                    inspect.signature(other).parameters
                )
                assert inspect.iscoroutinefunction(one) == inspect.iscoroutinefunction(other)


def test_calls_that_are_made_together_are_one_request(ring: Ring) -> None:
    keys = [f"key {number}" for number in range(20)]
    asked: list[int] = []

    def watch(process: Process, event: Event | None, effects: list[Effect]) -> None:
        if type(event) is Request:
            asked.append(len(event.message.names))

    async def application(kv: AsyncStore) -> object:
        await asyncio.gather(*(kv.put(key, key) for key in keys))
        return await asyncio.gather(*(kv.get(key) for key in keys))

    ring.cluster.watchers.append(watch)
    assert asyncio.run(application(ring[0].asynchronous)) == keys
    assert asked == [1, 19, 1, 19]
