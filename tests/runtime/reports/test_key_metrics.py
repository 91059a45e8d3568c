"""The five key metrics agree with what a test sees by other means: the latencies of reads and
writes, the cache hit rate, the storage used, and the replication lag."""

from __future__ import annotations

import asyncio
import os
import random
import sys
import threading
from contextlib import ExitStack, closing
from pathlib import Path
from time import monotonic

import pytest
from prometheus_client import CollectorRegistry

import dynamokv
from dynamokv.contrib.prometheus import Collector
from dynamokv.runtime.latency import percentile
from dynamokv.runtime.reports.metrics import LAG_SECONDS
from dynamokv.storage.lsm.sstable.file import TableFile
from dynamokv.storage.memory import MemoryEngine
from dynamokv.testing import Ring
from tests.support.handles import session_of
from tests.waiting import pass_time, until

READ, WRITE = "read_latency_p99", "write_latency_p99"

WRITES = {
    "put": lambda kv, key: kv.put(key, 1),
    "batch": lambda kv, key: kv.batch_put({key: 1, f"{key}+": 2}),
    "atomic": lambda kv, key: kv.atomic("a").incr(key),
    "set": lambda kv, key: kv.sets("s").add(key, 1),
}
READS = {
    "put": lambda kv, key: kv.get(key),
    "batch": lambda kv, key: kv.batch_get([key, f"{key}+"]),
    "atomic": lambda kv, key: kv.atomic("a").get(key),
    "set": lambda kv, key: kv.sets("s").get(key),
}


def scraped(store, name):
    registry = CollectorRegistry()
    registry.register(Collector(store))
    return registry.get_sample_value(f"dynamokv_{name}")


# --- latencies ------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["put", "batch", "atomic"])
@pytest.mark.parametrize("caller", ["member", "client"])
def test_latencies_are_what_the_caller_has_waited(caller, kind):
    with Ring(3) as ring:
        kv = ring.client() if caller == "client" else ring[0]
        for name, call in ((WRITE, WRITES[kind]), (READ, READS[kind])):
            waited = []
            for number in range(30):
                began = ring.seconds
                call(kv, f"key {number}")
                waited.append(ring.seconds - began)
            assert kv.metrics()[name] == pytest.approx(percentile(waited, 0.99))
            # The members do not see the way to the client and back. But a hedged read is timed by
            # two of them, and the client does not wait for the slower one.
            timed = [seconds for it in ring if (seconds := it.metrics()[name])]
            assert (max if name == WRITE else min)(timed) <= max(waited) + 1e-9
        assert not any(it.session.process.latencies.unanswered for it in ring)


@pytest.mark.slow
def test_a_member_counts_the_wait_for_a_lease_in_the_write_of_a_client():
    with Ring(3, read_lease=0.5) as ring:
        client = ring.client()
        client.put("key", 0)
        holder, _, coordinator = sorted(ring, key=lambda it: it.metrics()[WRITE])
        while not holder.status()["read_leases"]["held_from"]:
            holder.get("key")
            ring.advance(0.05)
        ring.pause(holder)
        began = ring.seconds
        client.put("key", 1)
        assert ring.seconds - began >= coordinator.metrics()[WRITE] > 0.25


class SlowEngine(MemoryEngine):
    """Takes ``SLOW`` seconds for the next write after ``is_slow`` is set."""

    def __init__(self):
        super().__init__()
        self.is_slow = threading.Event()

    def apply(self, batch, *, sync):
        if self.is_slow.is_set() and any(b"slow" in key for key, _ in batch):
            self.is_slow.clear()
            pass_time(SLOW)
        super().apply(batch, sync=sync)


SLOW = 0.3
"""Longer than a blocking client waits by itself, before it hands its call to the event loop."""


@pytest.mark.slow
@pytest.mark.parametrize("shape", ["member", "shared member", "worker", "client"])
@pytest.mark.parametrize("is_awaited", [False, True])
def test_a_slow_write_shows_in_every_shape(shape, is_awaited, tmp_path):
    """A client and its members reported 0, and a worker left out its direct calls."""
    engine, is_shared = SlowEngine(), shape in ("shared member", "worker")
    with ExitStack() as stack:
        kv = member = stack.enter_context(
            dynamokv.join(
                "127.0.0.1:0", data_dir=tmp_path, shared=is_shared, engine=lambda _: engine
            )
        )
        if shape == "worker":
            kv = stack.enter_context(dynamokv.join(data_dir=tmp_path, shared="attach"))
        elif shape == "client":
            kv = stack.enter_context(dynamokv.connect([member.address]))
        assert kv.metrics()[READ] == kv.metrics()[WRITE] == 0
        began = monotonic()
        for kind in WRITES:
            WRITES[kind](kv, kind)
            READS[kind](kv, kind)
        quick = monotonic() - began
        assert all(0 < it.metrics()[name] < quick for it in (kv, member) for name in (READ, WRITE))

        engine.is_slow.set()
        began = monotonic()
        asyncio.run(kv.asyncio.put("slow", 1)) if is_awaited else kv.put("slow", 1)
        waited = max(quick, monotonic() - began)
        assert SLOW <= kv.metrics()[WRITE] <= waited
        assert SLOW <= kv.metrics()["member_write_latency_p99"] <= waited
        assert SLOW <= scraped(member, "write_latency_p99_seconds") <= waited
        assert kv.metrics()[READ] < quick


