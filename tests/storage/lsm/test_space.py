"""Space: that of deleted rows returns by itself, and a nearly full volume is reported."""

import logging
from contextlib import closing
from dataclasses import replace
from itertools import count
from random import Random

import pytest

from dynamokv.limits import KiB, MiB
from dynamokv.storage.lsm import garbage, space
from dynamokv.storage.lsm.compaction import channel
from dynamokv.storage.lsm.compaction.jobs import CompactionTask, format_for
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.garbage import purge_of
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.testing.disk import SimulatedDisk
from tests.storage.lsm.crash_harness import Campaign
from tests.storage.lsm.stores import TIERED, TINY, NoLock, rows_of
from tests.storage.lsm.workload import STORE, Run, Script, random_steps, salts_of

GiB = 1024 * MiB
LEVELS = LSMOptions(memtable_bytes=200 * KiB, table_bytes=100 * KiB, level_bytes=500 * KiB)
ROWS = {b"%04d" % (n * 37 % 400): Random(n).randbytes(10_000) for n in range(400)}


def opened(disk, options=LEVELS, kind=LSMEngine, directory=STORE):
    """A store without threads, for which a second passes between any two ticks."""
    clock = count().__next__
    engine = kind(
        directory,
        replace(options, scrub_seconds=0),
        files=disk,
        salt=salts_of(disk),
        lock=NoLock,
        background=False,
        clock=clock,
    )
    engine.space.on_garbage = engine.reclaim
    return engine


def filled(disk, options=LEVELS):
    engine = opened(disk, options)
    for row in ROWS.items():
        engine.apply([row], sync=False)
    return engine


def delete(engine, keys):
    engine.apply([(key, None) for key in keys], sync=False)


def pause(engine):
    for _ in range(4):
        engine.space.tick()


@pytest.mark.parametrize("options", [LEVELS, LSMOptions()], ids=["in tables", "in the log"])
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.slow
def test_space_returns_in_a_pause_and_then_nothing_is_read_or_written(options, restarts):
    disk = SimulatedDisk(tracing=False)
    engine = filled(disk, options)
    delete(engine, sorted(ROWS)[::2])
    if restarts:
        engine.close()
        engine = opened(disk, options)
    pause(engine)
    assert engine.storage_bytes < 200 * 10_000 * 1.1
    assert rows_of(engine) == {key: ROWS[key] for key in sorted(ROWS)[1::2]}
    calls = disk.calls
    pause(engine)
    assert disk.calls == calls
    delete(engine, sorted(ROWS)[1::2])
    pause(engine)
    assert engine.storage_bytes < 100 * KiB
    assert rows_of(engine) == {}


@pytest.mark.slow
def test_a_few_large_rows_among_many_small_ones_give_their_space_back():
    engine = opened(SimulatedDisk(tracing=False))
    large = [b"%04d+" % n for n in range(0, 3000, 1000)]
    engine.apply([(b"%04d" % n, b"small") for n in range(3000)], sync=False)
    for key in large:
        engine.apply([(key, Random(0).randbytes(MiB))], sync=False)
    delete(engine, large)
    pause(engine)
    assert engine.storage_bytes < 100 * KiB


def traffic(engine, seconds, bytes_per_second=space.QUIET_BYTES):
    for _ in range(seconds):
        engine.apply([(b"busy", bytes(bytes_per_second))], sync=False)
        engine.space.tick()


@pytest.mark.slow
def test_nothing_is_purged_under_heavy_load_or_for_little_garbage():
    engine = filled(SimulatedDisk(tracing=False))
    asked = []
    engine.space.on_garbage = lambda: asked.append(True)
    delete(engine, sorted(ROWS)[:20])
    pause(engine)
    traffic(engine, 10, 150_000)
    engine.write_stall.work_off = engine.background_jobs.flush_step
    delete(engine, sorted(ROWS)[:200])
    traffic(engine, 10, 150_000)
    assert not asked
    traffic(engine, 10)
    assert asked


