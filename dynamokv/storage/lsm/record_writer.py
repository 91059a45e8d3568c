"""Append-only record writer, for the write-ahead log and the manifest: appends, syncs, and stops on
errors.

Invariants:

- Nothing is appended after a partial record. The record is cut off first, and the cut is synced.
  Otherwise recovery would take the rest of the file for damage.
- If that cut fails, or if any sync fails, ``failure`` is set permanently and every later write is
  refused. A failed sync is never retried: the kernel may have dropped the pages, and would report
  success.
"""

from __future__ import annotations

import errno
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv.errors import DiskFull, StorageError
from dynamokv.ports import AppendFile, WritesThrough
from dynamokv.storage.files import FULL, whose
from dynamokv.storage.lsm.framing import RecordType, encode_record, salt_seed
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.util.logs import get_logger
from dynamokv.util.resources import NO_DESCRIPTOR

CLOSED: Final = "the store was closed"

_logger = get_logger("dynamokv.storage")


def storage_error(doing: str, error: OSError) -> StorageError:
    """Convert an ``OSError`` to ``StorageError``, or to ``DiskFull`` if the disk is full."""
    # A local read may run on the application's thread, where a signal handler may have raised
    # this error. Then it is no fault of the disk, and is raised again as it is.
    raise_interrupt(error)
    kind = DiskFull if error.errno in FULL else StorageError
    # If access was denied because another user owns the file, ``whose`` names that user. Otherwise
    # it returns an empty string.
    cure = (
        " (raise ulimit -n, or close some files)" if error.errno in NO_DESCRIPTOR else whose(error)
    )
    return kind(f"{doing}: {error.strerror or error}{cure}")


