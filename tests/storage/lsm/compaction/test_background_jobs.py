"""A background thread rests when its next job is due and there is nothing to do.

After a step had failed, its thread waited for the time to try again. If there was nothing to do by
then, the thread spun for ever.

A compaction whose result cannot be installed is retried with growing delays.

It was retried every 0.1 s for ever.

A range that is dropped during a compaction stays deleted.

The range came back with the output of the compaction if it was dropped after the compaction was
chosen and before it began.
"""

from __future__ import annotations

import time
from dataclasses import replace
from threading import Event

import pytest

from dynamokv.storage.lsm.compaction.background_jobs import RETRY_SECONDS
from dynamokv.storage.lsm.compaction.job_threads import JobThreads
from dynamokv.storage.lsm.compaction.jobs import CompactionTask, Outcome
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.disk_faults import Fault, Operation
from tests.storage.lsm.stores import NoLock, open_store, salts
from tests.storage.lsm.workload import STORE


class Failing:
    """Steps that fail once, and then have nothing to do."""

    def __init__(self) -> None:
        self.retry_at = {"flush": 0.0, "merge": 0.0}
        self.tries = 0
        self.again = Event()

    def flush_step(self) -> bool:
        return False

    def merge_step(self) -> bool:
        self.tries += 1
        if self.tries == 1:
            self.retry_at["merge"] = time.monotonic() + 0.01
        else:
            self.again.set()
        return False


def test_a_thread_rests_when_there_is_nothing_to_do() -> None:
    steps = Failing()
    background = JobThreads(steps, lambda: False, time.monotonic)
    background.start()
    assert steps.again.wait(10.0)
    background.close()
    assert steps.retry_at["merge"] == 0.0
    assert steps.tries < 10


def test_each_retry_waits_longer_than_the_last() -> None:
    disk = SimulatedDisk()
    options = LSMOptions(memtable_bytes=1000, merge_tables=2)
    idle = LSMOptions(memtable_bytes=1000, merge_tables=50, slow_tables=60, stop_tables=70)
    engine = open_store(disk, idle)
    for n in range(20):
        engine.apply([(b"%d" % (n % 5), b"x" * 300)], sync=True)
    engine.store.options = options
    disk.faults.append(Fault(operations={Operation.REPLACE}, name="table"))
    pauses = []
    for _ in range(len(RETRY_SECONDS) + 1):
        assert not engine.background_jobs.merge_step()
        pauses.append(engine.background_jobs.retry_at["merge"])
    assert pauses == [*RETRY_SECONDS, RETRY_SECONDS[-1]]
    disk.faults.clear()
    assert engine.background_jobs.merge_step()
    assert engine.background_jobs.retry_at["merge"] == 0.0
    engine.close()


OPTIONS = LSMOptions(memtable_bytes=1000, merge_tables=50, slow_tables=60, stop_tables=70)
START, END = b"a", b"b"


@pytest.mark.slow
def test_a_range_dropped_during_a_compaction_stays_deleted() -> None:
    engine = LSMEngine(
        STORE, OPTIONS, files=SimulatedDisk(), salt=salts(), lock=NoLock, background=False
    )
    for n in range(40):
        engine.apply([(b"a%02d" % (n % 10), b"x" * 50), (b"b%02d" % n, b"y" * 200)], sync=True)
    perform = engine.background_jobs._perform_merge
    for moment in ("before", "after"):
        assert list(engine.scan(START, END))
        engine.store.options = replace(OPTIONS, merge_tables=2)

        def dropping(task: CompactionTask, moment: str = moment) -> Outcome:
            if moment == "before":
                engine.store.drop([(START, END)])
            outcome = perform(task)
            if moment == "after":
                engine.store.drop([(START, END)])
            return outcome

        engine.background_jobs._perform_merge = dropping
        assert engine.background_jobs.merge_step()
        assert engine.background_jobs.counters["merges"] > 0
        in_memory = [key for key, _ in engine.store.view.memory_rows(START, END)]
        assert [key for key, _ in engine.scan(START, END)] == in_memory
        # Again, from the start.
        engine.store.options = OPTIONS
        for n in range(40):
            engine.apply([(b"a%02d" % (n % 10), b"x" * 50), (b"b%02d" % n, b"y" * 200)], sync=True)
    engine.close()