def test_an_asyncio_client_and_its_member_have_latencies():
    async def main():
        async with (
            dynamokv.AsyncNode("127.0.0.1:0") as member,
            dynamokv.DistributedKVStore([member.address]) as client,
        ):
            began = monotonic()
            await asyncio.gather(*(client.put(f"key {number}", 1) for number in range(50)))
            assert member.metrics()[READ] == 0
            await client.batch_get(["key 1", "key 2"])
            own, waited = await client.metrics(), monotonic() - began
            for name in (READ, WRITE):
                assert 0 < member.metrics()[name] == own[f"member_{name}"] < waited
                assert 0 < own[name] < waited

    asyncio.run(main())


def test_reads_of_the_own_store_have_a_latency():
    """A member that read only at ``ONE`` reported 0."""
    with dynamokv.join() as kv:
        kv.get("key", consistency="ONE")
        assert kv.metrics()[READ] > kv.metrics()[WRITE] == 0


def test_the_requests_of_a_lock_are_writes():
    with dynamokv.join() as kv, kv.lock("job"):
        assert kv.metrics()[WRITE] > 0


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["put", "atomic"])
def test_local_reads_of_a_worker_count_as_reads_and_as_hits(kind, tmp_path):
    with (
        dynamokv.join("127.0.0.1:0", data_dir=tmp_path, shared=True) as member,
        dynamokv.join("127.0.0.1:0", seeds=[member.address], data_dir=tmp_path / "other"),
        dynamokv.join(data_dir=tmp_path, shared="attach") as worker,
    ):
        WRITES[kind](worker, "key")
        reads = session_of(worker).own_latencies().reads

        def are_all_local():
            reads.samples.clear()
            before = member.metrics()["local_reads"]["hits"]
            for _ in range(100):
                READS[kind](worker, "key")
            assert len(reads.samples) == 100
            return member.metrics()["local_reads"]["hits"] == before + 100

        until(are_all_local, "the worker reads locally")
        assert worker.metrics()[READ] == max(reads.samples) > 0
        assert worker.metrics()["cache_hit_rate"] == 1


# --- the store ------------------------------------------------------------------------------------


def fill(kv, keys):
    rng = random.Random(0)
    kv.batch_put(
        {f"key {number}": rng.randbytes(4000) for number in range(keys)}
    ).raise_for_errors()


@pytest.mark.slow
def test_the_hit_rate_is_the_share_of_reads_without_a_file(tmp_path, monkeypatch):
    """Reads of the memtable did not count, so a store that read no file reported 0 %."""
    with dynamokv.join(data_dir=tmp_path, memtable_bytes="1MiB") as kv:
        fill(kv, 100)
        assert kv.get("key 1")
        assert kv.metrics()["cache_hit_rate"] == 1
        fill(kv, 1000)
        until(lambda: kv.metrics()["storage"]["tables"], "a flush")

    calls = {"read_piece": 0}

    def count(cls, name):
        real = getattr(cls, name)

        def counted(*arguments):
            piece = real(*arguments)  # an attempt that would block raises, and does not count
            # On a slow machine, the store begins to sample its tables meanwhile.
            calls[name] += sys._getframe(1).f_code.co_name != "read_block"
            return piece

        monkeypatch.setattr(cls, name, counted)

    count(TableFile, "read_piece")
    with dynamokv.join(data_dir=tmp_path, read_lease=0) as kv:
        for number in [*range(300)] * 3:
            kv.get(f"key {number}")
        expected = 1 - calls["read_piece"] / 900
        assert 0.5 < expected < 0.9
        assert kv.metrics()["cache_hit_rate"] == pytest.approx(expected, abs=0.03)


@pytest.mark.slow
def test_an_engine_that_counts_no_hits_has_a_hit_rate_of_zero(tmp_path):
    """Custom engines reported 100 %, whatever they read."""

    class Silent(MemoryEngine):
        def stats(self):
            return {"rows": len(self.rows), "storage_bytes": self.size_bytes}

    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path, engine=lambda _: Silent()) as silent:
        assert silent.metrics()["cache_hit_rate"] == 0
        assert scraped(silent, "cache_hit_ratio") == 0
        with (
            dynamokv.join("127.0.0.1:0", seeds=[silent.address]) as in_memory,
            dynamokv.connect([silent.address]) as client,
        ):
            assert in_memory.metrics()["cache_hit_rate"] == 1
            assert scraped(client, "cache_hit_ratio") == 0


