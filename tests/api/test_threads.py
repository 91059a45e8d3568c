"""Many threads share a handle. ``make nogil`` runs this where they really run at the same time."""

import subprocess
import sys
import sysconfig
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import dynamokv
from dynamokv import Consistency, NodeConfig
from dynamokv.limits import KiB
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.memory import MemoryEngine
from tests.api.shared_workers import sharing
from tests.support.small_rings import PARTITIONS
from tests.waiting import until

FREE_THREADED = bool(sysconfig.get_config_var("Py_GIL_DISABLED"))
ROUNDS = 60 if FREE_THREADED else 8
THREADS = 6
PADDING = bytes(500)


def together(writers, readers, pause):
    """Run each writer once and each reader again and again, until the writers are done."""
    done = threading.Event()

    def repeat(read):
        read()
        while not done.wait(pause):
            read()

    with ThreadPoolExecutor(len(writers) + len(readers)) as pool:
        reading = [pool.submit(repeat, read) for read in readers]
        try:
            for writing in [pool.submit(write) for write in writers]:
                writing.result()
        finally:
            done.set()
        for future in reading:
            future.result()


@pytest.mark.skipif(not FREE_THREADED, reason="this Python always has a GIL")
def test_no_dependency_turns_the_gil_on():
    modules = "sys, dynamokv.backup, dynamokv.storage.lsm.engine, dynamokv.transport.zeromq"
    program = f"import {modules}; sys.exit(sys._is_gil_enabled())"
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.fixture(scope="module")
def handles(tmp_path_factory):
    """A member that flushes often, a worker of a member in another process, and a client."""
    own, shared = (str(tmp_path_factory.mktemp(name)) for name in ("own", "shared"))
    common = {"address": "127.0.0.1:0", "durability": "os", "partitions": int(PARTITIONS)}
    with ExitStack() as stack:
        config = NodeConfig(data_dir=own, memtable_bytes=64 * KiB, **common)
        member = stack.enter_context(dynamokv.Node(config=config))
        settings = {"data_dir": shared, "seeds": [member.address], **common}
        stack.enter_context(sharing(1, **settings))
        yield {
            "member": member,
            "worker": stack.enter_context(dynamokv.join(shared=True, **settings)),
            "client": stack.enter_context(dynamokv.connect([member.address])),
        }


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["member", "worker", "client"])
def test_threads_of_one_handle_get_their_own_answers_and_lose_no_write(handles, kind):
    kv, counts = handles[kind].bucket(kind), []
    counter, acknowledged = handles[kind].atomic(f"{kind}-counter"), [-1] * THREADS

    def write(thread):
        for number in range(ROUNDS):
            for key in (f"latest-{thread}", f"{thread}-{number}"):
                kv.put(key, [thread, number, PADDING])
            acknowledged[thread] = number
            assert kv.get(f"latest-{thread}") == [thread, number, PADDING]
            counts.append(counter.incr("all"))

    def read_one_replica():
        # In a ring of two, every acknowledged write is on both members.
        for thread, number in enumerate(acknowledged):
            if number >= 0:
                owner, found, _ = kv.get(f"latest-{thread}", consistency=Consistency.ONE)
                assert (owner, found >= number) == (thread, True)
                older = kv.get(f"{thread}-{number // 2}", consistency=Consistency.ONE)
                assert older == [thread, number // 2, PADDING]

    writers = [lambda thread=thread: write(thread) for thread in range(THREADS)]
    together(writers, [read_one_replica, read_one_replica, handles["member"].metrics], 0.02)
    assert sorted(counts) == list(range(1, THREADS * ROUNDS + 1))
    assert len(list(kv.keys())) == THREADS * (ROUNDS + 1)


@pytest.mark.slow
@pytest.mark.parametrize("durable", [False, True], ids=["memory", "lsm"])
def test_readers_of_an_engine_never_see_an_older_row_than_was_applied(tmp_path, durable):
    options = LSMOptions(memtable_bytes=32 * KiB, cache_bytes=128 * KiB)
    engine = LSMEngine(tmp_path, options) if durable else MemoryEngine()
    keys, applied = [number.to_bytes(2) for number in range(400)], {}

    def write():
        for version in range(ROUNDS * 150):
            key = keys[version * 7 % len(keys)]
            applied_row = version.to_bytes(4) + key * 50
            engine.apply([(key, applied_row)], sync=False)
            applied[key] = applied_row

    def get():
        for key, row in applied.copy().items():
            found = engine.get(key)
            assert (found >= row, found[4:]) == (True, row[4:])

    def scan():
        before, found = applied.copy(), dict(engine.scan(b"", b"\xff"))
        assert list(found) == sorted(found)
        assert [key for key, row in before.items() if found[key] < row] == []

    try:
        together([write], [get, get, scan, scan, engine.stats], 0.001)
        if durable:
            until(lambda: engine.stats()["merges"], "the tables are compacted")
        assert dict(engine.scan(b"", b"\xff")) == applied
    finally:
        engine.close()
