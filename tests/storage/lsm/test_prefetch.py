"""A prefetched row spares ``get`` the disk, and is never out of date."""

from contextlib import closing

import pytest

from dynamokv.storage.lsm.engine import LSMEngine


def flush(engine):
    engine.write_stall.flush_early()
    engine.write_stall.work_off()
    assert not any(memtable.rows for memtable in engine.store.view.memtables())


@pytest.fixture
def engine(tmp_path):
    with closing(LSMEngine(tmp_path, background=False)) as engine:
        engine.apply([(b"a", b"no row"), (b"c", b"")], sync=False)
        flush(engine)
        for key in (b"a", b"b", b"c"):
            engine.prefetcher.fetch(key)
        yield engine


def test_a_prefetched_row_is_not_read_again(engine):
    engine.store.blocks.clear()
    assert [*map(engine.get, (b"a", b"b", b"c"))] == [b"no row", None, b""]
    assert engine.stats()["disk_reads"] == 1


def test_later_writes_hide_a_prefetched_row(engine):
    engine.apply([(b"a", None), (b"b", b"new")], sync=False)
    assert (engine.get(b"a"), engine.get(b"b")) == (None, b"new")
    flush(engine)
    assert (engine.get(b"a"), engine.get(b"b")) == (None, b"new")


def test_a_dropped_range_takes_its_prefetched_rows_along(engine):
    engine.drop(b"a", b"b")
    assert engine.get(b"a") is None


def test_a_fetch_during_a_flush_does_not_cache_the_replaced_row(engine, monkeypatch):
    refresh = engine.store._refresh_cached

    def refresh_and_fetch(memtable):
        refresh(memtable)
        engine.prefetcher.fetch(b"a")

    monkeypatch.setattr(engine.store, "_refresh_cached", refresh_and_fetch)
    engine.apply([(b"a", b"new")], sync=False)
    flush(engine)
    assert engine.get(b"a") == b"new"
