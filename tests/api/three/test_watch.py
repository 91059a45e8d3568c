"""Watches over real sockets and threads."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynamokv
from tests.api.shared_workers import runner, sharing


@pytest.mark.slow
def test_a_watcher_follows_a_counter_to_its_end_and_never_goes_back(kv, members):
    key, seen = f"counter of {type(kv).__name__}", []
    with ThreadPoolExecutor() as pool, kv.watch(key, 0) as watch:
        writing = pool.submit(lambda: [members[n % 3].put(key, n) for n in range(1, 201)])
        while seen[-1:] != [200]:
            seen.append(watch.get(timeout=30).value)
        writing.result()
    assert seen == sorted(seen)


@pytest.mark.slow
def test_another_thread_ends_a_loop_by_closing_the_watch(kv):
    with ThreadPoolExecutor() as pool:
        watch = kv.watch("quiet")
        next(watch)
        rest = pool.submit(list, watch)
        watch.close()
        assert rest.result(30) == []


def test_closing_the_store_fails_its_watches(members):
    with ThreadPoolExecutor() as pool:
        with dynamokv.connect([members[0].address]) as client:
            watch = client.watch("quiet")
            next(watch)
            waiting = pool.submit(next, watch)
        with pytest.raises(dynamokv.ClosedError):
            waiting.result(30)


def test_a_task_and_a_thread_watch_through_an_asyncio_client(members):
    async def run():
        async with dynamokv.DistributedKVStore([members[0].address]) as kv:
            counters = kv.atomic("watched")
            seen = await counters.wait("n", None)
            waiting = asyncio.gather(
                counters.wait("n", seen, timeout=30),
                asyncio.to_thread(counters.blocking.wait, "n", seen, timeout=30),
            )
            await counters.incr("n")
            return [entry.value for entry in await waiting]

    assert asyncio.run(run()) == [1, 1]


@pytest.mark.slow
def test_the_watch_of_a_worker_goes_on_when_another_process_takes_over(tmp_path):
    with sharing(3, data_dir=str(tmp_path)) as workers:
        running = runner(workers)
        workers.remove(running)
        watcher, writer = workers
        assert watcher.ask("next(watch := kv.watch('key', 'none')).value") == "none"
        watcher.begin("next(watch).value")
        running.kill()
        writer.ask("kv.put('key', 'after', timeout=30) and None")
        assert watcher.answer() == "after"
