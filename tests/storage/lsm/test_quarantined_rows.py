"""When a quarantine ends, lost rows stay lost, and newer rows survive.

- A damaged block held the deletion of a row. When the quarantine of its range ended, the deleted
  row was back, because a table of a lower level still held it. The end of a quarantine now removes
  such rows, and no others: rows in a newer table were never lost.
- Rows that were written again into the range were lost at a power cut, and no error was reported.
  With writes synced by interval, the end of the quarantine was durable before these rows.
"""

from __future__ import annotations

import pytest

from dynamokv.errors import CorruptionError, DiskFull
from dynamokv.storage.lsm import quarantine
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.file_names import FileType, file_name
from dynamokv.storage.lsm.framing import HEADER_BYTES
from dynamokv.storage.lsm.options import Compression, LSMOptions
from dynamokv.storage.lsm.tree import LOST_MAX
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.disk_faults import Fault, Operation
from dynamokv.testing.disk_loss import PowerCut
from tests.storage.lsm.failing import no_space
from tests.storage.lsm.stores import open_store
from tests.storage.lsm.workload import STORE

OPTIONS = LSMOptions(
    block_bytes=200, memtable_bytes=1 << 20, merge_tables=30, compression=Compression.NONE
)
KEYS = [b"key %03d" % n for n in range(60)]
DELETED = KEYS[5]
REWRITTEN = KEYS[6]
END = b"\xff"


class Store:
    """Three tables in level 0: sixty old rows, their new values with one deletion, and a newer
    value of one other row."""

    def __init__(self) -> None:
        self.disk = SimulatedDisk()
        self.engine = open_store(self.disk, OPTIONS)
        self.add_table([(key, b"old") for key in KEYS])
        damaged = self.add_table([(key, None if key == DELETED else b"new" * 9) for key in KEYS])
        self.newest = self.add_table([(REWRITTEN, b"newest")])
        self.path = STORE / file_name(FileType.TABLE, damaged)

    def add_table(self, rows: list[tuple[bytes, bytes | None]]) -> int:
        """Write these rows into a table of their own, and return its number."""
        self.engine.apply(rows, sync=True)
        self.reopen()
        return self.engine.store.view.tree.levels[0][0].number

    def reopen(self) -> None:
        self.engine.close()
        self.engine = open_store(self.disk, OPTIONS)

    def damage(self) -> LSMEngine:
        """Damage the first block of the second table, and salvage its readable rows."""
        self.disk.flip(self.path, (HEADER_BYTES + 30) * 8)
        with pytest.raises(CorruptionError):
            self.engine.get(DELETED)
        self.engine.write_stall.work_off()
        assert self.engine.stats()["salvages"] == 1
        return self.engine


def refused_keys(engine: LSMEngine) -> list[bytes]:
    def refuses(key: bytes) -> bool:
        try:
            engine.get(key)
        except CorruptionError:
            return True
        return False

    return [key for key in KEYS if refuses(key)]


def test_a_deleted_row_stays_deleted() -> None:
    store = Store()
    engine = store.damage()
    refused = refused_keys(engine)
    assert DELETED in refused
    back = [key for key in refused if key != DELETED]
    engine.apply([(key, b"back") for key in back], sync=False)
    engine.heal([(b"", END)])
    for _ in range(2):
        assert store.engine.quarantined() == []
        assert store.engine.get(DELETED) is None
        assert [store.engine.get(key) for key in back] == [b"back"] * len(back)
        assert len(list(store.engine.scan(b"", END))) == len(KEYS) - 1
        store.reopen()


def test_a_row_in_a_newer_table_is_not_lost() -> None:
    store = Store()
    engine = store.damage()
    assert REWRITTEN not in refused_keys(engine)
    assert engine.get(REWRITTEN) == b"newest"
    engine.heal([(b"", END)])
    assert engine.get(REWRITTEN) == b"newest"


