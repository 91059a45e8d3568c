"""RocksDB behind the port: the suite, and what the engine adds to RocksDB."""

from __future__ import annotations

import random
import shutil
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final

import pytest

import dynamokv
from dynamokv.config import NodeConfig
from dynamokv.errors import StorageError
from dynamokv.ports import Row
from dynamokv.storage import rocksdb
from dynamokv.storage.rocksdb import RocksDBEngine
from dynamokv.testing.conformance import END, EngineConformance, all_rows, check_walks

pytest.importorskip("rocksdict")

if TYPE_CHECKING:
    import rocksdict

KiB: Final = 1024


def small(directory: Path) -> RocksDBEngine:
    """Tables and compactions after some hundred rows, and writes that wait for them."""

    def tune(options: rocksdict.Options) -> None:
        options.set_level_zero_slowdown_writes_trigger(2)
        options.set_level_zero_stop_writes_trigger(4)

    return RocksDBEngine(directory, cache_bytes=64 * KiB, memtable_bytes=64 * KiB, tune=tune)


class TestRocksDB(EngineConformance):
    engine = "rocksdb"


class TestSmallRocksDB(EngineConformance):
    engine = small


# --- what is visible ------------------------------------------------------------------------------

BEFORE: Final[list[Row]] = [(b"a", b"1"), (b"c", b"1"), (b"d", b"1"), (b"f", b"1")]
BATCH: Final[list[Row]] = [(b"b", b"2"), (b"c", None), (b"d", b"2"), (b"d", b"3"), (b"g", b"2")]
AFTER: Final = {b"a": b"1", b"b": b"2", b"d": b"3", b"f": b"1", b"g": b"2"}


def seen_by(engine: RocksDBEngine) -> list[object]:
    keys = [bytes([byte]) for byte in range(ord("a"), ord("i"))]
    check_walks(engine, b"", END, list(engine.scan(b"", END)))
    parts = [list(engine.scan(start, end)) for start in keys for end in keys]
    return [[(key, engine.get(key)) for key in keys], all_rows(engine), parts]


def test_a_batch_is_shown_once_it_is_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = RocksDBEngine(tmp_path)
    engine.apply(BEFORE, sync=False)
    before = seen_by(engine)
    during: list[object] = []
    begun = []

    def sync(self: RocksDBEngine) -> None:
        reader = threading.Thread(target=lambda: during.append(seen_by(self)))
        reader.start()
        reader.join()
        begun.append(self.scan(b"", END))

    with monkeypatch.context() as patched:
        patched.setattr(RocksDBEngine, "_sync", sync)
        engine.apply(BATCH, sync=True)
    assert during == [before]
    assert all_rows(engine) == AFTER
    assert [dict(scan) for scan in begun] == [dict(BEFORE)]
    engine.close()


def test_after_a_failed_sync_writes_are_refused_and_reads_go_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = RocksDBEngine(tmp_path)
    engine.apply(BEFORE, sync=False)
    before = seen_by(engine)

    def sync(self: RocksDBEngine) -> None:
        raise OSError("IO error: While fdatasync: Input/output error")

    with monkeypatch.context() as patched:
        patched.setattr(RocksDBEngine, "_sync", sync)
        with pytest.raises(StorageError, match=r"refuses writes: .*Input/output error; reopen"):
            engine.apply(BATCH, sync=True)
    writes: list[Callable[[], None]] = [
        lambda: engine.apply(BATCH, sync=False),
        lambda: engine.apply([], sync=True),
        lambda: engine.drop(b"a", b"b"),
        lambda: engine.checkpoint(tmp_path / "copy"),
        engine.flush,
    ]
    for write in writes:
        with pytest.raises(StorageError, match="refuses writes"):
            write()
    assert seen_by(engine) == before
    assert engine.stats()["failed"] == 1
    engine.close()
    again = RocksDBEngine(tmp_path)
    assert again.stats()["failed"] == 0
    again.apply(BATCH, sync=True)
    assert all_rows(again) == AFTER
    again.close()


def test_an_interrupted_write_passes_the_interrupt_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def sync(self: RocksDBEngine) -> None:
        raise KeyboardInterrupt

    engine = RocksDBEngine(tmp_path)
    with monkeypatch.context() as patched:
        patched.setattr(RocksDBEngine, "_sync", sync)
        with pytest.raises(KeyboardInterrupt):
            engine.apply(BATCH, sync=True)
    with pytest.raises(StorageError, match="interrupted"):
        engine.apply(BATCH, sync=True)
    engine.close()


