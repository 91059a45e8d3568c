"""A store's descriptors and its memory for indexes are bounded by its options."""

from __future__ import annotations

import errno
import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace
from weakref import WeakSet, finalize

import pytest

from dynamokv.errors import StorageError
from dynamokv.storage.files import RealFiles
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.open_files import OpenFiles
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.lsm.sstable import parts
from dynamokv.testing.disk import SimulatedDisk
from tests.storage.lsm.sstable.tables import broken
from tests.storage.lsm.stores import copy_of, names_of, open_store, rows_of

OPTIONS = LSMOptions(
    block_bytes=64, memtable_bytes=2000, merge_tables=2, cache_bytes=0, open_tables_max=4
)
ROWS = {b"%04d" % at: b"%0100d" % at for at in range(240)}


class CountedFiles(RealFiles):
    """Refuses to have more than ``limit`` files open for reading."""

    def __init__(self):
        super().__init__()
        self.open, self.most, self.limit = WeakSet(), 0, 1000

    def open_read(self, path):
        if len(self.open) >= self.limit:
            raise broken(errno.EMFILE)
        self.open.add(file := super().open_read(path))
        self.most = max(self.most, len(self.open))
        return file


def fill(engine, rows=ROWS):
    """Writes in key order, so each flush stays a table of its own."""
    items = list(rows.items())
    for at in range(0, len(items), 20):
        engine.apply(items[at : at + 20], sync=False)
    return engine


def test_a_store_opens_and_is_read_with_few_descriptors(tmp_path):
    fill(LSMEngine(tmp_path, OPTIONS, background=False)).close()
    files = CountedFiles()
    with closing(LSMEngine(tmp_path, OPTIONS, files=files, background=False)) as engine:
        assert engine.stats()["tables"] > 10
        assert rows_of(engine) == ROWS
        assert files.most <= OPTIONS.open_tables_max + 1, "and a new table that is read back"
        files.limit = 1
        assert {key: engine.get(key) for key in ROWS} == ROWS
    assert not files.open


@pytest.mark.parametrize("how", ["compaction", "drop", "salvage"])
def test_a_scan_keeps_tables_that_leave_the_store_while_they_are_closed(how):
    disk = SimulatedDisk()
    engine = fill(open_store(disk, OPTIONS))
    scan, before = engine.scan(b"", b"z"), set(engine.store.view.tables)
    if how == "compaction":
        fill(engine, dict.fromkeys(ROWS, bytes(100)))
    elif how == "drop":
        engine.drop(b"", b"z")
    else:
        for number in before:
            engine.background_jobs.report_damage(number, "a test says so")
        engine.write_stall.work_off()
    assert len(before - set(engine.store.view.tables)) > 8
    assert len(engine.store.open_files) <= OPTIONS.open_tables_max
    killed = copy_of(disk)
    assert rows_of(open_store(killed, OPTIONS)) == rows_of(engine)
    assert dict(scan) == ROWS
    engine.store.delete_retired()
    assert not engine.store.open_files.held
    assert not [name for name in names_of(disk) + names_of(killed) if name.endswith(".tmp")]


@pytest.mark.slow
def test_threads_read_while_their_tables_are_evicted_and_replaced(tmp_path):
    def read(seed):
        for _ in range(5):
            keys = random.Random(seed).sample(sorted(ROWS), 100)
            assert all(engine.get(key) == ROWS[key] for key in keys)
            assert rows_of(engine) == ROWS

    engine = fill(LSMEngine(tmp_path, replace(OPTIONS, open_tables_max=2), background=False))
    with closing(engine), ThreadPoolExecutor(4) as pool:
        readers = pool.map(read, range(4))
        fill(fill(engine))
        list(readers)


def test_a_file_may_be_evicted_while_its_duplicate_is_closed():
    """Closing a file lets other threads run. That broke the cache, and evictions spun for ever."""
    files = OpenFiles(SimpleNamespace(open_read=lambda _: set()), 2)
    finalize(files.open(1, "table"), files.forget, 1)
    files.open(1, "table")
    assert list(files.cached) == []


def test_indexes_stay_within_the_cache_and_are_pinned_again_when_they_fit():
    engine = fill(open_store(SimulatedDisk(), replace(OPTIONS, cache_bytes=8000)))
    assert all(engine.get(key) == ROWS[key] for key in sorted([*ROWS] * 3))
    stats = engine.stats()
    assert 0 < stats["index_bytes"] <= 4000
    assert stats["index_bytes"] + stats["row_cache_bytes"] + stats["block_cache_bytes"] <= 8000
    engine.drop(b"0020", b"z")
    assert len(rows_of(engine)) == 20
    assert engine.stats()["index_bytes"] > engine.store.parts.size_bytes == 0


@pytest.mark.parametrize(("cache_bytes", "rewrites"), [(0, 1), (1 << 20, 0)])
def test_a_table_without_parts_is_rewritten_if_it_is_not_pinned(monkeypatch, cache_bytes, rewrites):
    engine = fill(open_store(SimulatedDisk(), replace(OPTIONS, cache_bytes=cache_bytes)))
    monkeypatch.setattr(parts, "WHOLE_BYTES_MAX", 100)
    for _ in range(2):
        assert engine.get(b"0001") == ROWS[b"0001"]
        engine.write_stall.work_off()
        assert engine.stats()["merges"] == rewrites


@pytest.mark.parametrize("in_its_place", ["nothing", "another store"])
def test_a_read_while_the_directory_is_moved_away_loses_no_table(tmp_path, in_its_place):
    home, away = tmp_path / "home", tmp_path / "away"
    options, rows = replace(OPTIONS, open_tables_max=1), dict(list(ROWS.items())[:60])
    with closing(fill(LSMEngine(home, options, background=False), rows)) as engine:
        home.rename(away)
        if in_its_place == "another store":
            fill(LSMEngine(home, options, background=False), rows).close()
        with pytest.raises(StorageError):
            engine.get(b"0001")
        engine.write_stall.work_off()
    with closing(LSMEngine(away, options, background=False)) as engine:
        assert rows_of(engine) == rows
