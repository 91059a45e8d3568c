"""Targets on the disk: a store or a backup one of whose files has been changed."""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from typing import Final

from dynamokv.backup import frames
from dynamokv.backup.catalog import manifest_in
from dynamokv.backup.lists import entries_in
from dynamokv.errors import CorruptionError, StorageError
from dynamokv.merkle import tree
from dynamokv.storage.lsm.manifest.codec import decode_edit, encode_edit
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.lsm.sstable.block import check_block
from dynamokv.storage.lsm.wal.batch import decode_batch, encode_batch
from dynamokv.testing.disk import SimulatedDisk
from tests.storage.lsm.stores import STORE, closed_store, listing, open_store, rows_of

OPTIONS: Final = LSMOptions(memtable_bytes=1)
"""A full batch becomes a table."""

BATCHES: Final = [
    [(b"apple", b"red"), (b"banana", None), (b"pear", b"green" * 20)],
    [(b"fig", b"")],
]


@cache
def store() -> dict[str, bytes]:
    """The files of a good store, by name."""
    return listing(closed_store(BATCHES, OPTIONS))


def file_of_store(kind: str) -> str:
    """The newest file of this kind."""
    return max(name for name in store() if name.startswith(kind))


class StoreFile:
    """A store that has these bytes as one of its files opens, or says why not."""

    def __init__(self, kind: str) -> None:
        self._name = file_of_store(kind)

    def __call__(self, data: bytes) -> None:
        """Open it, and read all of it."""
        disk = SimulatedDisk()
        disk.make_dir(STORE)
        for name, content in store().items():
            disk.put(STORE / name, data if name == self._name else content)
        with suppress(StorageError):
            engine = open_store(disk, OPTIONS)
            try:
                rows_of(engine)
            finally:
                engine.close()


def batch(data: bytes) -> None:
    """A batch of the log whose checksum holds is refused, or is made of these rows."""
    with suppress(CorruptionError):
        assert encode_batch(decode_batch(data)) == data


def block(data: bytes) -> None:
    """The same for a block of a table."""
    with suppress(CorruptionError):
        check_block(data)


def edit(data: bytes) -> None:
    """A change in a manifest whose checksum holds is refused, or understood."""
    with suppress(CorruptionError):
        found = decode_edit(data)
        assert decode_edit(encode_edit(found)) == found


def backup_list(data: bytes) -> None:
    """A list of a backup is refused, or has valid entries."""
    with suppress(ValueError):
        for item in frames.items_in(data, frames.BackupFileKind.LIST):
            list(entries_in(item))


def backup_manifest(data: bytes) -> None:
    """A manifest of a backup is refused, or names valid files."""
    with suppress(ValueError):
        for item in frames.items_in(data, frames.BackupFileKind.MANIFEST):
            manifest_in(item)


def merkle_tree(data: bytes) -> None:
    """A stored tree is refused, or can be used."""
    with suppress(ValueError):
        tree.decode(data, 1)
