"""The synced mark tells a log that has lost its end from one that a crash has torn."""

import random

import pytest

from dynamokv.storage.lsm.compaction import job_threads
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.file_names import SYNCED
from dynamokv.storage.lsm.inspect import inspect
from dynamokv.storage.lsm.wal.synced_mark import decode_mark, encode_mark
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.disk_faults import Fault, Operation
from dynamokv.testing.disk_loss import USUAL_LOSSES, Kill
from tests.storage.lsm.stores import BATCHES, WAL, copy_of, listing, open_store, records
from tests.storage.lsm.workload import STORE
from tests.waiting import until
from tests.wire.test_golden import GOLDEN


def written():
    disk = SimulatedDisk()
    engine = open_store(disk)
    for batch in BATCHES:
        engine.apply(batch, sync=True)
    return disk, engine


def closed():
    disk, engine = written()
    engine.close()
    return disk


def test_the_bytes_of_version_1():
    golden = (GOLDEN / "synced-v1.bin").read_bytes()
    assert encode_mark(6, damaged=False) == golden == listing(closed())[SYNCED]
    assert decode_mark(golden) == (6, False)


def test_other_bytes_are_no_mark():
    dice, mark = random.Random(0), encode_mark(6, damaged=True)
    flipped = [
        (int.from_bytes(mark) ^ 1 << bit).to_bytes(len(mark)) for bit in range(8 * len(mark))
    ]
    noise = [dice.randbytes(dice.randrange(40)) for _ in range(200)]
    assert {decode_mark(data) for data in (*flipped, *noise, mark[:-1], b"")} == {(0, False)}


@pytest.mark.slow
def test_a_log_that_is_cut_anywhere_is_damaged():
    whole = closed()
    data = listing(whole)[WAL]
    for size in {*range(0, len(data), 7), *(record.offset for record in records(data))}:
        disk = copy_of(whole)
        disk.cut(STORE / WAL, size)
        assert open_store(disk).damaged, size


def test_a_bit_in_the_last_record_is_damage():
    disk = closed()
    disk.flip(STORE / WAL, 8 * len(listing(disk)[WAL]) - 1)
    engine = open_store(disk)
    assert (engine.damaged, engine.bytes_cut) == (True, 0)


@pytest.mark.parametrize("loss", USUAL_LOSSES, ids=str)
def test_a_crash_is_no_damage(loss):
    disk, engine = written()
    engine.apply([(b"unsynced", bytes(2000))], sync=False)
    engine.wal.mark_synced()
    assert not open_store(disk.survivor(loss)).damaged


def test_a_torn_tail_behind_the_mark_is_no_damage():
    disk = closed()
    disk.put(STORE / WAL, listing(disk)[WAL] + b"half a record")
    engine = open_store(disk)
    assert (engine.forgot, engine.damaged) == (True, False)


def test_damage_is_reported_until_it_is_taken_in():
    disk = closed()
    disk.lose(STORE / WAL)
    for _ in range(2):
        engine = open_store(disk)
        assert engine.damaged
        engine.apply([(b"key", b"value")], sync=True)
        engine.close()
    open_store(disk).taken_in()
    engine = open_store(disk.survivor(Kill()))
    assert (engine.forgot, engine.damaged) == (False, False)


def test_a_disk_that_refuses_the_mark_fails_no_close():
    disk, engine = written()
    disk.faults.append(Fault(operations=frozenset({Operation.APPEND})))
    engine.close()
    assert not open_store(copy_of(disk)).forgot


def test_a_running_store_keeps_its_mark_current(tmp_path, monkeypatch):
    monkeypatch.setattr(job_threads, "SYNC_SECONDS", 0.01)
    engine, path = LSMEngine(tmp_path), tmp_path / SYNCED
    try:
        engine.apply([(b"key", b"value")], sync=True)
        until(lambda: path.exists() and decode_mark(path.read_bytes())[0] == 2, "it is marked")
    finally:
        engine.close()
    assert list(inspect(path)) == ["SYNCED: log records below 2 were on the disk"]
