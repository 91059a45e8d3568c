"""Key ranges leave one store as blocks and enter another as tables, which behave like any rows."""

from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from dynamokv.causality.vector_clock import Dot, Version
from dynamokv.errors import CorruptionError, StorageError
from dynamokv.records.keys import name_of, partition_range, row_key
from dynamokv.storage.lsm import engine as engine_module
from dynamokv.storage.lsm.compaction.jobs import Ingest
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import Compaction, LSMOptions
from dynamokv.storage.lsm.sstable.file import TableFile
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.disk_faults import Crash
from dynamokv.testing.disk_loss import PowerCut
from dynamokv.wire.messages.blocks import decode_block, encode_block
from tests.support.records import record

SMALL = LSMOptions(
    memtable_bytes=2000, block_bytes=128, table_bytes=1000, level_bytes=3000, merge_tables=2
)
ALL = b"", b"\xff"


class Unlocked:
    def release(self):
        pass


def opened(disk, options=SMALL):
    return LSMEngine(
        Path("/data"), options, files=disk, lock=lambda _: Unlocked(), background=False
    )


def key(partition, number):
    return row_key(partition, name_of(b"", b"%03d" % number))


def value(number):
    return record(Version(Dot(b"an actor", number + 1), b"value %d" % number))


def rows_of(partition, count=20):
    return {key(partition, number): value(number) for number in range(count)}


def prepare(engine, partition, rows):
    block = encode_block(sorted(rows.items()), *partition_range(partition), 1 << 20)
    return engine.streams.build(Ingest((block,), 0, b"my actor"))


def ingest(engine, partition, rows):
    prepared = prepare(engine, partition, rows)
    assert engine.streams.install(prepared, [partition_range(partition)])


def exported(engine, partition, size_bytes):
    (start, end), found = partition_range(partition), []
    while start < end:
        block = engine.streams.export(start, end, size_bytes)
        found += zip(*decode_block(block), strict=True)
        start = block.following
    return found


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_any_history_of_writes_streams_and_restarts_equals_a_dict(seed):
    random, disk = Random(seed), SimulatedDisk(tracing=False)
    options = replace(SMALL, compaction=list(Compaction)[seed % 2])
    engine, model = opened(disk, options), {}
    for step in range(120):
        partition = random.randrange(4)
        first, end = partition_range(partition)
        mine = sorted(row for row in model.items() if first <= row[0] < end)
        assert engine.streams.last_key(first, end) == (mine[-1][0] if mine else None)
        match random.choice(("write", "write", "stream", "export", "restart")):
            case "write":
                batch = {
                    key(random.randrange(4), random.randrange(30)): random.choice(
                        (None, value(step))
                    )
                    for _ in range(8)
                }
                engine.apply([*batch.items()], sync=False)
                model = {name: row for name, row in (model | batch).items() if row is not None}
            case "stream":
                engine.apply([(name, None) for name, _ in mine], sync=False)
                new = {name: value(step) for name in rows_of(partition, random.randrange(30))}
                ingest(engine, partition, new)
                model = {name: row for name, row in model.items() if not first <= name < end} | new
            case "export":
                assert exported(engine, partition, random.choice((1, 300, 10**6))) == mine
            case "restart":
                engine.close()
                engine = opened(disk, options)
        assert dict(engine.scan(*ALL)) == model
        assert all(engine.get(name) == model.get(name) for name in rows_of(partition, 30))


@pytest.mark.slow
def test_a_power_cut_at_any_call_leaves_all_rows_of_a_table_or_none():
    outcomes, calls = set(), 0
    while True:
        disk = SimulatedDisk(tracing=False)
        engine = opened(disk)
        engine.apply([*rows_of(1).items()], sync=False)
        engine.apply([(name, None) for name in rows_of(1)], sync=True)
        disk.crash_at = disk.calls + calls
        try:
            ingest(engine, 1, rows_of(1, 10))
            break
        except Crash:
            calls += 1
        again = opened(disk.survivor(PowerCut(contents=0.0, names=0.0)))
        assert not again.forgot
        assert dict(again.scan(*ALL)) in ({}, rows_of(1, 10))
        outcomes.add(again.get(key(1, 0)))
    assert None in outcomes
    disk.crash_at = None
    assert dict(opened(disk.survivor(PowerCut(contents=0.0, names=0.0))).scan(*ALL)) == rows_of(
        1, 10
    )


