"""Bounded stores tell the data that lasts from cache entries and garbage."""

import pytest

from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.lsm.space import Room
from dynamokv.storage.memory import BoundedMemoryEngine


def is_entry(row):
    return (row[1] or b"").startswith(b"c")


def rows(count, entries):
    """Of which this many in four are cache entries."""
    return [
        (b"%05d" % at, (b"c" if at * 4 < entries * count else b"d") * 1000) for at in range(count)
    ]


@pytest.mark.parametrize("entries", [0, 1, 4])
def test_memory_does_not_count_cache_entries(entries):
    engine = BoundedMemoryEngine(10**8, lambda _: False, is_evictable=is_entry)
    assert engine.lasting_bytes == 0
    engine.apply(rows(3000, entries), sync=False)
    assert engine.lasting_bytes / engine.memory_bytes == pytest.approx(1 - entries / 4, abs=0.03)


@pytest.mark.parametrize("memtable_bytes", [64 << 10, 64 << 20])
def test_files_count_neither_cache_entries_nor_overwritten_rows(tmp_path, memtable_bytes):
    now = [0.0]
    engine = LSMEngine(
        tmp_path,
        LSMOptions(memtable_bytes=memtable_bytes),
        room=Room(is_evictable=is_entry),
        background=False,
        clock=lambda: now[0],
    )
    for _ in range(2):
        engine.apply(rows(400, 2), sync=False)
    engine.apply([(b"last", b"")], sync=False)
    assert engine.lasting_bytes > 400_000
    now[0] += 2
    engine.space.tick()
    assert engine.lasting_bytes == pytest.approx(200_000, rel=0.3)
    engine.close()
