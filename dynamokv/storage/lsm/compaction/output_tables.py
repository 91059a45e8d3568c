"""The output of a background job: writes its sorted rows as one or more new SSTables.

A job may fail or be killed at any moment, and must then leave the store as it was. So its tables
have temporary names, which contain the ``tag`` of its task. The store renames them once the whole
job has succeeded.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv.limits import KiB
from dynamokv.ports import FileSystem, Row
from dynamokv.storage.lsm.compaction.jobs import (
    CompactionTask,
)
from dynamokv.storage.lsm.compaction.merge import memory_bytes
from dynamokv.storage.lsm.file_names import build_name, build_prefix
from dynamokv.storage.lsm.sstable.builder import TableBuilder
from dynamokv.storage.lsm.tree import TableMeta

ROWS_PER_CHECK: Final = 256
BYTES_PER_CHECK_MIN: Final = 8 * KiB
"""If tables have a size limit, their size is checked after every ``ROWS_PER_CHECK`` rows. For large
rows it is checked sooner: after an eighth of the size limit was added, or after
``BYTES_PER_CHECK_MIN`` if that is more. Otherwise tables would grow so large that their compactions
exceed the bound on a compaction's inputs."""

ROWS_PER_CALL: Final = 4096
"""Rows that the builder gets at once if tables have no size limit. Large enough for cheap calls,
small enough not to copy a whole memtable."""


class OutputTables:
    """The new SSTables of one task; none if there are no rows.

    Args:
        salt: returns the random bytes that seed the checksums of a new table.
        inputs: the tables that the new ones replace.
        sequences: the sequence numbers of the oldest and the newest batch of writes that a row can
            be from.
        table_bytes: size at which the next table begins; 0: no limit.

    Raises, on every call but ``abandon``:
        CorruptionError: a new table, read back, differs from what was written.
        OSError: the disk failed.
    """

    def __init__(
        self,
        files: FileSystem,
        directory: Path,
        task: CompactionTask,
        salt: Callable[[], bytes],
        inputs: Sequence[TableMeta],
        sequences: tuple[int, int],
        table_bytes: int,
    ) -> None:
        self._files = files
        self._directory = directory
        self._task = task
        self._salt = salt
        self._inputs = tuple(table.number for table in inputs)
        self._sequences = sequences
        self._table_bytes = table_bytes
        self._builder: TableBuilder | None = None
        self._finished: list[TableMeta] = []

    def add(self, rows: Sequence[Row]) -> None:
        """Append rows. Their keys must ascend, also from one call to the next."""
        step = ROWS_PER_CALL
        if self._table_bytes and rows:
            bytes_per_check = max(self._table_bytes // 8, BYTES_PER_CHECK_MIN)
            step = min(ROWS_PER_CHECK, 1 + len(rows) * bytes_per_check // memory_bytes(rows))
        for start in range(0, len(rows), step):
            builder = self._builder = self._builder or self._begin()
            builder.add(rows[start : start + step])
            if self._table_bytes and builder.size_bytes >= self._table_bytes:
                self.cut()

    def finish(self) -> tuple[TableMeta, ...]:
        """Complete the last table. All tables are then synced and verified."""
        self.cut()
        return tuple(self._finished)

    def abandon(self) -> None:
        """Delete all tables of this task, finished ones too."""
        if self._builder is not None:
            self._builder.abandon()
        remove_unfinished(self._files, self._directory, self._task.tag)

    def _begin(self) -> TableBuilder:
        oldest, newest = self._sequences
        return TableBuilder(
            self._files,
            self._directory / build_name(self._task.tag, len(self._finished)),
            self._task.format,
            salt=self._salt(),
            inputs=self._inputs,
            first_sequence=oldest,
            last_sequence=newest,
        )

    def cut(self) -> None:
        """Complete the current table, so that the next row begins another."""
        if self._builder is not None:
            self._finished.append(self._builder.finish())
            self._builder = None


def remove_unfinished(files: FileSystem, directory: Path, tag: str) -> None:
    """Delete the temporary files of the task with this tag. The next opening of the store deletes
    those that cannot be deleted now."""
    with suppress(OSError):
        for name in files.list_dir(directory):
            if name.startswith(build_prefix(tag)):
                files.remove(directory / name)
