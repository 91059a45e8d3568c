"""Backups of real members under transfers, beside damage, moves, and slow or full stores.

The transfers form one known sequence, and count themselves. So a restored ring has to equal the
state after exactly that many, and the count has to lie between the backup's start and end.
"""

import errno
import os
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import cache

import pytest

import dynamokv
from dynamokv import backup
from dynamokv.bulk import attempts
from dynamokv.limits import MiB
from dynamokv.protocol.repair.range_transfer.incoming_partitions import IncomingPartitions
from dynamokv.ring.record import MovePhase
from dynamokv.runtime.commits.images import Images, has_images
from dynamokv.storage.lsm import space
from dynamokv.testing import Ring
from dynamokv.util import libc
from tests.support.handles import runtime_of
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.slow

ACCOUNTS = [f"account-{number}" for number in range(24)]
PAPERS = {f"paper-{number}": random.Random(number).randbytes(3000) for number in range(48)}
"""Keys that no transfer touches. They do not compress, so they can be found in a table."""


def changes_of(number):
    source, target = random.Random(number).sample(ACCOUNTS, 2)
    return {source: -number, target: number, "count": 1}


def state_after(count):
    state = dict.fromkeys([*ACCOUNTS, "count"], 0)
    for number in range(count):
        for key, amount in changes_of(number).items():
            state[key] += amount
    return state | PAPERS


class Bank:
    """Three members and a client. ``members[0]`` is a source of each backup's first snapshot."""

    def __init__(self, stack, path):
        self.stack, self.path, self.members, self.count = stack, path, [], 0

    def open(self, **settings):
        for _ in range(3):
            self.add(**settings)
        self.members.sort(key=lambda it: it.node_id)
        self.settle()
        client = dynamokv.connect([self.members[0].address], request_timeout=SECONDS)
        self.kv = self.stack.enter_context(client)
        self.bucket = self.kv.atomic("bank")
        self.bucket.batch_put(state_after(0)).raise_for_errors()

    def add(self, **settings):
        if "memory_bytes_max" not in settings:
            settings |= {"data_dir": self.path / str(len(self.members)), "durability": "os"}
        seeds = [it.address for it in self.members[:1]]
        member = dynamokv.join(address="127.0.0.1:0", seeds=seeds, **settings)
        self.members.append(self.stack.enter_context(member))

    def settle(self):
        until(lambda: not any(it.status()["changes"] for it in self.members), "no moves")

    def transfer(self):
        def apply(tx):
            for key, amount in changes_of(self.count).items():
                tx[self.bucket].incr(key, amount)

        self.kv.transact(apply)
        self.count += 1

    def check_backup(self, trouble=lambda: None):
        """Back up under transfers, none of which may fail. ``trouble`` follows the first page."""
        first, is_over, once = self.count, threading.Event(), cache(trouble)

        def transfer():
            while not is_over.is_set():
                self.transfer()

        def after_page(_):
            once()
            count = self.count
            until(lambda: self.count > count + 1 or transfers.done(), "a whole transfer")

        with ThreadPoolExecutor(1) as pool:
            transfers = pool.submit(transfer)
            try:
                backup.create(self.kv, self.path / "b", progress=after_page)
            finally:
                is_over.set()
            transfers.result()
        with Ring(1, partitions=4) as other:
            backup.restore(other[0], self.path / "b")
            found = dict(other[0].atomic("bank").items())
            self.restored_cache = dict(other[0].atomic("cache", evict=True).items())
        assert first <= found["count"] < self.count
        assert found == state_after(found["count"])
        until(lambda: not any(has_images(engine_of(it)) for it in self.members), "no images")

    def rewrite_papers(self):
        self.bucket.batch_put(PAPERS).raise_for_errors()

    def losses(self):
        return {why for it in self.members for why in it.status()["snapshots"]["lost"]}


@pytest.fixture
def bank(tmp_path, small_files, monkeypatch):
    monkeypatch.setattr(attempts, "PAUSES_MS", [1000] * 8)  # for a busy machine
    with ExitStack() as stack:
        yield Bank(stack, tmp_path)


def engine_of(member):
    return runtime_of(member).committer.engine


def make_cold(member):
    """Move all rows into tables, and turn the engine's caches off."""
    runtime, engine = runtime_of(member), engine_of(member)
    store, active = engine.store, engine.store.view.active
    runtime.loop.call_soon_threadsafe(runtime.committer.add_task, engine.write_stall.flush_early)
    until(lambda: all(it is not active for it in store.view.memtables()), "a table")
    store.rows.resize(0)
    store.blocks.resize(0)