class RecordWriter:
    """Appends records to the current log or manifest file.

    Attributes:
        type: type of the records.
        sequence: sequence of the next record.
        seed: checksum seed of the current file.
        number: number of the current file.
        size_bytes: size of the current file, up to the end of the last valid record.
        failure: why writes are refused, or ``None``.
        syncs: successful syncs, without those of ``sync_ahead``.
        quota_refusals: appends that a disk quota has refused.
        syncing: returns whether a sync is running.
    """

    def __init__(self, directory: Path, type: RecordType) -> None:
        self._directory = directory
        self._file: AppendFile | None = None
        self._through: WritesThrough | None = None  # the file, if one call can append and sync
        self.seed = 0
        self.type = type
        self.sequence = 1
        self.number = 0
        self.size_bytes = 0
        self.failure: str | None = None
        self.syncs = self.quota_refusals = 0
        # The file is on the disk up to this size, and so are all records below this sequence.
        self._synced_bytes = 0
        self._synced_sequence = 1
        self._begun_at = 0  # the size of the current file when this writer took it over
        self._written_before = 0  # the bytes that it has written to earlier files
        self._sync_lock = threading.Lock()
        self.syncing = self._sync_lock.locked

    @property
    def unsynced(self) -> bool:
        """Whether records may be in the page cache only."""
        return self.sequence != self._synced_sequence

    @property
    def synced_sequence(self) -> int:
        """All records below this sequence are on the disk."""
        return self._synced_sequence

    @property
    def written_bytes(self) -> int:
        """Bytes that this writer has written, over all files."""
        return self._written_before + self.size_bytes - self._begun_at

    def switch_to(
        self, file: AppendFile, number: int, salt: bytes, size_bytes: int, sequence: int
    ) -> None:
        """Switch to this file; the next record gets this sequence. The previous file must be
        synced, and is closed."""
        assert self._file is None or not self.unsynced
        with self._sync_lock:
            self._close_file()
            self._written_before = self.written_bytes
            self._file = file
            self._through = file if isinstance(file, WritesThrough) else None
            self.seed = salt_seed(salt)
            self.number = number
            self.sequence = self._synced_sequence = sequence
            self.size_bytes = self._synced_bytes = self._begun_at = size_bytes

    def append(self, payload: bytes, *, synced: bool = False) -> None:
        """Append a record, wholly or not at all. With ``synced``, it and all earlier records are on
        the disk when the call returns.

        Raises:
            DiskFull: the record was not appended; later calls may succeed.
            StorageError: the writer has failed; ``failure`` gives the reason.
        """
        self.write(encode_record(self.seed, self.type, self.sequence, payload), synced=synced)

    def write(self, record: bytes, *, synced: bool = False) -> None:
        """Append a record that is encoded with the current ``seed`` and ``sequence``. Raises as
        ``append`` does."""
        file = self._file
        if file is None or self.failure is not None:
            raise self._refusal()
        # ``append_synced`` may be used only on a file whose earlier content is synced.
        through = self._through if synced and not self.unsynced else None
        try:
            if through is None:
                file.append(record)
            else:
                with self._sync_lock:
                    through.append_synced(record)
            self.size_bytes += len(record)
            self.sequence += 1
        except OSError as error:
            # This includes a failed sync of ``append_synced``. All earlier records were synced
            # before, so only this one can be lost.
            self._cut_back(file, error)
            if error.errno in FULL:
                if error.errno == errno.EDQUOT:
                    self.quota_refusals += 1
                raise storage_error(
                    f"cannot write to the data directory {self._directory}", error
                ) from error
            raise self.fail("a write", error) from error
        except BaseException:
            # A signal arrived during the write. It is unknown whether the record is whole.
            self.failure = "a write was interrupted"
            raise
        if through is not None:
            self._synced_bytes = self.size_bytes
            self._synced_sequence = self.sequence
            self.syncs += 1
        elif synced:
            self.sync()

    def cut(self) -> None:
        """Cut off, durably, the invalid bytes after the last valid record. Raises ``StorageError``
        if the writer has failed."""
        file = self._file
        if file is None or self.failure is not None:
            raise self._refusal()
        self._cut_back(file)

    def _cut_back(self, file: AppendFile, cause: OSError | None = None) -> None:
        with self._sync_lock:
            try:
                file.truncate(self.size_bytes)
                # Without this sync, a power cut could undo the truncation, and bring back a
                # complete record whose write was reported as failed.
                file.sync()
            except OSError as error:
                raise self.fail("truncating the log after a failed write", error) from (
                    cause or error
                )
            except BaseException:
                self.failure = "truncating the log after a failed write was interrupted"
                raise
        # A background sync may have failed meanwhile. The kernel reports such an error only once.
        self.check()

    def sync(self) -> None:
        """Sync all records to the disk.

        Raises:
            StorageError: the writer has failed. Unsynced records may be on the disk or not.
        """
        # The kernel reports an error only once for an open file. Without the lock, one of two
        # concurrent syncs would miss the error, and report success.
        with self._sync_lock:
            self.check()
            if not self.unsynced or self._file is None:
                return
            try:
                self._file.sync()
                self._synced_bytes = self.size_bytes
                self._synced_sequence = self.sequence
                self.syncs += 1
            except OSError as error:
                raise self.fail("a sync", error) from error
            except BaseException:
                self.failure = "a sync was interrupted"
                raise

    def sync_ahead(self, size_bytes: int) -> None:
        """Sync in the background if at least ``size_bytes`` are unsynced, so that the next ``sync``
        is short. Any thread may call it. If it fails, the writer refuses writes, as after
        ``sync``."""
        with self._sync_lock:
            file = self._file
            reached = self.size_bytes
            if file is None or self.failure is not None:
                return
            if reached - self._synced_bytes < size_bytes:
                return
            try:
                file.sync()
                self._synced_bytes = reached
            except OSError as error:
                self.fail("a sync", error)

    def fail(self, doing: str, error: OSError) -> StorageError:
        """Refuse writes from now on. Returns the error to raise."""
        return self.stop(f"{doing} failed: {error.strerror or error}")

    def stop(self, reason: str) -> StorageError:
        """Refuse writes from now on, for this reason. Returns the error to raise."""
        if self.failure is None:
            self.failure = reason
            _logger.error(
                "the store in %s refuses all further writes until it is reopened: %s",
                self._directory,
                reason,
            )
        return self._refusal()

    def check(self) -> None:
        """Raise ``StorageError`` if writes are refused."""
        if self.failure is not None or self._file is None:
            raise self._refusal()

    def close(self) -> None:
        """Close the file without syncing. Later writes are refused."""
        self.failure = self.failure or CLOSED
        with self._sync_lock:
            self._close_file()

    def _refusal(self) -> StorageError:
        return StorageError(
            f"the store in {self._directory} refuses writes: {self.failure}; reopen the store by "
            "restarting the member"
        )

    def _close_file(self) -> None:
        """Close the current file. The caller holds the lock, so that no sync uses a closed file."""
        file = self._file
        self._file = None
        if file is not None:
            # Data that must be durable was synced before, so a failed close loses nothing.
            with suppress(OSError):
                file.close()
