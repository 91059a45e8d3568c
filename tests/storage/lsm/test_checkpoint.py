"""Copies of a store: whole, as of their moment, or none."""

from __future__ import annotations

import errno
import logging
from pathlib import Path

import pytest

from dynamokv.errors import DiskFull, StorageError
from dynamokv.ports import Row
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.disk_faults import WRITES, Call, Crash, Fault, Operation
from tests.storage.lsm.failing import NOTHING, no_space, one_row
from tests.storage.lsm.stores import (
    TIERED,
    TINY,
    open_store,
    replay,
    rows_of,
)
from tests.storage.lsm.workload import Rows
from tests.testing.disks import fingerprint_of

COPY = Path("/copy")


@pytest.mark.slow
@pytest.mark.parametrize("options", [TINY, TIERED], ids=["tiny", "tiered"])
def test_a_checkpoint_is_the_store_as_of_its_call(options: LSMOptions) -> None:
    disk = SimulatedDisk()
    engine = open_store(disk, options)
    disk.faults = [no_space(Operation.APPEND, name="build")]
    expected: dict[Path, Rows] = {}
    rows: Rows = {}
    for step in range(40):
        # First everything is in logs, several of them, then in tables as well.
        if step == 10:
            disk.faults = []
        batch: list[Row] = [(b"%d" % (step * n % 30), b"%d" % step) for n in range(1, 3)]
        engine.apply(batch, sync=False)
        rows |= replay([batch])
        if step % 5 == 4:
            directory = Path(f"/copies/{step}")
            engine.checkpoint(directory)
            expected[directory] = dict(rows)
    engine.close()
    # Durable, and untouched by what the store did later.
    found = disk.survivor(NOTHING)
    for directory, then in expected.items():
        for _ in range(2):
            copy = open_store(found, options, directory)
            assert not copy.forgot
            assert rows_of(copy) == then
            copy.apply([(b"new", b"1")], sync=True)
            then[b"new"] = b"1"
            copy.close()
    assert rows_of(open_store(found, options)) == rows


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize(
    "operation",
    [Operation.LINK, Operation.APPEND, Operation.SYNC, Operation.REPLACE, Operation.SYNC_DIR],
)
def test_half_a_checkpoint_is_told_and_never_passes_for_a_store(operation: Operation) -> None:
    whole = 0
    for skip in range(12):
        disk = SimulatedDisk()
        engine = open_store(disk, TINY)
        rows: Rows = {}
        for n in range(30):
            engine.apply([(b"%d" % n, b"x" * 40)], sync=True)
            rows[b"%d" % n] = b"x" * 40
        disk.faults = [
            Fault(
                operations=[operation],
                skip=skip,
                error=errno.ENOSPC,
                where=lambda call: COPY in (call.path, call.path.parent),
            )
        ]
        try:
            engine.checkpoint(COPY)
        except DiskFull:
            assert disk.faults[0].struck
        else:
            whole += 1
            continue
        disk.faults = []
        assert rows_of(engine) == rows
        engine.apply([(b"more", b"1")], sync=True)
        try:
            other = open_store(disk, TINY, COPY)
        except StorageError:
            continue
        assert other.forgot or rows_of(other) in ({}, rows)
    assert 0 < whole < 12


@pytest.mark.slow
def test_a_crash_at_every_call_never_leaves_what_passes_for_a_store() -> None:
    disk = SimulatedDisk()
    engine = open_store(disk, TINY)
    for n in range(30):
        engine.apply([(b"%d" % n, b"x" * 40)], sync=True)
    rows = rows_of(engine)
    at = complete = 0
    seen: set[bytes] = set()

    def crash(call: Call) -> None:
        """What a crash here would leave. Between two calls that write, nothing changes."""
        nonlocal at, complete
        at += 1
        for _, found in disk.survivors(12) if call.operation in WRITES else ():
            fingerprint = fingerprint_of(found.image)
            if fingerprint in seen:
                continue
            seen.add(fingerprint)
            try:
                other = open_store(found, TINY, COPY)
            except StorageError:
                continue
            assert other.forgot or rows_of(other) in ({}, rows)
            complete += rows_of(other) == rows

    disk.on_call = crash
    engine.checkpoint(COPY)
    assert at > 20
    assert complete


def with_a_frozen_memtable() -> tuple[SimulatedDisk, LSMEngine, Rows]:
    """A store whose flushes are behind: some rows are only in the log and in memory."""
    disk = SimulatedDisk()
    engine = open_store(disk, LSMOptions(memtable_bytes=2000))
    rows = {b"%d" % n: b"x" * 300 for n in range(20)}
    for n, (key, value) in enumerate(rows.items()):
        if n == 12:
            engine.background_jobs.flush_step = lambda: False  # type: ignore[method-assign]
        engine.apply([(key, value)], sync=True)
    assert engine.store.view.frozen
    return disk, engine, rows


@pytest.mark.slow
def test_a_checkpoint_that_ends_before_its_flush_is_no_whole_store() -> None:
    """It could be opened as a store that lacked rows, and reported nothing."""
    disk, engine, rows = with_a_frozen_memtable()
    before = len(disk.trace)
    engine.checkpoint(COPY)
    calls = len(disk.trace) - before
    reported = whole = 0
    for number in range(1, calls + 1):
        disk, engine, rows = with_a_frozen_memtable()
        disk.crash_at = len(disk.trace) + number
        with pytest.raises(Crash):
            engine.checkpoint(COPY)
        for loss, survivor in disk.survivors(3):
            try:
                copy = open_store(survivor, LSMOptions(memtable_bytes=2000), COPY)
            except StorageError:
                continue
            found = rows_of(copy) if not copy.quarantined() else {}
            if found == rows:
                whole += 1
            else:
                # An empty directory is an empty store. Any other reports that rows are missing.
                assert copy.forgot or not found, (number, loss)
                reported += 1
    assert reported > 10
    assert whole > 0


@pytest.mark.parametrize("error", [errno.EXDEV, errno.EPERM, errno.EMLINK])
def test_where_there_are_no_links_tables_are_copied(error: int) -> None:
    disk = SimulatedDisk()
    engine = open_store(disk, TINY)
    for n in range(60):
        engine.apply([(b"%d" % n, b"x" * 40)], sync=True)
    disk.faults = [Fault(operations=[Operation.LINK], error=error)]
    engine.checkpoint(COPY)
    assert disk.faults[0].struck
    copy = open_store(disk.survivor(NOTHING), TINY, COPY)
    assert not copy.forgot
    assert rows_of(copy) == rows_of(engine)


def test_a_checkpoint_needs_a_new_directory(caplog: pytest.LogCaptureFixture) -> None:
    disk, engine = one_row()
    disk.make_dir(COPY)
    with caplog.at_level(logging.WARNING), pytest.raises(StorageError, match="/copy exists"):
        engine.checkpoint(COPY)
    assert disk.list_dir(COPY) == []
