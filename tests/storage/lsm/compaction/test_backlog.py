"""A backlog in level 0: it slows writers, and is merged within the free disk space."""

import logging
from dataclasses import replace
from random import Random
from unittest.mock import Mock

import pytest

from dynamokv.errors import DiskFull
from dynamokv.limits import KiB
from dynamokv.storage.lsm import write_stall
from dynamokv.storage.lsm.compaction.jobs import Merge
from dynamokv.storage.lsm.compaction.picker import step_bytes
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.testing.disk import SimulatedDisk
from tests.storage.lsm.crash_harness import Campaign
from tests.storage.lsm.stores import TINY, open_store, rows_of
from tests.storage.lsm.workload import Script, random_steps

pytestmark = pytest.mark.slow

OPTIONS = LSMOptions(memtable_bytes=64 * KiB, table_bytes=64 * KiB, level_bytes=512 * KiB)


def behind(disk, tables):
    """A store whose compactions have not run, and its rows."""
    engine, rng, rows = open_store(disk, OPTIONS), Random(1), {}
    jobs = engine.background_jobs
    jobs.merge_step = lambda: False
    while engine.store.view.level0_tables < tables:
        key = rng.randbytes(4)
        rows[key] = rng.randbytes(8000)
        engine.apply([(key, rows[key])], sync=False)
    del jobs.merge_step
    engine.space._volume_now = lambda: (1 << 40, disk.capacity_bytes - disk.used_bytes())
    return engine, rows


@pytest.mark.parametrize("free_bytes", [1024 * KiB, 500 * KiB])
def test_a_backlog_that_is_larger_than_the_free_space_is_merged(free_bytes):
    disk = SimulatedDisk(tracing=False)
    engine, rows = behind(disk, 40)
    disk.capacity_bytes = disk.used_bytes() + free_bytes
    engine.write_stall.work_off()
    assert engine.store.view.level0_tables < OPTIONS.merge_tables
    assert (engine.stats()["job_failures"], rows_of(engine)) == (0, rows)


def test_a_compaction_that_filled_the_disk_waits_for_space():
    """It filled the disk again every three seconds."""
    disk = SimulatedDisk(tracing=False)
    engine, rows = behind(disk, 8)
    disk.capacity_bytes = disk.used_bytes() + 30 * KiB
    for _ in range(5):
        with pytest.raises(DiskFull):
            engine.write_stall.wait("merge", lambda: False)
    assert engine.stats()["job_failures"] == 1
    disk.capacity_bytes += 400 * KiB
    engine.write_stall.work_off()
    assert engine.store.view.level0_tables < OPTIONS.merge_tables
    assert (engine.stats()["job_failures"], rows_of(engine)) == (1, rows)


@pytest.mark.parametrize(("tables", "is_slowed"), [(12, False), (28, True)])
def test_writers_are_slowed_once_the_backlog_exceeds_a_step(monkeypatch, tables, is_slowed):
    engine, _ = behind(SimulatedDisk(tracing=False), tables)
    assert (engine.stats()["level_0_bytes"] > step_bytes(OPTIONS)) == is_slowed
    engine.write_stall._background = Mock()
    monkeypatch.setattr(write_stall, "time", clock := Mock())
    monkeypatch.setattr(write_stall, "monotonic", lambda: 0.0)
    for number in range(12):
        engine.apply([(b"%d" % number, bytes(8000))], sync=False)
    assert clock.sleep.called == is_slowed


def test_a_crash_among_the_smallest_steps_loses_and_revives_nothing(caplog):
    caplog.set_level(logging.CRITICAL, "dynamokv.storage")
    options, tasks = replace(TINY, memtable_bytes=9000, table_bytes=9000, level_bytes=20_000), []

    def opened(disk, directory):
        engine = open_store(disk, options, directory)
        jobs, perform = engine.background_jobs, engine.background_jobs._perform_merge
        jobs.free_bytes = lambda: 0
        jobs._perform_merge = lambda task: tasks.append(task) or perform(task)
        return engine

    steps = random_steps(3, 9, value_bytes=8000, extras=False)
    script = Script("small steps", steps, opened, sector_bytes=4096)
    campaign = Campaign(script, losses_tried=2, recovery_losses=0, every=5)
    assert campaign.crash_everywhere().crashes > 25
    assert any(isinstance(task.job, Merge) and task.job.cuts for task in tasks)
