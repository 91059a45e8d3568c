"""Log recovery: reads the write-ahead logs after a crash, and tells a torn tail from damage.

Invalid bytes may be a write that a crash interrupted, which is normal. Or they may have been a
record that was synced and acknowledged, whose loss the member has to repair. The bytes look the
same in both cases, so the *sequences* decide: the numbers of the records.

This module changes no file, so that a failed start of the store has changed nothing.

The rules, which ``docs/formats/wal.md`` explains:

- Rows of all logs are applied in order, on top of the tables. Sequences are consecutive across all
  logs. So a gap proves that records are missing.
- Invalid bytes at the end of a log are a torn tail: a write that a crash interrupted. They are
  ignored. But if the next log starts at a later sequence, they were a complete record, which is
  lost.
- Invalid bytes are a lost record too, even at the end of the last log, if they lie below the
  *synced mark*: the sequence up to which the log is known to have been on the disk.
- Opening the store creates a new log too, and may itself be interrupted by a crash. The records
  that this opening read from the older logs may never have reached the disk. So the new log's
  header claims only that the batches in tables are durable, and the next opening does not mistake
  those records for lost ones.
- All other invalid bytes are damage. The valid rows around them are applied, and the file is kept
  for inspection.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from dynamokv.errors import CorruptionError
from dynamokv.ports import FileSystem, Row
from dynamokv.storage.lsm.compaction.jobs import LogPart
from dynamokv.storage.lsm.faults import FileFault, read_or_fault
from dynamokv.storage.lsm.file_names import FileType, file_name
from dynamokv.storage.lsm.framing import (
    Damage,
    FileKind,
    FramedRecord,
    Header,
    RecordType,
    decode_header,
    scan,
)
from dynamokv.storage.lsm.wal.batch import decode_batch


@dataclass(slots=True)
class FoundLogs:
    """The recovered rows and logs. The store then starts a new log. It appends to the last
    recovered log instead only if the disk is full and there are no ``faults``."""

    rows: dict[bytes, bytes | None] = field(default_factory=dict)
    sequence: int = 0
    """Sequence of the next record."""
    logs: list[LogPart] = field(default_factory=list)
    last_salt: bytes = b""
    """The seed of the last log's checksums, which is needed to append to that log."""
    cut_bytes: int = 0
    """Size of all torn tails."""
    faults: list[FileFault] = field(default_factory=list)


def recover_logs(
    files: FileSystem, directory: Path, numbers: Sequence[int], sequence: int, synced: int = 0
) -> FoundLogs:
    """Read these logs, oldest first. ``sequence`` is the number of the first record that is in no
    table. All records below ``synced`` were on the disk.

    Raises:
        CorruptionError: a log is of a newer format version.
        OSError: a temporary error; the log may be readable later.
    """
    recovery = _Recovery(files, directory, sequence)
    for number in numbers:
        recovery.replay(number, last=number == numbers[-1])
    if numbers and recovery.found.sequence < synced:
        recovery.lost_end(synced)
    return recovery.found


class _Recovery:
    """A single pass over all logs, which fills ``found``."""

    def __init__(self, files: FileSystem, directory: Path, sequence: int) -> None:
        self._files = files
        self._directory = directory
        # Invalid bytes at the end of the last log read. The next log shows if they were a record.
        self._tail: Damage | None = None
        self._tail_file = ""
        self.found = FoundLogs(sequence=sequence)

    def replay(self, number: int, *, last: bool) -> None:
        """Apply the records of one log to ``found``, and note its faults and its tail."""
        found = self.found
        name = file_name(FileType.WAL, number)
        data, fault = read_or_fault(self._files, self._directory, name)
        header = self._header(name, data)
        if fault is None and header.fault is not None:
            # A crash cannot tear a header, which is synced before the file gets its name. So an
            # invalid header is damage, even in the last log.
            fault = FileFault(name, 0, header.fault)
        self._check_previous_tail(missed=fault is not None or header.sequence > found.sequence)
        if fault is not None:
            found.faults.append(fault)
        elif header.sequence > found.sequence:
            self._fault(
                name,
                0,
                f"the write-ahead log begins with record {header.sequence}, expected record "
                f"{found.sequence}",
            )
            found.sequence = header.sequence
        first = found.sequence
        end = len(data)
        for item in scan(data, header.salt, found.sequence):
            if isinstance(item, FramedRecord):
                self._replay_record(name, item)
            elif item.end == len(data) and not item.gave_up:
                # Invalid bytes up to the end of the file are a torn tail. But if the search for a
                # further valid record ``gave_up``, they may hide records, and count as damage.
                end = item.offset
                found.cut_bytes += item.end - item.offset
                self._tail = item
                self._tail_file = name
            else:
                self._fault(
                    name, item.offset, f"{item.end - item.offset} bytes are not a valid record"
                )
        if last:
            found.last_salt = header.salt
        found.logs.append(
            LogPart(number, size_bytes=end, first_sequence=first, end_sequence=found.sequence)
        )

    def lost_end(self, synced: int) -> None:
        """Report that synced records are missing from the end of the last log."""
        found = self.found
        self._check_previous_tail(missed=True)
        last = found.logs[-1]
        reason = (
            f"the write-ahead log ends before record {found.sequence}, but the records up to "
            f"{synced - 1} were on the disk"
        )
        self._fault(file_name(FileType.WAL, last.number), last.size_bytes, reason)
        found.sequence = synced

    def _check_previous_tail(self, *, missed: bool) -> None:
        """Decide whether the invalid bytes at the end of the previous log were damage. They were if
        ``missed`` is true, which means that a record is missing after that log."""
        tail = self._tail
        self._tail = None
        if tail is not None and missed:
            size = tail.end - tail.offset
            self.found.cut_bytes -= size
            self._fault(self._tail_file, tail.offset, f"{size} bytes are not a valid record")

    def _replay_record(self, name: str, record: FramedRecord) -> None:
        found = self.found
        if record.sequence != found.sequence:
            reason = f"found log record {record.sequence}, expected record {found.sequence}"
            self._fault(name, record.offset, reason)
            if record.sequence < found.sequence:
                return
        found.sequence = record.sequence + 1
        if record.type != RecordType.BATCH:
            self._fault(
                name, record.offset, f"unexpected record type {record.type} in the write-ahead log"
            )
            return
        try:
            rows: list[Row] = decode_batch(record.payload)
        except CorruptionError as error:
            self._fault(name, record.offset, str(error))
            return
        found.rows.update(rows)

    def _header(self, name: str, data: bytes) -> Header:
        try:
            return decode_header(data, FileKind.WAL)
        except CorruptionError as error:
            raise CorruptionError(f"{self._directory / name}: {error}") from error

    def _fault(self, name: str, offset: int, reason: str) -> None:
        self.found.faults.append(FileFault(name, offset, reason))
