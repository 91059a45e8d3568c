"""A store fits a small space while its data does, and recovers from being full."""

from contextlib import closing, suppress
from random import Random

import pytest

import dynamokv
from dynamokv.errors import DiskFull
from dynamokv.limits import MiB
from dynamokv.storage.lsm import space
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.lsm.small_space import SmallSpaceEngine
from dynamokv.storage.lsm.sstable.file import TableFile
from dynamokv.testing.disk import SimulatedDisk
from tests.storage.lsm.stores import NoLock, salts
from tests.storage.lsm.workload import STORE
from tests.support.ports import free_addresses
from tests.waiting import until

pytestmark = pytest.mark.slow

SPACE_BYTES = 4 * MiB
VALUE_BYTES = 20_000


def opened(disk):
    """A store without threads on a disk that refuses anything beyond the bound."""
    disk.capacity_bytes = SPACE_BYTES
    return closing(
        SmallSpaceEngine(
            STORE,
            LSMOptions(),
            lambda key: key == b"identity",
            SPACE_BYTES,
            in_memory=False,
            files=disk,
            salt=salts(),
            lock=NoLock,
            background=False,
        )
    )


def key_of(number):
    return Random(number).randbytes(8)


def rows(numbers):
    return {key_of(number): Random(number).randbytes(VALUE_BYTES) for number in numbers}


def put(engine, number):
    engine.apply(list(rows([number]).items()), sync=False)


def fill(engine, first):
    """Write new rows until the store reports that it is full. Returns their numbers."""
    reports = []
    engine.watch_bound(reports.append)
    for number in range(first, first + SPACE_BYTES // VALUE_BYTES):
        if reports[-1]:
            assert "data_bytes_max=4,194,304" in reports[-1].text()
            return range(first, number)
        put(engine, number)
    pytest.fail("nothing was reported")


def test_a_store_at_its_limit_takes_overwrites_and_stays_within_its_bound():
    with opened(SimulatedDisk(tracing=False)) as engine:
        stored = fill(engine, 0)
        assert len(stored) * VALUE_BYTES > SPACE_BYTES / 2
        assert 1 <= engine.used_share < 1.05
        for number in Random(0).choices(stored, k=300):
            put(engine, number)
        assert dict(engine.scan(b"", b"\xff" * 9)) == rows(stored)
        assert engine.stats()["job_failures"] == 0


def test_a_full_cache_rewrites_less_than_it_is_given():
    with opened(SimulatedDisk(tracing=False)) as engine:
        for number in range(600):
            put(engine, number)
            if number >= 120:
                engine.apply([(key_of(number - 120), b"tombstone")], sync=False)
        stats = engine.stats()
        assert stats["merge_bytes"] < stats["user_bytes"] / 2
        assert stats["flushes"] + stats["merges"] < 600 / 2
        assert stats["job_failures"] == 0
        evicted = dict.fromkeys(map(key_of, range(480)), b"tombstone")
        assert dict(engine.scan(b"", b"\xff" * 9)) == evicted | rows(range(480, 600))


def test_small_rows_are_compacted_early():
    with opened(SimulatedDisk(tracing=False)) as engine:
        for number in range(4000):
            engine.apply([(key_of(number), b"small")], sync=False)
        assert engine.stats()["flushes"] > 2 > engine.stats()["level_0_tables"]


def test_rows_that_stay_in_level_0_are_compressed():
    with opened(SimulatedDisk(tracing=False)) as engine:
        for number in range(50):
            engine.apply([(key_of(number), Random(number).randbytes(2000) * 10)], sync=False)
        assert engine.storage_bytes < 50 * VALUE_BYTES / 3


def test_a_repeated_short_scan_reads_no_block_in_vain(monkeypatch):
    with opened(SimulatedDisk(tracing=False)) as engine:
        fill(engine, 0)
        between_rows = key_of(0) + b"a", key_of(0) + b"b"
        assert not list(engine.scan(*between_rows))
        monkeypatch.delattr(TableFile, "read_blocks")
        assert not list(engine.scan(*between_rows))


def test_deletions_make_room_at_once_also_after_a_restart():
    disk = SimulatedDisk(tracing=False)
    with opened(disk) as engine:
        stored = fill(engine, 0)
    with opened(disk) as engine:
        assert engine.space.full
        engine.apply([(key_of(number), None) for number in stored[5:]], sync=False)
        assert not engine.space.full
        again = fill(engine, 1000)
        assert len(again) > len(stored) * 0.8
        assert dict(engine.scan(b"", b"\xff" * 9)) == rows([*stored[:5], *again])
        assert engine.stats()["job_failures"] == 0


def test_beyond_its_reserve_a_store_refuses_only_batches_that_add_data():
    with opened(SimulatedDisk(tracing=False)) as engine:
        with pytest.raises(DiskFull, match="at once do not fit"):
            engine.apply(list(rows(range(150)).items()), sync=False)
        with pytest.raises(DiskFull, match="raise data_bytes_max"):
            [put(engine, number) for number in range(200)]
        put(engine, 0)
        passing = [
            (key_of(1), b"smaller"),
            (key_of(2), None),
            (b"of other owners", b"tombstone"),
            (b"repair", bytes(VALUE_BYTES)),
            (b"identity", bytes(VALUE_BYTES)),
        ]
        engine.apply(passing, sync=False)
        assert [(key, engine.get(key)) for key, _ in passing] == passing


@pytest.mark.parametrize(
    ("disk_mib", "bound", "can_stream"),
    [(1024, None, True), (1024, 512 * MiB, False), (64, None, False)],
)
def test_streams_need_a_whole_disk_with_room(monkeypatch, tmp_path, disk_mib, bound, can_stream):
    monkeypatch.setattr(space, "volume_of", lambda _: (disk_mib * MiB,) * 2)
    with closing(SmallSpaceEngine(tmp_path, LSMOptions(), bool, bound, in_memory=False)) as engine:
        assert engine.can_stream is can_stream


def test_a_shared_member_in_memory_names_the_cure_when_it_is_full(monkeypatch):
    """One key that was written again and again filled a container's /dev/shm."""

    def volume_of(folder):
        used = 0
        for path in folder.glob("[btwmR]*"):
            with suppress(FileNotFoundError):
                used += path.stat().st_size
        return SPACE_BYTES, max(SPACE_BYTES - used, 0)

    monkeypatch.setattr(space, "volume_of", volume_of)
    [address] = free_addresses(1)
    random = Random(0)
    with dynamokv.join(address, shared=True, request_timeout=60) as kv:
        for _ in range(100):
            kv.put("page", random.randbytes(50_000))
        refusals = (dynamokv.Overloaded, dynamokv.Indeterminate)
        with pytest.raises(refusals, match=r"shared memory .* has 4 MiB\).*--shm-size"):
            [kv.put(f"page {number}", random.randbytes(50_000)) for number in range(100)]
        until(lambda: not kv.batch_delete(["page"], partial=True).errors, "it takes deletions")
        assert kv.get("page") is None
