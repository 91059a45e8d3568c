"""When a quarantine ends, rows that were lost since the decision stay in quarantine.

Such rows read as absent, and one that had been removed was back. They had been given up with the
ranges that the other owners were asked about, though no owner was asked for them. So ``heal`` ends
only the ranges that it is given, and keeps what the store finds damaged from then on.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.ports import Range
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.file_names import FileType, file_name
from dynamokv.storage.lsm.framing import HEADER_BYTES
from tests.storage.lsm.test_quarantine import END, KEYS, OPTIONS, Store
from tests.storage.lsm.workload import STORE

REMOVED = KEYS[5]


def after_its_sync(engine: LSMEngine, happens: Callable[[], None]) -> None:
    """Call this once, after the next sync of the log, for which ``heal`` waits."""
    sync = engine.log.sync

    def slow() -> None:
        engine.log.sync = sync  # type: ignore[method-assign]
        sync()
        happens()

    engine.log.sync = slow  # type: ignore[method-assign]


def is_in(key: bytes, ranges: Sequence[Range]) -> bool:
    return any(start <= key < end for start, end in ranges)


@pytest.mark.parametrize("when", ["before", "during"])
def test_rows_lost_meanwhile_are_not_absent(when: str) -> None:
    """They are lost before ``heal`` begins, or while it waits for the disk."""
    store = Store()
    store.damage_a_block()
    first = store.refused()
    engine = store.engine
    engine.write_stall.work_off()
    asked = engine.quarantined()
    engine.apply([(key, b"back") for key in first], sync=True)

    def more() -> None:
        store.disk.flip(store.table(), (HEADER_BYTES + 1200) * 8)
        assert store.refused()
        engine.write_stall.work_off()

    if when == "before":
        more()
    else:
        after_its_sync(engine, more)
    engine.heal(asked)
    lost = engine.quarantined()
    assert lost
    assert not any(is_in(key, lost) for key in first)
    # Some of them are still in the cache.
    refused = store.refused()
    assert refused
    assert all(is_in(key, lost) for key in refused)
    assert [engine.get(key) for key in first] == [b"back"] * len(first)


def test_a_row_written_again_and_lost_again_stays_in_quarantine() -> None:
    """It is lost in the same range, with another table."""
    store = Store()
    store.damage_a_block()
    first = store.refused()
    engine = store.engine
    engine.write_stall.work_off()
    engine.apply([(key, b"back") for key in first], sync=True)

    def again() -> None:
        engine.write_stall._rotate()
        engine.write_stall.work_off()
        newest = engine.store.view.tree.levels[0][0].number
        store.disk.flip(STORE / file_name(FileType.TABLE, newest), (HEADER_BYTES + 30) * 8)
        with pytest.raises(CorruptionError):
            engine.get(first[0])
        engine.write_stall.work_off()

    after_its_sync(engine, again)
    engine.heal(engine.quarantined())
    assert first[0] in store.refused()


@pytest.mark.parametrize("ranges", ["those that were lost", "everything"])
def test_a_removed_row_stays_removed(ranges: str) -> None:
    store = Store(replace(OPTIONS, merge_tables=30))
    newer = [(key, None if key == REMOVED else b"new" * 9) for key in KEYS]
    store.engine.apply(newer, sync=True)
    store.reopen()
    number = store.engine.store.view.tree.levels[0][0].number
    store.disk.flip(STORE / file_name(FileType.TABLE, number), (HEADER_BYTES + 1500) * 8)
    with pytest.raises(CorruptionError):
        list(store.engine.scan(KEYS[20], END))
    store.engine.write_stall.work_off()
    store.reopen()
    engine = store.engine
    asked = engine.quarantined()
    assert not is_in(REMOVED, asked)
    engine.apply([(key, b"back") for key in KEYS if is_in(key, asked)], sync=True)

    def more() -> None:
        level_0 = engine.store.view.tree.levels[0]
        number = next(meta.number for meta in level_0 if meta.first_key == KEYS[0])
        store.disk.flip(STORE / file_name(FileType.TABLE, number), (HEADER_BYTES + 30) * 8)
        with pytest.raises(CorruptionError):
            engine.get(REMOVED)
        engine.write_stall.work_off()

    after_its_sync(engine, more)
    engine.heal([(b"", END)] if ranges == "everything" else asked)
    with pytest.raises(CorruptionError):
        engine.get(REMOVED)
    assert not any(is_in(key, engine.quarantined()) for key in KEYS if is_in(key, asked))
