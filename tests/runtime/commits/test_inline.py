"""Which thread syncs a write, and that a member goes on while its loop's thread is stuck."""

import asyncio
import threading
from functools import partial

import pytest

import dynamokv
from dynamokv.protocol.base.effects import Write, Written
from dynamokv.runtime.commits.commit_queue import LONE_BYTES
from dynamokv.runtime.commits.committer import SMOOTHING, Committer
from dynamokv.runtime.threads import event_loop
from dynamokv.runtime.threads.thread import LoopThread, ThreadFuture
from dynamokv.storage.memory import MemoryEngine
from dynamokv.types import Durability
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.skipif(not event_loop.KEEPS_GIL, reason="asyncio's own loop is used")

LOOP, COMMIT = "the loop", "dynamokv-commit"


class Disk(MemoryEngine):
    """A sync takes ``seconds`` on its own clock, and waits for ``go``."""

    def __init__(self, *_):
        super().__init__()
        self.now, self.seconds, self.rest = 0.0, 0.0001, 1.0
        self.threads, self.closed = [], threading.Event()
        self.go = threading.Event()
        self.go.set()

    def clock(self):
        return self.now

    def apply(self, batch, *, sync):
        self.threads.append(threading.current_thread().name)
        assert self.go.wait(2 * SECONDS)
        self.now += self.seconds
        super().apply(batch, sync=sync)

    def close(self):
        self.closed.set()


class Store:
    """A committer on a loop of the library, after enough quick syncs."""

    def __init__(self, disk):
        self.disk, self.thread, self.released = disk, LoopThread(LOOP), []
        self.committer = self.thread.call(Committer, disk, Durability.FSYNC, self.thread.loop)
        self.committer.release, self.committer.on_job_done = self.released.extend, bool
        for _ in range(SMOOTHING):
            self.write()

    def begin(self, *values):
        def commit():
            self.disk.now += self.disk.rest
            self.committer.write(Write([(b"key", it) for it in values or [b"."]], Written(0)))
            self.committer.commit()

        self.thread.post(commit)

    def write(self, *values):
        """Returns the thread that has synced it."""
        count = len(self.released)
        self.begin(*values)
        until(lambda: len(self.released) > count, "the write is released")
        return self.disk.threads[-1]

    def get_stuck(self):
        count = len(self.disk.threads)
        self.disk.go.clear()
        self.begin()
        until(lambda: self.disk.threads[count:] == [LOOP], "the loop's thread is at the disk")


@pytest.fixture
def store(monkeypatch):
    disk = Disk()
    monkeypatch.setattr("dynamokv.runtime.commits.committer.perf_counter", disk.clock)
    made = Store(disk)
    yield made
    disk.go.set()
    made.committer.close()
    made.thread.end()


def test_the_loop_syncs_only_a_lone_small_write(store):
    assert store.disk.threads[0] == COMMIT, "nothing was known of the disk"
    assert store.write() == LOOP
    assert store.write(b"one", b"two") == COMMIT
    assert store.write(bytes(LONE_BYTES + 1)) == COMMIT


def test_the_loop_does_not_sync_under_load(store):
    store.disk.rest = 0
    assert store.write() == COMMIT


def test_after_a_slow_sync_the_loop_waits_for_quick_ones(store):
    store.disk.seconds = 0.02
    assert store.write() == LOOP
    store.disk.seconds = 0.0001
    threads = [store.write() for _ in range(2 * SMOOTHING)]
    assert (threads[0], threads[-1]) == (COMMIT, LOOP)


@pytest.mark.parametrize("was_idle", [False, True])
def test_the_commit_thread_runs_the_loop_while_the_disk_is_stuck(store, was_idle):
    def runs_loop():
        return store.thread.call(lambda: threading.current_thread().name, seconds=SECONDS)

    if was_idle:
        until(lambda: store.committer._shared.watched is None, "the commit thread rests")
    store.thread.loop.set_debug(True)
    store.get_stuck()
    count = len(store.released)
    assert runs_loop() == COMMIT
    assert store.thread.call(store.thread.loop.call_soon, bool, seconds=SECONDS)
    store.begin(b"later")
    assert runs_loop() == COMMIT
    assert len(store.released) == count
    store.disk.go.set()
    until(lambda: len(store.released) == count + 2, "both writes are released")
    assert runs_loop() == LOOP
    assert store.disk.get(b"key") == b"later"


def test_an_unsynced_write_that_hangs_does_not_stop_the_loop(store):
    store.committer.may_hang, store.committer.synced_always = True, False
    store.write()
    store.disk.rest = 0
    store.get_stuck()
    assert store.thread.call(store.committer.disk_waits, seconds=SECONDS)


def test_a_probe_is_watched_like_a_write_and_hides_no_error(store):
    committer, commits = store.committer, store.committer.commits
    committer.last_error = "full"
    store.disk.go.clear()
    store.thread.call(committer.probe, store.disk.go.wait)
    assert committer.disk_waits()
    store.disk.go.set()
    until(lambda: store.thread.call(lambda: committer.idle), "the probe ends")
    assert (committer.last_error, committer.commits) == ("full", commits)


@pytest.mark.slow
def test_the_loop_ends_while_the_disk_is_stuck_and_the_store_closes_after_its_write(store, caplog):
    waits = ThreadFuture()
    store.thread.post(store.thread._start, waits, asyncio.Event().wait)
    store.get_stuck()
    store.thread.end()
    for call in (partial(waits.wait, SECONDS), partial(store.thread.call, bool)):
        with pytest.raises(dynamokv.ClosedError):
            call()
    assert not store.thread.alive
    assert not caplog.records
    closing = threading.Thread(target=store.committer.close)
    closing.start()
    assert not store.disk.closed.wait(0.05)
    store.disk.go.set()
    closing.join(SECONDS)
    assert store.disk.closed.is_set()


@pytest.mark.slow
def test_a_member_answers_reads_while_its_loops_thread_is_stuck(tmp_path, monkeypatch):
    disk = Disk()
    monkeypatch.setattr("dynamokv.runtime.commits.committer.perf_counter", disk.clock)

    def put():
        disk.now += 1
        kv.put("key", "value", timeout=SECONDS)
        return disk.threads[-1] != COMMIT

    with dynamokv.join(data_dir=tmp_path, engine=lambda *_: disk, partitions=8) as kv:
        kv.put("other", "kept")
        until(put, "a write is synced inline")
        disk.go.clear()
        count, writer = len(disk.threads), threading.Thread(target=put)
        writer.start()
        try:
            until(lambda: disk.threads[count:], "a write is at the disk")
            assert kv.get("other", consistency="ALL") == "kept"
            assert kv.status()["ready"]
        finally:
            disk.go.set()
            writer.join(SECONDS)
