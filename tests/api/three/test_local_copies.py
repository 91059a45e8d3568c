"""Local copies with real threads, sockets and processes."""

import asyncio
import gc
import os
import signal
import sys
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from prometheus_client import CollectorRegistry

import dynamokv
from dynamokv.contrib.prometheus import Collector
from tests.support.handles import scope_of, session_of
from tests.waiting import SECONDS, until

LONG = 600.0
"""A ``max_stale`` that no test outlasts: only the rule under test can keep a copy from use."""


def is_hit(kv, flags, key):
    before = kv.metrics()["local_copy_hits"]
    flags.get(key)
    return kv.metrics()["local_copy_hits"] > before


def copied(kv, key):
    flags = kv.bucket("flags", max_stale=LONG)
    until(partial(is_hit, kv, flags, key), "a hit")
    return flags


@pytest.fixture
def key(request):
    return request.node.name


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.usefixtures("never_behind")
def test_threads_see_their_own_writes_beside_other_readers(kv, key):
    flags, stop = copied(kv, key), threading.Event()

    def read():
        while not stop.wait(0.0005):
            flags.get(key)

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    with ThreadPoolExecutor(2) as pool:
        readers = [pool.submit(read) for _ in range(2)]
        try:
            for number in range(15):
                kv.bucket("flags").put(key, number)
                assert [flags.get(key) for _ in range(3)] == [number] * 3
        finally:
            stop.set()
            sys.setswitchinterval(interval)
    assert [reader.result() for reader in readers] == [None, None]


def test_a_write_through_another_handle_of_the_process_is_seen_at_once(members, client, key):
    flags, misses = copied(client, key), client.metrics()["local_copy_misses"]
    members[0].bucket("flags").put(key, 1)
    assert flags.get(key) == 1
    assert client.metrics()["local_copy_misses"] == misses + 1


def test_a_hit_needs_no_event_loop_and_works_in_a_signal_handler(kv, key):
    kv.bucket("flags").put(key, 1)
    flags, found, go_on = copied(kv, key), [], threading.Event()
    session_of(kv).scheduler().post(lambda: go_on.wait(SECONDS))
    before = signal.signal(signal.SIGUSR1, lambda *_: found.append(flags.get(key)))
    try:
        signal.raise_signal(signal.SIGUSR1)
    finally:
        go_on.set()
        signal.signal(signal.SIGUSR1, before)
    assert found == [1]


def test_a_closed_handle_gets_no_hit_from_the_connection_that_it_shared(members, key):
    url = f"dynamokv://{members[0].address}"
    with dynamokv.from_url(url) as staying:
        with dynamokv.from_url(url) as closed:
            flags = copied(closed, key)
            assert is_hit(staying, staying.bucket("flags", max_stale=LONG), key)
        with pytest.raises(dynamokv.ClosedError):
            flags.get(key)


@pytest.mark.slow
def test_a_forked_child_does_not_use_the_copies_of_its_parent(members, client, key):
    with dynamokv.from_url(f"dynamokv://{members[0].address}") as lazy:
        refused, reopened = copied(client, key), copied(lazy, key)
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            pid = os.fork()
        if not pid:
            status = 1
            try:
                with pytest.raises(dynamokv.ForkedError):
                    refused.get(key)
                reopened.get(key)
                assert lazy.metrics()["local_copy_hits"] == 0
                status = 0
            finally:
                os._exit(status)
        assert os.waitpid(pid, 0)[1] == 0


def test_tasks_and_threads_of_an_asyncio_client_share_its_copies(members, key):
    async def main():
        async with dynamokv.DistributedKVStore([members[0].address]) as kv:
            flags = kv.bucket("flags", max_stale=LONG)
            await asyncio.to_thread(copied, kv.blocking, key)
            misses = (await kv.metrics())["local_copy_misses"]
            assert await flags.get(key, 0) == 0
            assert (await kv.metrics())["local_copy_misses"] == misses
            with pytest.raises(dynamokv.UsageError, match="called on the event loop"):
                flags.blocking.get(key)
            with pytest.raises(dynamokv.UsageError, match="another event loop"):
                await asyncio.to_thread(asyncio.run, flags.get(key))
            await asyncio.to_thread(kv.blocking.bucket("flags").put, key, 1)
            assert await flags.get(key) == 1
        with pytest.raises(dynamokv.ClosedError):
            await flags.get(key)
        with pytest.raises(dynamokv.ClosedError):
            await asyncio.to_thread(flags.blocking.get, key)

    asyncio.run(main())


@pytest.mark.slow
def test_the_copies_of_a_handle_whose_loop_has_ended_are_forgotten(members, key):
    kv = dynamokv.DistributedKVStore([members[0].address])
    registry = scope_of(kv).copies
    before = set(registry)
    asyncio.run(kv.bucket("flags", max_stale=LONG).get(key))
    assert set(registry) - before
    asyncio.run(kv.aclose())
    del kv
    # The thread that has closed it may still be ending.
    until(lambda: gc.collect() >= 0 and not set(registry) - before, "its copies are gone")


def test_prometheus_gets_the_figures_of_the_handle(kv, key):
    copied(kv, key)
    registry, own = CollectorRegistry(), kv.metrics()
    registry.register(Collector(kv))
    found = {it.name: it.value for family in registry.collect() for it in family.samples}
    for name in (
        "local_copy_hits_total",
        "local_copy_misses_total",
        "local_copies",
        "watched_keys",
    ):
        assert found[f"dynamokv_{name}"] == own[name.removesuffix("_total")] > 0


@pytest.mark.slow
def test_a_worker_has_copies_and_metrics_of_its_own(tmp_path, key):
    with (
        dynamokv.join(data_dir=tmp_path, shared=True, durability="os") as runner,
        dynamokv.join(data_dir=tmp_path, shared="attach") as worker,
    ):
        runner.bucket("flags").put(key, 1)
        assert copied(worker, key).get(key) == 1
        assert [kv.metrics()["local_copies"] for kv in (runner, worker)] == [0, 1]
