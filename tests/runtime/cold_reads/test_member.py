"""A real member on a disk that answers only when the test lets it."""

import asyncio
import errno
import os
import threading
from contextlib import asynccontextmanager
from itertools import cycle

import pytest

import dynamokv
from dynamokv.api.plumbing.sessions.connection import POLLS_MAX
from dynamokv.runtime.cold_reads import read_pool
from dynamokv.util import libc
from dynamokv.util.busy_poll import busy_poll
from tests.support.handles import runtime_of
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.slow

KEYS = [f"key {it}" for it in range(8)]
VALUE = os.urandom(2500)  # too small for a head, which the scan for a tree may leave in the cache


@pytest.fixture(autouse=True)
def on_a_disk(monkeypatch):
    monkeypatch.setattr("dynamokv.storage.files._cached_kind_of", lambda _: "fuse")
    vars(busy_poll).clear()  # its backoff from the disk of an earlier test


def unsupported(*_):
    raise OSError(errno.EOPNOTSUPP, "no")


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
        runtime.committer.working_set.expire()
        engine.store.blocks.clear()  # an earlier read may have cached a block of these keys
        yield kv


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
        async with member_with_table(tmp_path) as kv:
            with monkeypatch.context() as patch:
                patch.setattr(os, "pread", slow_read)
                patch.setattr(libc, "read_nowait", no_wait)
                cold = asyncio.gather(*CALLS[calls](kv))
                assert await asyncio.create_task(kv.get("cached")) == 1
                await asyncio.to_thread(until, lambda: len(readers) >= len(KEYS) - 1, "all reads")
                may_answer.set()
                assert all(await cold)
            assert set(readers) == {"dynamokv-read"}

    asyncio.run(main())
    until(lambda: all(it.name != "dynamokv-read" for it in threading.enumerate()), "no threads")


def test_listings_and_inspection_open_and_read_no_table_on_the_loop(tmp_path, monkeypatch):
    threads = set()

    def noted(real):
        return lambda *given: threads.add(threading.current_thread().name) or real(*given)

    async def main():
        async with member_with_table(tmp_path) as kv:
            runtime_of(kv).committer.engine.store.open_files.cached.clear()
            with monkeypatch.context() as patch:
                patch.setattr(libc, "read_nowait", unsupported)
                patch.setattr(os, "pread", noted(os.pread))
                patch.setattr(os, "open", noted(os.open))
                assert {key async for key in kv.keys("key")} == {*KEYS}
                assert "value" in repr(await kv.explain(KEYS[0]))

    asyncio.run(main())
    assert threads & {"dynamokv-read", "MainThread"} == {"dynamokv-read"}


def test_a_process_without_spare_threads_still_reads(tmp_path, monkeypatch):
    def refuse(*_):
        raise RuntimeError("can't start new thread")

    async def main():
        async with member_with_table(tmp_path) as kv:
            monkeypatch.setattr(libc, "read_nowait", unsupported)
            assert await kv.get(KEYS[0]) == VALUE

    monkeypatch.setattr(read_pool, "OwnThread", refuse)
    asyncio.run(main())


@pytest.mark.parametrize("tasks", [1, 2 * POLLS_MAX])
def test_gets_poll_a_fast_disk_and_still_let_the_loop_run(tmp_path, monkeypatch, tasks):
    misses, polls_by_round = cycle([True, False]), [0]

    def fast_read(descriptor, buffer, offset):
        if next(misses):
            raise BlockingIOError
        return os.preadv(descriptor, [buffer], offset)

    def counted(*arguments, succeeds=busy_poll.succeeds):
        polls_by_round[-1] += (is_filled := succeeds(*arguments))
        return is_filled

    async def read(kv):
        for key in KEYS:
            assert await kv.get(key, consistency="ONE") == VALUE

    async def main():
        async with member_with_table(tmp_path) as kv:
            store = runtime_of(kv).committer.engine.store
            store.rows.resize(0)
            store.blocks.resize(0)
            monkeypatch.setattr(libc, "read_nowait", fast_read)
            readers = asyncio.gather(*(read(kv) for _ in range(tasks)))
            while not readers.done():
                polls_by_round.append(0)
                await asyncio.sleep(0)
            await readers

    monkeypatch.setattr("dynamokv.util.busy_poll.POLL_SECONDS", SECONDS)
    monkeypatch.setattr(busy_poll, "succeeds", counted)
    asyncio.run(main())
    assert max(polls_by_round) == min(tasks, POLLS_MAX) < sum(polls_by_round)