def test_a_range_with_a_row_takes_no_table():
    disk = SimulatedDisk(tracing=False)
    engine = opened(disk)
    prepared = prepare(engine, 1, rows_of(1))
    engine.apply([(key(1, 3), value(99))], sync=False)
    with pytest.raises(StorageError, match="has rows"):
        engine.streams.install(prepared, [partition_range(1)])
    engine.streams.discard(prepared)
    assert dict(engine.scan(*ALL)) == {key(1, 3): value(99)}
    assert not [name for name in disk.list_dir(engine.directory) if name.startswith("build")]


def test_a_malformed_record_makes_no_table():
    engine = opened(SimulatedDisk(tracing=False))
    with pytest.raises(StorageError, match="truncated"):
        prepare(engine, 1, rows_of(1) | {key(1, 5): b"no"})


def test_small_tables_are_merged_so_that_they_take_few_descriptors():
    engine = opened(SimulatedDisk(tracing=False), LSMOptions())
    for partition in range(32):
        ingest(engine, partition, rows_of(partition))
    assert engine.stats()["tables"] == 2


def test_a_small_move_rewrites_none_of_the_rows_between_its_own():
    engine = opened(SimulatedDisk(tracing=False), LSMOptions())
    engine.apply([(key(partition, 0), value(0)) for partition in (0, 30)], sync=False)
    engine.write_stall.flush_early()
    for partition in range(1, 13):
        ingest(engine, partition, rows_of(partition))
    assert engine.stats()["merges"] == 0


def test_the_markers_of_all_ranges_of_a_table_go_in_one_edit(monkeypatch):
    engine, partitions = opened(SimulatedDisk(tracing=False), LSMOptions()), (1, 3, 5)
    engine.apply([*((key(it, 0), None) for it in partitions), (key(2, 0), value(0))], sync=False)
    engine.write_stall.flush_early()
    rows = [sorted(rows_of(it).items()) for it in partitions]
    ranges = [*map(partition_range, partitions)]
    blocks = [encode_block(it, *keys, 1 << 20) for it, keys in zip(rows, ranges, strict=True)]
    prepared = engine.streams.build(Ingest(tuple(blocks), 0, b"my actor"))
    edits, append = [], engine.manifest.append
    monkeypatch.setattr(engine.manifest, "append", lambda it: (edits.append(it), append(it)))
    assert engine.streams.install(prepared, ranges)
    assert len(edits) == 2
    assert [*engine.scan(*ALL)] == [*rows[0], (key(2, 0), value(0)), *rows[1], *rows[2]]


def test_a_dropped_range_is_known_to_be_empty_without_a_read(monkeypatch):
    engine = opened(SimulatedDisk(tracing=False), LSMOptions(block_bytes=128))
    engine.apply([row for it in range(3) for row in rows_of(it).items()], sync=False)
    engine.write_stall.flush_early()
    engine.drop(*partition_range(1))
    assert [*engine.scan(*ALL)] == [*rows_of(0).items(), *rows_of(2).items()]
    monkeypatch.setattr(TableFile, "read_at", lambda *_: pytest.fail("it reads"))
    assert not [*engine.scan(*partition_range(1))]


def rates_of_jobs(engine):
    """From now on, the rate of each compaction or purge."""
    jobs, rates = engine.background_jobs, []
    perform = jobs._perform_merge
    jobs._perform_merge = lambda task: rates.append(task.bytes_per_second) or perform(task)
    return rates


