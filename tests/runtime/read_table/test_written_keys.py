"""Keys, sets, counters and pages are read locally while they are written, by any kind of caller."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from dynamokv.storage.memory import MemoryEngine
from dynamokv.testing import Ring
from tests.runtime.read_table.test_reads import attach, leased, running, start, warm
from tests.support import needs
from tests.support.handles import scope_of
from tests.waiting import SECONDS, until

WRITES = {
    "bucket": lambda bucket, number, **options: bucket.put("key", number, **options),
    "sets": lambda bucket, number, **options: bucket.add("key", number, **options),
    "counters": lambda bucket, _, **options: bucket.incr("key", **options),
    "page": lambda bucket, number, **options: bucket.put(str(number), number, **options),
}
"""Write number 1, 2 or 3."""

SHOWN = {
    "bucket": [1, 2, 3],
    "sets": [{1}, {1, 2}, {1, 2, 3}],
    "counters": [1, 2, 3],
    "page": [[1], [1, 2], [1, 2, 3]],
}
"""After each of these writes."""


def bucket_of(kv, kind, name="written"):
    return kv.bucket(name).ordered("key") if kind == "page" else getattr(kv, kind)(name)


def read(bucket, kind):
    return [value for _, value in bucket.items(limit=9)] if kind == "page" else bucket.get("key")


@pytest.mark.parametrize("kind", WRITES)
def test_a_holder_needs_no_other_owner_during_a_write_or_after_it(kind):
    with Ring(3, read_lease=2.0, partitions=2) as ring:
        written, held = bucket_of(ring["n1"], kind), bucket_of(ring["n3"], kind)
        disk = ring.cluster.running["n3"].machine.write_hang

        def read_alone():
            ring.pause("n1")
            ring.pause("n2")
            began, found = ring.seconds, read(held, kind)
            assert ring.seconds - began < 0.01
            ring.resume("n1")
            ring.resume("n2")
            return found

        WRITES[kind](written, 1)
        for _ in range(8):
            ring["n3"].batch_get(map(str, range(50)))
            ring.advance(0.5)
        assert ring["n3"].status()["read_leases"]["settled_share"] == 1

        disk.begin()
        WRITES[kind](written, 2, consistency="one")
        ring.advance(0.005)
        assert ring.cluster.running["n3"].state.reader.staged
        shown = [read_alone()]
        disk.end()
        ring.advance(0.005)
        shown.append(read_alone())
        WRITES[kind](written, 3)
        assert [*shown, read_alone()] == SHOWN[kind]


class GatedEngine(MemoryEngine):
    """Its writes wait until ``is_open`` is set."""

    congested = True

    def __init__(self):
        super().__init__()
        self.is_open = threading.Event()
        self.is_open.set()

    def apply(self, batch, *, sync):
        assert self.is_open.wait(SECONDS)
        super().apply(batch, sync=sync)


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    """A member, a worker of it, and its engine."""
    folder, engine = tmp_path_factory.mktemp("ring"), GatedEngine()
    with start(folder, engine=lambda _: engine) as member, attach(folder) as worker:
        yield leased(member), worker, engine


@needs.linux
@pytest.mark.parametrize("caller", ["thread", "task", "worker"])
@pytest.mark.parametrize("kind", ["bucket", "sets", "counters"])
def test_no_caller_misses_during_a_write_or_after_it(host, caller, kind):
    member, worker, engine = host
    kv, state = worker if caller == "worker" else member, running(member).state
    written, bucket = (bucket_of(it, kind, f"{caller} {kind}") for it in (member, kv))
    row = state.ring.locate(scope_of(written).name("key"))[0]

    def get():
        return asyncio.run(bucket.asyncio.get("key")) if caller == "task" else bucket.get("key")

    WRITES[kind](written, 1)
    warm(kv, bucket, "key")
    with ThreadPoolExecutor(1) as pool:
        engine.is_open.clear()
        try:
            write = pool.submit(WRITES[kind], written, 2)
            until(lambda: row in state.reader.staged, "the write waits for the disk")
            before, during = member.status()["local_reads"], get()
        finally:
            engine.is_open.set()
        write.result()
    assert [during, get()] == SHOWN[kind][:2]
    after = member.status()["local_reads"]
    assert (after["hits"], after["misses"]) == (before["hits"] + 2, before["misses"])