@pytest.mark.slow
def test_writes_wait_while_rocksdb_holds_them_back(tmp_path: Path) -> None:
    def slow_disk(options: rocksdict.Options) -> None:
        options.set_ratelimiter(128 * KiB, 100_000, 10)

    engine = RocksDBEngine(tmp_path, memtable_bytes=64 * KiB, tune=slow_disk)
    assert engine.congested is False
    rows = [(b"%05d" % n, random.Random(n).randbytes(500)) for n in range(2000)]
    written = []
    with pytest.raises(Exception, match="stall") as refused:  # noqa: PT012
        for row in rows:
            rocksdb.write(engine._db, [row])
            written.append(row)
    assert rocksdb.stalled(refused.value)
    assert engine.congested is True
    assert engine.stats()["stalls"] == 0
    engine.apply([rows[-1]], sync=False)
    assert engine.stats()["stalls"] != 0
    assert list(engine.scan(b"", END)) == [*written, rows[-1]]
    engine.close()


# --- closing --------------------------------------------------------------------------------------


def test_a_scan_that_is_left_open_does_not_keep_the_store(tmp_path: Path) -> None:
    engine = RocksDBEngine(tmp_path)
    engine.apply([(b"%d" % n, b"." * 1000) for n in range(1000)], sync=False)
    begun, fresh = engine.scan(b"", END), engine.scan(b"", END)
    assert next(begun)[0] == b"0"
    engine.close()
    RocksDBEngine(tmp_path).close()
    for scan in (begun, fresh):
        with pytest.raises(StorageError, match="closed"):
            list(scan)


def test_a_closed_store_says_so(tmp_path: Path) -> None:
    engine = RocksDBEngine(tmp_path)
    engine.close()
    calls: list[Callable[[], object]] = [
        lambda: engine.get(b"a"),
        lambda: engine.scan(b"a", b"b"),
        lambda: engine.apply(BATCH, sync=False),
        engine.stats,
        engine.flush,
    ]
    for call in calls:
        with pytest.raises(StorageError, match="closed"):
            call()
    assert engine.congested is False


# --- in a node ------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_node_keeps_its_data_in_it(tmp_path: Path) -> None:
    config = NodeConfig(data_dir=tmp_path, engine=RocksDBEngine)
    for expected in (None, "value"):
        with dynamokv.join(config=config) as node:
            assert node.get("key") == expected
            node.put("key", "value")
    assert (tmp_path / "CURRENT").exists()


def test_a_reopened_store_has_its_bloom_filters_and_the_new_options(tmp_path: Path) -> None:
    """It had no filters, a cache of 8 MiB, and the memtable size of its first start."""
    RocksDBEngine(tmp_path).close()
    RocksDBEngine(tmp_path, cache_bytes=100 << 20, memtable_bytes=5 << 20).close()
    used = max(tmp_path.glob("OPTIONS-*")).read_text() + (tmp_path / "LOG").read_text()
    assert "filter_policy=bloomfilter" in used
    assert f"capacity : {100 << 20}" in used
    assert f"write_buffer_size={5 << 20}" in used


def test_a_log_outside_the_directory_is_refused_and_its_writes_are_kept(tmp_path: Path) -> None:
    """After a set-aside, the member's new store replayed the log of the old one."""
    import rocksdict

    def tune(options: rocksdict.Options) -> None:
        options.set_wal_dir(str(tmp_path / "log"))

    tune(options := rocksdict.Options(raw_mode=True))
    earlier = rocksdict.Rdict(str(tmp_path / "open"), options)
    earlier[b"only in the log"] = b"1"
    earlier.flush_wal(True)
    for name in ("open", "log"):  # as a killed process leaves them
        shutil.copytree(tmp_path / name, tmp_path / f"{name}-copy")
    earlier.close()
    shutil.copytree(tmp_path / "log-copy", tmp_path / "log", dirs_exist_ok=True)
    with pytest.raises(dynamokv.ConfigError, match="set_wal_dir"):
        RocksDBEngine(tmp_path / "open-copy", tune=tune)
    with closing(RocksDBEngine(tmp_path / "open-copy")) as engine:
        assert engine.get(b"only in the log") == b"1"