@pytest.mark.parametrize(
    ("is_moved", "is_cramped", "background", "expected"),
    [
        (True, False, 50_000, range(50_000, 50_001)),
        (True, False, 1, range(200, 2000)),
        (True, True, 50_000, [LSMOptions().merge_bytes_per_second]),
        (False, False, 50_000, [LSMOptions().merge_bytes_per_second]),
    ],
)
def test_the_purge_after_a_move_keeps_to_the_background_rate_for_some_seconds(
    is_moved, is_cramped, background, expected
):
    engine = opened(SimulatedDisk(tracing=False), LSMOptions())
    engine.apply([*rows_of(1).items(), *rows_of(2).items()], sync=False)
    engine.write_stall.flush_early()
    if is_moved:
        engine.drop(*partition_range(1))
    else:
        engine.apply([(it, None) for it in rows_of(1)], sync=False)
    jobs, rates = engine.background_jobs, rates_of_jobs(engine)
    jobs.background_rate, jobs.is_cramped = lambda: background, lambda: is_cramped
    engine.space.purge_share = 0.1
    engine.reclaim()
    assert rates[0] in expected


@pytest.mark.parametrize(("flushes", "rate"), [(4, 50_000), (7, 0)])
def test_so_does_the_compaction_of_a_stream_unless_level_0_is_behind(flushes, rate):
    engine = opened(SimulatedDisk(tracing=False), LSMOptions())
    ingest(engine, 1, rows_of(1))
    rates = rates_of_jobs(engine)
    engine.background_jobs.background_rate = lambda: 50_000
    engine.write_stall.work_off = engine.background_jobs.flush_step
    for _ in range(flushes):
        engine.apply([*rows_of(0).items(), *rows_of(2).items()], sync=False)
        engine.write_stall.flush_early()
    assert engine.background_jobs.merge_step()
    assert rates == [rate]


def test_a_table_waits_for_the_flush_of_markers_and_for_compactions():
    engine = opened(SimulatedDisk(tracing=False), replace(SMALL, slow_tables=8))
    engine.write_stall.work_off = lambda: False
    engine.apply([(key(0, 0), None)], sync=False)
    prepared = [prepare(engine, partition, rows_of(partition)) for partition in range(6)]
    done = [engine.streams.install(it, [partition_range(at)]) for at, it in enumerate(prepared)]
    assert done == [False, True, True, True, True, False]


@pytest.mark.slow
def test_real_workers_export_and_build_and_report_damage(tmp_path, monkeypatch):
    monkeypatch.setattr(engine_module, "CHILD_BYTES_MIN", 0)
    engine = LSMEngine(tmp_path, LSMOptions(block_bytes=128))
    try:
        ingest(engine, 1, rows_of(1))
        engine.apply([(key(1, 0), None), (key(1, 1), value(77))], sync=False)
        assert exported(engine, 1, 300) == [*engine.scan(*ALL)]
        assert engine._workers["stream"].pid is not None
        [table] = tmp_path.glob("table-*")
        with table.open("r+b") as file:
            file.seek(300)
            file.write(b"damage")
        with pytest.raises(CorruptionError):
            exported(engine, 1, 300)
    finally:
        engine.close()
    with pytest.raises(StorageError, match="closed"):
        prepare(engine, 2, rows_of(2))


def test_a_large_table_moves_down_without_being_rewritten():
    engine = opened(SimulatedDisk(tracing=False), replace(SMALL, level_bytes=10**6))
    for partition in range(4):
        ingest(engine, partition, rows_of(partition))
    assert (engine.stats()["level_1_tables"], engine.stats()["merges"]) == (4, 0)


def test_compression_resumes_after_rows_that_do_not_compress():
    engine, noise = opened(SimulatedDisk(tracing=False), LSMOptions()), Random(0).randbytes
    values = [noise(5000) for _ in range(100)] + [bytes(5000)] * 300
    rows = {key(1, at): record(Version(Dot(b"an actor", 1), it)) for at, it in enumerate(values)}
    block = encode_block(rows.items(), *partition_range(1), 1 << 30)
    [table] = engine.streams.build(Ingest((block,), 0, b"my actor")).built.tables
    assert table.size_bytes < 150 * 5000
