"""The files in a store's directory: numbers them, names new tables, and deletes old ones.

A table that a compaction has replaced may still have readers. They cannot rely on an open file,
because the store keeps only a limited number of descriptors (``OpenFiles``). So such a table is
*retired*: it is either kept open and deleted at once, or renamed and deleted after its last reader.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from weakref import WeakValueDictionary

from dynamokv.ports import FileSystem
from dynamokv.storage.lsm.file_names import DAMAGED, TEMPORARY, FileType, build_name, file_name
from dynamokv.storage.lsm.open_files import OpenFiles
from dynamokv.storage.lsm.record_writer import storage_error
from dynamokv.storage.lsm.sstable.file import TableFile
from dynamokv.storage.lsm.tree import (
    TableMeta,
)
from dynamokv.util.logs import get_logger

_logger = get_logger("dynamokv.storage")


class Folder:
    """A store's directory. A job leaves its new tables under temporary names that contain its
    ``tag``, and ``adopt`` or ``discard`` then renames or deletes them.

    Attributes:
        next_number: the next unused file number.
        removal_failures: number of files that could not be deleted or renamed.
        in_use: the table files that a snapshot of the store or a reader still refers to, by their
            numbers.
    """

    def __init__(self, files: FileSystem, directory: Path, open_files: OpenFiles) -> None:
        self.files = files
        self.in_use: WeakValueDictionary[int, TableFile] = WeakValueDictionary()
        self._open_files = open_files
        self._retired: dict[int, Path] = {}  # files that wait for ``sweep``, by their numbers
        self.directory = directory
        self.next_number = 1
        self.removal_failures = 0
        self._lock = threading.Lock()

    def path(self, kind: FileType, number: int) -> Path:
        """Path of a numbered file."""
        return self.directory / file_name(kind, number)

    def take_number(self) -> int:
        """Reserve an unused file number."""
        with self._lock:
            number = self.next_number
            self.next_number += 1
            return number

    def adopt(self, tag: str, built: Sequence[TableMeta]) -> list[TableMeta]:
        """Rename finished SSTables to their final names, durably, and return them with numbers.

        Raises:
            StorageError: the renaming failed. All of these tables are deleted.
        """
        numbered: list[TableMeta] = []
        try:
            for index, meta in enumerate(built):
                numbered.append(replace(meta, number=self.take_number()))
                temporary = self.directory / build_name(tag, index)
                self.files.replace(temporary, self.path(FileType.TABLE, numbered[-1].number))
            if numbered:
                self.files.sync_dir(self.directory)
        except OSError as error:
            self.remove(self.path(FileType.TABLE, meta.number) for meta in numbered)
            self.discard(tag, len(built))
            raise storage_error(
                f"cannot rename a new SSTable to its final name in {self.directory}", error
            ) from error
        return numbered

    def remove(self, paths: Iterable[Path]) -> None:
        """Delete files that nothing refers to. A failure costs only space: the next opening deletes
        the file."""
        for path in paths:
            try:
                self.files.remove(path)
            except FileNotFoundError:
                pass
            except OSError as error:
                self.removal_failures += 1
                _logger.warning("cannot delete the obsolete file %s: %s", path, error)

    def retire(self, numbers: Iterable[int]) -> None:
        """Delete tables that have left the store, but let their current readers finish.

        A file that can stay open is deleted at once. Any other file is renamed to a temporary name,
        and ``sweep`` deletes it later. If the file kept its name, recovery after a crash could
        conclude that the compaction that replaced it had not finished.
        """
        for number in numbers:
            path = self.path(FileType.TABLE, number)
            # Keep a reference, so that the last reader cannot close the file before ``hold``.
            file = self.in_use.get(number)
            # ``hold`` keeps the file open for its readers, unless it is closed or too many are
            # held.
            if file is None or self._open_files.hold(number):
                self.remove([path])
                continue
            with suppress(OSError):  # then it waits under its own name
                self.files.replace(path, renamed := path.with_name(path.name + TEMPORARY))
                path = renamed
            self._retired[number] = path
        self.sweep()

    def sweep(self) -> None:
        """Delete the retired tables that have no reader."""
        for number in self._retired.copy():
            if number not in self.in_use and (path := self._retired.pop(number, None)):
                self.remove([path])

    def discard(self, tag: str, count: int) -> None:
        """Delete the new SSTables of the job with this tag, instead of adopting them."""
        self.remove(self.directory / build_name(tag, index) for index in range(count))

    def set_aside(self, names: Iterable[str]) -> set[str]:
        """Rename damaged files so that the store does not read them again. Returns those that could
        not be renamed."""
        kept: set[str] = set()
        for name in names:
            try:
                self.files.replace(self.directory / name, self.directory / (name + DAMAGED))
            except FileNotFoundError:
                pass
            except OSError as error:
                kept.add(name)
                self.removal_failures += 1
                _logger.warning(
                    "cannot rename the damaged file %s to *.damaged: %s",
                    self.directory / name,
                    error,
                )
        return kept
