"""A real member on a disk that answers only when the test lets it."""

import asyncio
import errno
import os
import threading
from contextlib import asynccontextmanager

import pytest

import dynamokv
from dynamokv.runtime.cold_reads import fetcher
from tests.support.handles import runtime_of
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.slow

KEYS = [f"key {it}" for it in range(8)]
VALUE = os.urandom(5000)


@asynccontextmanager
async def member_with_table(path):
    async with dynamokv.AsyncNode(data_dir=path, durability="os") as kv:
        await kv.batch_put(dict.fromkeys(KEYS, VALUE))
        runtime = runtime_of(kv)
        engine = runtime.committer.engine
        runtime.committer.add_task(engine.write_stall.flush_early)
        await asyncio.to_thread(until, lambda: engine.store.view.tables, "a table")
        await asyncio.to_thread(until, lambda: not runtime.state.trees.unknown, "all trees")
        await kv.put("cached", 1)
        runtime.executor.cold_reads.arm()
        yield kv, engine.prefetcher.page_cache


CALLS = {
    "get": lambda kv: [kv.get(key) for key in KEYS],
    "get at ONE": lambda kv: [kv.get(key, consistency="ONE") for key in KEYS],
    "put": lambda kv: [kv.put(key, VALUE) for key in KEYS],
    "batch": lambda kv: [kv.batch_get(KEYS)],
}


@pytest.mark.parametrize("has_flag", [True, False])
@pytest.mark.parametrize("calls", CALLS)
def test_cold_reads_overlap_while_cached_keys_are_served(tmp_path, monkeypatch, calls, has_flag):
    readers, may_answer, pread = [], threading.Event(), os.pread

    def slow_read(*arguments):
        if threading.current_thread().name in ("dynamokv-read", "MainThread"):
            readers.append(threading.current_thread().name)
            assert may_answer.wait(SECONDS)
        return pread(*arguments)

    def no_wait(*_):
        raise OSError(errno.EAGAIN if has_flag else errno.EOPNOTSUPP, "no")

    async def main():
        async with member_with_table(tmp_path) as (kv, page_cache):
            page_cache.assumed_cold = 0 if has_flag and hasattr(os, "RWF_NOWAIT") else 1000
            with monkeypatch.context() as patch:
                patch.setattr(os, "pread", slow_read)
                patch.setattr(os, "preadv", no_wait)
                cold = asyncio.gather(*CALLS[calls](kv))
                assert await asyncio.create_task(kv.get("cached")) == 1
                await asyncio.to_thread(until, lambda: len(readers) >= len(KEYS) - 1, "all reads")
                may_answer.set()
                assert all(await cold)
            assert set(readers) == {"dynamokv-read"}

    asyncio.run(main())
    until(lambda: all(it.name != "dynamokv-read" for it in threading.enumerate()), "no threads")


@pytest.mark.skipif(not hasattr(os, "RWF_NOWAIT"), reason="needs RWF_NOWAIT")
@pytest.mark.parametrize(("level", "misses"), [("ONE", 2), ("QUORUM", 1)])
def test_a_quick_disk_needs_no_thread(tmp_path, monkeypatch, level, misses):
    attempts, caches, preadv = [], [], os.preadv

    def no_wait(descriptor, buffers, offset, flags):
        if not caches[0].thread.may_wait:
            attempts.append(offset)
            if len(attempts) <= misses:
                raise BlockingIOError
        return preadv(descriptor, buffers, offset)

    async def main():
        async with member_with_table(tmp_path) as (kv, page_cache):
            caches.append(page_cache)
            monkeypatch.setattr(os, "preadv", no_wait)
            page_cache._no_wait = os.RWF_NOWAIT
            assert await kv.get(KEYS[0], consistency=level) == VALUE
            assert len(attempts) > misses

    monkeypatch.setattr("dynamokv.storage.page_cache.PAUSES", ())
    monkeypatch.delattr(fetcher, "OwnThread")
    asyncio.run(main())


def test_a_process_without_spare_threads_still_reads(tmp_path, monkeypatch):
    def refuse(*_):
        raise RuntimeError("can't start new thread")

    async def main():
        async with member_with_table(tmp_path) as (kv, page_cache):
            page_cache.assumed_cold = 1000
            assert await kv.get(KEYS[0]) == VALUE

    monkeypatch.setattr(fetcher, "OwnThread", refuse)
    asyncio.run(main())