def test_a_missing_table_loses_only_rows_without_a_newer_value() -> None:
    store = Store()
    store.engine.close()
    store.disk.lose(store.path)
    engine = store.engine = open_store(store.disk, OPTIONS)
    assert refused_keys(engine) == [key for key in KEYS if key != REWRITTEN]
    engine.heal([(b"", END)])
    assert dict(engine.scan(b"", END)) == {REWRITTEN: b"newest"}


def test_a_table_salvaged_at_the_start_loses_only_its_damaged_rows() -> None:
    store = Store()
    store.engine.close()
    # With a damaged header as well, the next start finds the damage and reads all blocks.
    store.disk.flip(store.path, (HEADER_BYTES + 30) * 8)
    store.disk.flip(store.path, 3)
    engine = store.engine = open_store(store.disk, OPTIONS)
    assert DELETED in refused_keys(engine)
    assert REWRITTEN not in refused_keys(engine)
    engine.heal([(b"", END)])
    assert engine.get(DELETED) is None
    assert engine.get(REWRITTEN) == b"newest"


def test_the_quarantine_stays_while_a_full_disk_refuses_its_end() -> None:
    store = Store()
    engine = store.damage()
    store.disk.faults = [no_space(Operation.APPEND)]
    with pytest.raises(DiskFull):
        engine.heal([(b"", END)])
    store.disk.faults = []
    with pytest.raises(CorruptionError):
        engine.get(DELETED)


def test_a_newer_row_with_a_read_error_is_kept() -> None:
    store = Store()
    path = STORE / file_name(FileType.TABLE, store.newest)
    # Reopen, so that the newest table is read from the disk and not from a cache.
    store.reopen()
    store.disk.faults = [Fault(operations=[Operation.READ_AT], name=path.name)]
    engine = store.damage()
    store.disk.faults = []
    assert [piece.mixed for piece in engine.store.view.lost] == [True]
    store.reopen()
    assert [piece.mixed for piece in store.engine.store.view.lost] == [True]
    store.engine.heal([(b"", END)])
    assert store.engine.get(REWRITTEN) == b"newest"


def test_newer_rows_are_kept_where_too_many_are_known(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quarantine, "KNOWN_MAX", 0)
    store = Store()
    engine = store.damage()
    assert [piece.mixed for piece in engine.store.view.lost] == [True]
    engine.heal([(b"", END)])
    assert engine.get(REWRITTEN) == b"newest"


def test_rows_written_later_fit_beside_many_known_ones() -> None:
    """The list of known rows has a limit, and the known ones alone reach it here."""
    store = Store()
    rows: list[tuple[bytes, bytes | None]] = [(b"own %04d" % n, b"x") for n in range(LOST_MAX)]
    store.path = STORE / file_name(FileType.TABLE, store.add_table([*rows, (KEYS[0], b"new")]))
    store.add_table([(key, b"y") for key, _ in rows])
    store.engine.close()
    store.disk.lose(store.path)
    store.engine = open_store(store.disk, OPTIONS)
    assert refused_keys(store.engine) == KEYS
    store.engine.apply([*rows, (KEYS[0], b"again")], sync=True)
    store.reopen()
    assert store.engine.get(KEYS[0]) == b"again"


@pytest.mark.parametrize("known_max", [0, quarantine.KNOWN_MAX])
def test_rows_written_again_are_durable_when_the_quarantine_ends(
    known_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quarantine, "KNOWN_MAX", known_max)
    store = Store()
    engine = store.damage()
    assert {piece.mixed for piece in engine.store.view.lost} == {not known_max}
    back = [key for key in refused_keys(engine) if key != DELETED]
    engine.apply([(key, b"back") for key in back], sync=False)
    engine.heal([(b"", END)])
    again = open_store(store.disk.survivor(PowerCut(contents=0.0, names=0.0)), OPTIONS)
    assert again.quarantined() == []
    assert [again.get(key) for key in back] == [b"back"] * len(back)
