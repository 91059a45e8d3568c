"""Walks: their cost, damage, and engines that have only ``scan``."""

from __future__ import annotations

from itertools import islice
from types import SimpleNamespace

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.runtime.commits.commit_queue import CommitQueue
from dynamokv.storage import walks
from dynamokv.storage.lsm.file_names import FileType, file_name
from dynamokv.storage.lsm.framing import HEADER_BYTES
from dynamokv.storage.memory import MemoryEngine
from dynamokv.testing.conformance import check_walks
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.types import Durability
from tests.cost.counting import bytecodes_of
from tests.storage.lsm.stores import closed_store, open_store
from tests.storage.lsm.workload import STORE


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("count", [0, 1, 4, 5, 12])
def test_a_reader_walks_an_engine_without_the_method(monkeypatch, count, reverse):
    monkeypatch.setattr(walks, "TAIL_KEYS", 4)
    rows = [(bytes([n]), bytes(n)) for n in range(20)]
    engine = MemoryEngine(dict(rows))
    reader = CommitQueue(SimpleNamespace(get=engine.get, scan=engine.scan), Durability.FSYNC)
    reader.stage([(b"\2", b"not visible yet")])
    walk = reader.walk_heads(b"\2", bytes([2 + count]), reverse=reverse)
    assert list(walk) == sorted(rows[2 : 2 + count], reverse=reverse)


def test_an_inherited_walk_does_not_bypass_the_scan_of_a_subclass():
    class Decoding(MemoryEngine):
        def get(self, key):
            return super().get(key).upper()

        def scan(self, start, end):
            return ((key, value.upper()) for key, value in super().scan(start, end))

    check_walks(Decoding({b"a": b"value"}), b"", b"z", [(b"a", b"VALUE")])


def numbered(count, value=bytes(100)):
    return [(b"%08d" % number, value) for number in range(count)]


def in_memory(rows):
    return MemoryEngine(dict(rows))


def in_a_memtable(rows):
    engine = open_store(SimulatedDisk())
    engine.apply(rows, sync=False)
    return engine


def in_a_table(rows):
    return open_store(closed_store([rows]))


def page(engine, reverse):
    return list(islice(walks.walk(engine, b"0", b"1", reverse=reverse), 20))


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("store", [in_memory, in_a_memtable, in_a_table])
def test_a_page_after_a_put_costs_no_more_in_a_wide_range(store, reverse):
    def cost(count):
        engine, rows = store(numbered(count)), iter(numbered(9))

        def work():
            engine.apply([(next(rows)[0] + b"+", b"")], sync=False)
            assert len(page(engine, reverse)) == 20

        work()  # warms the caches
        work()
        return bytecodes_of(work)

    assert cost(3000) < 1.5 * cost(100)


@pytest.mark.parametrize("reverse", [False, True])
def test_a_page_reads_few_blocks_and_only_once(reverse):
    engine = in_a_table(numbered(1000))
    assert page(engine, reverse) == page(engine, reverse)
    assert 0 < engine.store.blocks.misses == engine.store.blocks.hits <= 2


def test_a_walk_can_pause_among_deleted_rows():
    engine = in_a_table(numbered(100))
    engine.apply(numbered(99, None), sync=False)
    assert page(engine, reverse=False) == numbered(20, None)


@pytest.mark.parametrize("reverse", [False, True])
def test_a_walk_raises_at_a_damaged_block_which_is_then_quarantined(reverse):
    engine = open_store(disk := closed_store([numbered(200)]))
    [number] = engine.store.view.tables
    disk.flip(STORE / file_name(FileType.TABLE, number), 8 * (HEADER_BYTES + 30))
    with pytest.raises(CorruptionError):
        list(engine.walk(b"0", b"1", reverse=reverse))
    engine.write_stall.work_off()
    [(_, following)] = engine.quarantined()
    check_walks(engine, following, b"1", [row for row in numbered(200) if row[0] >= following])