@pytest.mark.slow
@pytest.mark.parametrize("options", [LEVELS, LSMOptions()], ids=["in tables", "in the log"])
@pytest.mark.parametrize("remains", [None, b"tombstone"])
def test_space_returns_beside_a_trickle_of_writes(options, remains):
    """Only a pause led to a purge, and only after the tombstones were collected."""
    engine = filled(SimulatedDisk(tracing=False), options)
    traffic(engine, 2)
    before = engine.storage_bytes
    engine.apply([(key, remains) for key in sorted(ROWS)[::2]], sync=False)
    traffic(engine, 6)
    assert engine.storage_bytes < 0.6 * before
    assert [engine.get(key) for key in sorted(ROWS)[::2]] == [remains] * 200
    assert all(engine.get(key) == ROWS[key] for key in sorted(ROWS)[1::2])


@pytest.mark.slow
def test_beside_traffic_a_move_is_purged_once_it_is_over():
    engine, keys = filled(SimulatedDisk(tracing=False)), sorted(ROWS)
    engine.write_stall.flush_early()
    before = engine.storage_bytes
    for at in range(0, 300, 10):
        engine.drop(keys[at], keys[at + 9])
        traffic(engine, 2)
    assert engine.storage_bytes > 0.6 * before
    traffic(engine, int(space.MOVE_SECONDS))
    assert engine.storage_bytes < 0.6 * before


@pytest.mark.slow
@pytest.mark.parametrize(("new_bytes", "is_purged"), [(30, True), (1000, False)])
def test_small_rows_are_purged_if_deleted_but_not_if_overwritten(new_bytes, is_purged):
    engine = opened(SimulatedDisk(tracing=False), LSMOptions())
    for size_bytes in (1000, new_bytes):
        engine.apply([(b"%04d" % n, bytes(size_bytes)) for n in range(2000)], sync=False)
        engine.write_stall.flush_early()
    traffic(engine, 12)
    assert bool(engine.stats()["merges"]) == is_purged


@pytest.mark.slow
def test_estimates_and_purges_read_no_large_value_that_is_garbage():
    """The sample of lasting data needs the four live values. It read each one 16 times."""
    disk, value = SimulatedDisk(), Random(0).randbytes(MiB)
    engine = opened(disk, LSMOptions())
    for _ in range(2):
        engine.apply([(b"%d" % n, value) for n in range(4)], sync=False)
        engine.write_stall.flush_early()
    disk.trace.clear()
    traffic(engine, 1)
    assert engine.storage_bytes < 5 * MiB
    assert 0 < sum(call.size_bytes for call in disk.trace) < (2 + 4) * MiB


@pytest.mark.slow
def test_a_purge_that_the_disk_refused_is_repeated():
    disk = SimulatedDisk(tracing=False)
    engine = filled(disk)
    delete(engine, sorted(ROWS)[::2])
    engine.write_stall.flush_early()
    disk.capacity_bytes = disk.used_bytes()
    pause(engine)
    assert engine.stats()["job_failures"]
    disk.capacity_bytes = None
    engine.write_stall.work_off()
    assert engine.storage_bytes < 200 * 10_000 * 1.1


@pytest.mark.slow
def test_a_purge_that_meets_damage_has_it_quarantined():
    disk = SimulatedDisk(tracing=False)
    engine = filled(disk)
    damaged = max(engine.store.view.tree.levels[2], key=lambda table: table.rows)
    # The damaged value stays, because a purge does not read the large values that it removes.
    delete(engine, sorted(ROWS.keys() - {damaged.first_key}))
    disk.flip(STORE / f"table-{damaged.number:08}", 8 * 5000)
    engine.space.purge_share = space.TABLE_SHARE
    engine.reclaim()
    assert engine.stats()["salvages"] == 1
    assert not engine.background_jobs.is_purging


def test_a_purge_keeps_rows_that_were_written_after_a_drop_while_it_was_picked():
    """It took a table that was newer than the drop, and applied the drop to its output."""
    engine = opened(SimulatedDisk(tracing=False))
    jobs, begin_merge = engine.background_jobs, engine.store.begin_merge
    engine.write_stall.work_off = lambda: False

    def begin_merge_and_stall():
        engine.store.begin_merge, begun = begin_merge, begin_merge()
        engine.drop(b"a", b"z")
        engine.apply([(b"live", b"1"), (b"marker", None)], sync=True)
        engine.write_stall.flush_early()
        assert jobs.flush_step()
        return begun

    engine.store.begin_merge = begin_merge_and_stall
    for _ in range(2):
        jobs.begin_purge(space.TABLE_SHARE)
        while jobs.merge_step():
            pass
    assert (rows_of(engine), engine.stats()["merges"]) == ({b"live": b"1"}, 1)


