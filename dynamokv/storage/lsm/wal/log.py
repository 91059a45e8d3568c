"""Write-ahead log: the file that takes the writes, and the switch from one log to the next.

Each write is appended to the log, so that a restart can rebuild the memtable. A new memtable gets a
new log, so that the old log can be deleted after the flush. Each record has a number, its
*sequence*. The numbering continues from one log to the next.

Invariants:

- A new log starts only after the previous one is synced. So a power cut removes the end of the
  write history, never a part from its middle.
- The file name of a log is durable before its first record. Otherwise a power cut could remove the
  whole file, although its records were synced.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from dynamokv.ports import FileSystem
from dynamokv.storage.lsm.atomic_files import create_file
from dynamokv.storage.lsm.compaction.jobs import LogPart
from dynamokv.storage.lsm.file_names import FileType, file_name
from dynamokv.storage.lsm.framing import FileKind, RecordType, encode_header
from dynamokv.storage.lsm.record_writer import RecordWriter
from dynamokv.storage.lsm.wal.synced_mark import SyncedMark
from dynamokv.util.resources import NO_DESCRIPTOR


class WriteAheadLog:
    """The write-ahead log of one store.

    Attributes:
        writer: appends to the current file.
        mark: how far the logs were synced.
        torn: a recovered log still ends in a partial record, its *torn tail*. The tail is the only
            evidence that a write may have been lost. So writes must wait until that loss is
            recorded in the manifest and the tail is removed (``cut``).
    """

    def __init__(self, files: FileSystem, directory: Path, salt: Callable[[], bytes]) -> None:
        self._files = files
        self._directory = directory
        self._salt = salt
        self._first_sequence = 1
        self.torn = False
        self.writer = RecordWriter(directory, RecordType.BATCH)
        self.mark = SyncedMark(files, directory)

    def begin(self, number: int, proven: int | None = None) -> None:
        """Switch to a new log with this number. The caller has synced the current one, if any.

        The new log's header normally says that all earlier records are on the disk. After a crash,
        the store cannot know that of the records that it has recovered. It then passes ``proven``,
        and the header says so only of the records below that sequence.

        Raises:
            OSError: there is no new log; the current one stays in use.
            StorageError: the directory could not be synced, and the store takes no more writes.
        """
        writer = self.writer
        salt = self._salt()
        sequence = writer.sequence if proven is None else proven
        header = encode_header(FileKind.WAL, salt, sequence)
        path = self._directory / file_name(FileType.WAL, number)
        file = create_file(self._files, path, [header])
        try:
            self._files.sync_dir(self._directory)
        except OSError as error:
            file.close()
            if error.errno in NO_DESCRIPTOR:
                # The directory was not even opened, so no sync has failed.
                raise
            raise writer.fail("a sync of the directory", error) from error
        writer.switch_to(file, number, salt, len(header), writer.sequence)
        self._first_sequence = writer.sequence

    def resume(self, last: LogPart, salt: bytes, *, torn: bool) -> None:
        """Append to a recovered log, after its last valid record. If any recovered log is ``torn``,
        the first write must wait for ``cut``.

        Raises:
            OSError: the file cannot be opened or synced.
        """
        file = self._files.open_append(self._directory / file_name(FileType.WAL, last.number))
        self.writer.switch_to(file, last.number, salt, last.size_bytes, last.end_sequence)
        # If the previous process was killed, its last records and the log's file name may be in the
        # page cache only. Reads will now return these rows, so they must be durable.
        file.sync()
        self._files.sync_dir(self._directory)
        self._first_sequence = last.first_sequence
        self.torn = torn

    def cut(self) -> None:
        """Remove the torn tail. The caller has recorded durably that a write may have been lost.

        Raises:
            StorageError: the store takes no more writes.
        """
        self.writer.cut()
        self.torn = False

    def mark_synced(self) -> None:
        """Note how far the log is synced now. Any thread may call."""
        self.mark.advance(self.writer.synced_sequence)

    def part(self) -> LogPart:
        """The current log, up to its last record."""
        writer = self.writer
        return LogPart(writer.number, writer.size_bytes, self._first_sequence, writer.sequence)