def damage(member, find=bytes.find):
    """Change a byte of each paper in the newest table. A row comes before its image."""
    make_cold(member)
    with max(engine_of(member).directory.glob("table-*")).open("r+b") as table:
        content = table.read()
        offsets = {find(content, it[100:116]) for it in PAPERS.values()} - {-1}
        for offset in offsets:
            os.pwrite(table.fileno(), bytes([content[offset] ^ 1]), offset)
    assert offsets


@pytest.mark.parametrize("case", ["table before", "table during", "image"])
def test_damage_at_a_source_costs_no_key(bank, case, caplog):
    def damage_images():
        bank.rewrite_papers()
        damage(bank.members[0], bytes.rfind)

    bank.open()
    if case == "table before":
        damage(bank.members[0])
        bank.check_backup()
    else:
        bank.check_backup(damage_images if case == "image" else lambda: damage(bank.members[0]))
    assert str(engine_of(bank.members[0]).directory / "table-") in caplog.text
    # Earlier damage may be repaired before the pause.
    assert case == "table before" or bank.losses() & {"disk_error", "unfit", "range_changed"}


def test_a_backup_begins_while_partitions_are_joint(bank, monkeypatch):
    def joint(state):
        moves = enumerate(state.ring.record.moves)
        return {at for at, it in moves if it and it.phase is MovePhase.JOINT}

    def check_unless_joint(self, partition, *more, check=IncomingPartitions._check_done):
        return partition not in joint(self.state) and check(self, partition, *more)

    bank.open()
    state = runtime_of(bank.members[0]).state
    with ThreadPoolExecutor(1) as pool, monkeypatch.context() as patch:
        patch.setattr(IncomingPartitions, "_check_done", check_unless_joint)
        joined = pool.submit(bank.add)
        before = until(lambda: joint(state), "joint partitions")
        bank.check_backup()
        assert before & joint(state)
    joined.result()
    bank.check_backup()


@pytest.mark.parametrize("change", ["join", "change_n"])
def test_partitions_move_during_a_backup(bank, change):
    def move():
        bank.add() if change == "join" else bank.members[0].change_n(2)
        bank.settle()

    bank.open()
    bank.check_backup(move)
    assert "range_changed" not in bank.losses()


def test_writes_go_on_while_a_page_waits_for_a_cold_disk(bank, monkeypatch):
    threads, waits, pread = set(), [], os.pread

    def not_cached(*_):
        raise OSError(errno.EAGAIN, "not cached")

    def slow_read(*arguments):
        if threading.current_thread().name == "dynamokv-stream" and len(waits) < 8:
            waits.append(before := {it: it.commits for it in queues})
            until(lambda: all(it.commits > before[it] + 1 for it in queues), "commits everywhere")
        return pread(*arguments)

    def noted(real):
        return lambda *given: threads.add(threading.current_thread().name) or real(*given)

    monkeypatch.setattr("dynamokv.storage.files._cached_kind_of", lambda _: "fuse")
    bank.open()
    queues = [runtime_of(it).committer for it in bank.members]
    for member in bank.members:
        make_cold(member)
    monkeypatch.setattr(libc, "read_nowait", not_cached)
    monkeypatch.setattr(os, "pread", slow_read)
    for name in ("_keep", "heads", "records"):
        monkeypatch.setattr(Images, name, noted(getattr(Images, name)))
    bank.check_backup(bank.rewrite_papers)
    assert threads == {"dynamokv-commit", "dynamokv-stream"}, "and no event loop"
    assert len(waits) >= 8
    assert bank.losses() <= {"pause_ran_out"}


def test_a_full_cache_evicts_during_a_backup(bank):
    def evicted():
        return sum(it.metrics()["counters"]["evicted"] for it in bank.members)

    def fill():
        entries, before = bank.kv.atomic("cache", evict=True), evicted()
        while evicted() < before + 30:
            key = str(len(written))
            entries.put(key, written.setdefault(key, random.Random(key).randbytes(20_000)))

    written = {}
    bank.open(memory_bytes_max="4MiB")
    fill()
    bank.check_backup(fill)
    left = dict(bank.kv.atomic("cache", evict=True).items())
    assert "no_room" in bank.losses()
    assert set() < left.items() <= bank.restored_cache.items() < written.items()


@pytest.mark.parametrize("when", ["before", "during"])
def test_a_source_with_a_full_disk_is_passed_over(bank, monkeypatch, when):
    def volume_of(directory, real=space.volume_of):
        return (1024 * MiB, 0) if directory == engine.directory else real(directory)

    def fill():
        monkeypatch.setattr(space, "volume_of", volume_of)
        until(lambda: engine.space.full, "a full disk")

    bank.open()
    engine = engine_of(bank.members[0])
    if when == "before":
        fill()
    bank.check_backup(fill)
    assert bank.losses() & {"no_room", "unfit"}