@pytest.mark.slow
def test_a_table_that_is_dropped_under_a_purge_is_not_reported_as_damaged(caplog):
    engine = filled(SimulatedDisk(tracing=False))
    jobs, perform = engine.background_jobs, engine.background_jobs._perform_merge
    delete(engine, sorted(ROWS)[::2])
    engine.write_stall.flush_early()
    jobs._perform_merge = lambda task: engine.store.drop([(b"", b"z")]) or perform(task)
    jobs.begin_purge(space.TABLE_SHARE)
    engine.write_stall.work_off()
    assert (rows_of(engine), jobs.is_purging, caplog.messages) == ({}, False, [])


@pytest.mark.slow
def test_a_large_store_with_a_delete_every_second_is_seldom_sampled(monkeypatch):
    engine, estimates = filled(SimulatedDisk(tracing=False)), []
    monkeypatch.setattr(space, "ESTIMATED_BYTES_PER_SECOND", 1)
    monkeypatch.setattr(garbage, "_samples", lambda view, *_: estimates.append(view) or [])
    for second in range(100):
        delete(engine, [b"absent %d" % second])
        engine.space.tick()
    assert len(estimates) == 2 + 2, "of garbage, and for one sample of the lasting data"


@pytest.mark.slow
def test_a_purge_reaches_a_worker_process_unchanged():
    tree = filled(SimulatedDisk(tracing=False)).store.view.tree
    job = purge_of(tree, tree.tables()[0])
    task = CompactionTask(job, "tag", format_for(job, LEVELS), 0)
    assert job.older
    assert channel.decode(CompactionTask, channel.encode(CompactionTask, task)) == task


class Purging(LSMEngine):
    """Purges all garbage after every third batch."""

    def apply(self, batch, *, sync):
        if self.log.sequence % 3 == 0:
            self.space.purge_share = 0.001
            self.reclaim()
        super().apply(batch, sync=sync)


def purging(options, seed, batches):
    options = replace(options, merge_tables=4, level_bytes=600)
    steps = random_steps(seed, batches, extras=False)
    return Script(f"seed {seed}", steps, lambda disk, at: opened(disk, options, Purging, at))


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("options", [TINY, TIERED], ids=["leveled", "tiered"])
def test_purges_change_no_result(options):
    script = purging(options, 1, 60)
    run = Run(script, script.new_disk())
    seen = []
    run.on_step = lambda: seen.append(rows_of(run.engine) == run.history.states[-1])
    run.go()
    assert seen == [True] * 60


@pytest.mark.slow
def test_a_crash_in_a_purge_loses_and_revives_nothing(caplog):
    caplog.set_level(logging.CRITICAL, "dynamokv.storage")
    campaign = Campaign(purging(TINY, 0, 9), losses_tried=3, recovery_losses=0, every=2)
    assert campaign.crash_everywhere().crashes > 25


@pytest.mark.parametrize(
    ("free_bytes", "is_full"), [(500 * GiB, False), (10 * MiB, False), (MiB, True)]
)
def test_a_volume_is_full_only_if_this_store_lacks_room_for_compactions(
    tmp_path, monkeypatch, free_bytes, is_full
):
    """A large disk that other programs have mostly filled must keep taking writes."""
    asked, reports = [], []
    monkeypatch.setattr(space, "volume_of", lambda at: asked.append(at) or (999 * GiB, free_bytes))
    with closing(LSMEngine(tmp_path, background=False, clock=count().__next__)) as engine:
        engine.watch_bound(reports.append)
        asked.clear()
        engine.apply(list(ROWS.items()), sync=False)
        assert not asked, "no write asks"
        engine.space.tick()
        assert (reports, engine.used_share >= 1) == ([None] + [space.DISK] * is_full, is_full)
        free_bytes = GiB
        engine.space.tick()
        assert reports[-1] is None


@pytest.mark.slow
def test_a_measurement_for_the_evictor_shows_deletions_also_far_from_the_limit():
    """Garbage counted as data there, so the evictor went on until the cache was empty."""
    engine = filled(SimulatedDisk(tracing=False))
    delete(engine, sorted(ROWS)[::2])
    engine.measure()
    assert engine.space.used_bytes < 0.6 * len(ROWS) * 10_000 < engine.storage_bytes