def test_rocksdb_counts_the_reads_that_need_a_file(tmp_path):
    pytest.importorskip("rocksdict")
    from dynamokv.storage.rocksdb import RocksDBEngine

    rows = [(b"%03d" % number, os.urandom(70_000)) for number in range(20)]
    with closing(RocksDBEngine(tmp_path)) as engine:
        engine.apply(rows, sync=False)
        engine.flush()
        engine._db.flush()
        assert list(engine.scan(b"0", b"1")) == rows
        before = engine.stats()
        for key, value in 3 * rows:
            assert engine.get(key) == value
        after = engine.stats()
    assert [after[it] - before[it] for it in ("reads", "disk_reads")] == [60, 20]


def size_of(folder: Path) -> int:
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["lsm", "rocksdb"])
def test_the_storage_used_is_the_size_of_the_files(engine, tmp_path):
    """RocksDB reported its memtables in place of its log, which keeps each overwritten value."""
    settings = {}
    if engine == "rocksdb":
        pytest.importorskip("rocksdict")
        from dynamokv.storage.rocksdb import RocksDBEngine

        settings = {"engine": RocksDBEngine}
    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path, **settings) as kv:
        assert kv.metrics()["storage_used"] < 100_000
        fill(kv, 1000)
        used = kv.metrics()["storage_used"]
        assert used > 4_000_000
        assert used == pytest.approx(size_of(tmp_path), rel=0.1)
        with dynamokv.connect([kv.address]) as client:
            assert scraped(client, "storage_used_bytes") == pytest.approx(used, rel=0.01)


def test_the_storage_used_in_memory_is_the_size_of_the_rows():
    with dynamokv.join() as kv:
        fill(kv, 100)
        assert kv.metrics()["storage_used"] == pytest.approx(400_000, rel=0.1)


# --- the replication lag --------------------------------------------------------------------------


def lag_of(members):
    return max(it.metrics()["replication_lag"] for it in members)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "kind"),
    [("crash", "put"), ("crash", "atomic"), ("partition", "batch"), ("partition", "atomic")],
)
def test_the_lag_grows_while_an_owner_lacks_a_write_and_falls_when_it_is_back(fault, kind):
    """It stayed at a millisecond during an outage, and at the outage's length ever after."""
    with Ring(3) as ring:
        a, b, c = ring
        WRITES[kind](a, "before")
        assert lag_of(ring) < 0.1
        ring.crash(c) if fault == "crash" else ring.partition([c])
        ring.advance(3)
        assert lag_of([a, b]) < 0.1, "nothing was missed so far"
        began = ring.seconds
        for _ in range(2):
            WRITES[kind](a, "during")
            ring.advance(4)
            assert lag_of([a, b]) == pytest.approx(ring.seconds - began, abs=0.2)
        ring.heal()
        for number in range(2 * (LAG_SECONDS + 4)):
            WRITES[kind](a, f"after {number}")
            ring.advance(0.5)
        assert lag_of(ring) < 0.1


@pytest.mark.slow
def test_an_earlier_outage_does_not_count_in_the_next_one():
    with Ring(3) as ring:
        a, b, c = ring
        for _ in range(2):
            ring.crash(c)
            ring.advance(2)
            a.atomic("a").incr("key")
            ring.advance(1)
            assert lag_of([a, b]) == pytest.approx(1, abs=0.2)
            ring.heal()
            ring.advance(10)


@pytest.mark.slow
def test_a_removed_owner_lags_no_more():
    with Ring(3) as ring:
        a, b, c = ring
        ring.crash(c)
        ring.advance(2)
        a.atomic("a").incr("key")
        a.put("key", 1)
        a.remove(c.address)
        ring.advance(LAG_SECONDS + 1)
        assert lag_of([a, b]) == 0


@pytest.mark.slow
def test_the_lag_of_a_frozen_owner_is_how_late_it_took_a_write():
    with Ring(3) as ring:
        ring.pause(2)
        ring[0].put("key", 1)
        ring.advance(0.4)
        ring.resume(2)
        ring.advance(0.1)
        assert lag_of([ring[2]]) == pytest.approx(0.4, abs=0.05)


@pytest.mark.slow
def test_a_later_expiry_is_no_late_write():
    """``extend`` showed the age of the value as replication lag."""
    with Ring(3) as ring:
        ring[0].put("key", 1, ttl=60)
        ring[0].atomic("a").put("key", 1, ttl=60)
        ring.advance(2)
        assert ring[0].extend("key", 120)
        assert ring[0].atomic("a").expire("key", 120)
        ring.advance(0.1)
        assert lag_of(ring) < 0.1
