"""The synced mark: a small file that says how far the write-ahead logs have been synced to the
disk.

A log that has lost its end looks like one whose last write was interrupted. The mark tells the two
apart: a crash never removes a record that was synced. The mark's ``sequence`` is the number of the
first record that may not have been synced.

::

    SYNCED = version u8 = 1 | damaged u8 | sequence u64 | checksum u64

Rules:
    - The mark is written after the sync that it reports, so it never claims too much. It may claim
      too little, or be torn or missing. So it needs no sync, and no write waits for it.
    - If the store finds a log or the manifest damaged when it is opened, it sets ``damaged``,
      because its recovery removes the evidence. The flag is synced, and stays until the member has
      handled the possible loss of writes, and has recorded that durably.
"""

from __future__ import annotations

import threading
from contextlib import closing, suppress
from pathlib import Path
from struct import Struct
from typing import Final

from xxhash import xxh3_64_digest

from dynamokv.ports import FileSystem
from dynamokv.storage.lsm.atomic_files import write_file
from dynamokv.storage.lsm.faults import read_or_fault
from dynamokv.storage.lsm.file_names import SYNCED

VERSION: Final = 1
_FIELDS: Final = Struct(">B?Q")


def encode_mark(sequence: int, *, damaged: bool) -> bytes:
    fields = _FIELDS.pack(VERSION, damaged, sequence)
    return fields + xxh3_64_digest(fields)


def decode_mark(data: bytes) -> tuple[int, bool]:
    """Return the sequence and the flag ``damaged``; 0 and False if the bytes are not a valid
    mark."""
    fields = data[: _FIELDS.size]
    checksum = data[_FIELDS.size :]
    if checksum != xxh3_64_digest(fields) or fields[0] != VERSION:
        return 0, False
    _, damaged, sequence = _FIELDS.unpack(fields)
    return sequence, damaged


class SyncedMark:
    """The mark of one store.

    Attributes:
        sequence: all records below it were synced.
        damaged: the store found damage when it was opened, and the member has yet to handle that.
    """

    def __init__(self, files: FileSystem, directory: Path) -> None:
        self._files = files
        self._path = directory / SYNCED
        self._lock = threading.Lock()
        self.sequence = 0
        self.damaged = False

    def read(self) -> None:
        """Load the mark from its file. Raises ``OSError`` for an error that may be temporary."""
        data, _ = read_or_fault(self._files, self._path.parent, SYNCED)
        self.sequence, self.damaged = decode_mark(data)

    def advance(self, sequence: int) -> None:
        """Note that all records below this sequence are synced. Any thread may call. If the disk
        refuses, the next call tries again. While ``damaged`` is set, the mark stays as it is,
        because this unsynced rewrite could lose the flag."""
        with self._lock, suppress(OSError):
            if sequence > self.sequence and not self.damaged:
                with closing(self._files.open_append(self._path)) as file:
                    file.truncate(0)
                    file.append(encode_mark(sequence, damaged=False))
                self.sequence = sequence

    def set_damaged(self, damaged: bool) -> None:
        """Set or clear the flag ``damaged``, durably. Raises ``OSError``."""
        with self._lock:
            if damaged != self.damaged:
                write_file(self._files, self._path, [encode_mark(self.sequence, damaged=damaged)])
                self.damaged = damaged
