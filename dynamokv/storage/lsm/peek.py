"""Reading single rows of a store that is not open, without changing any file.

Opening a store flushes its logs and writes a new manifest, in the formats of this release. A member
might find only afterwards that its ring does not allow this release, and the previous release might
then be unable to open the store. So a starting member first reads the ring record, which describes
the ring, from the closed store. This module repairs no damage, so a value from a damaged store may
be outdated.
"""

from __future__ import annotations

from contextlib import closing
from functools import cached_property
from pathlib import Path

from dynamokv.ports import FileSystem
from dynamokv.storage.lsm.file_names import FileType, file_name, numbers_of
from dynamokv.storage.lsm.manifest.recovery import recover_manifest
from dynamokv.storage.lsm.sstable.bloom_filter import key_hash
from dynamokv.storage.lsm.sstable.table import MISSING, Table
from dynamokv.storage.lsm.wal.recovery import recover_logs


class ClosedStore:
    """Reads the rows of the closed store in a directory. The constructor and the methods may raise
    ``StorageError`` or ``OSError``."""

    def __init__(self, files: FileSystem, directory: Path) -> None:
        self._files = files
        self._directory = directory
        self._names = files.list_dir(directory)
        self._tree = recover_manifest(files, directory, self._names).tree

    def get(self, key: bytes) -> bytes | None:
        """The newest value of a row. The first call reads all logs."""
        return self._logged[key] if key in self._logged else self.flushed(key)

    def flushed(self, key: bytes) -> bytes | None:
        """The newest value in the SSTables, which is cheap to find. A log may have a newer one."""
        for meta in self._tree.tables():  # the newest first
            if meta.first_key <= key <= meta.last_key:
                path = self._directory / file_name(FileType.TABLE, meta.number)
                with closing(Table(self._files, path, meta)) as table:
                    if (value := table.get(key, key_hash(key))) is not MISSING:
                        return value
        return None

    @cached_property
    def _logged(self) -> dict[bytes, bytes | None]:
        """The rows of the write-ahead logs that are in no SSTable yet; None marks a deletion."""
        tree = self._tree
        logs = numbers_of(FileType.WAL, self._names)
        unflushed = [number for number in logs if number >= tree.log_number]
        return recover_logs(self._files, self._directory, unflushed, tree.sequence).rows
