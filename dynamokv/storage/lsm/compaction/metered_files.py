"""I/O accounting for a background job: a token bucket, and a file system that counts and throttles.

An ``OSError`` does not say which call raised it. But after a failed sync it is unknown what is on
the disk, and the store must stop. So ``MeteredFiles`` also records whether a sync has failed.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

from dynamokv.ports import AppendFile, FileSystem, ReadFile

BURST_SECONDS: Final = 0.1
"""A job that has been slower than its rate may catch up by this many seconds. This is also the
shortest pause, because a pause after each block would cost more than reading or writing the
block."""


class Stopped(Exception):
    """Raised by the ``pause`` function of a ``Throttle`` when the work is cancelled."""


class Throttle:
    """A token bucket that may go into debt, and then pauses until the debt is paid.

    ``bytes_per_second``: 0 for no limit. ``pause`` is also called with 0.0, when no wait is needed,
    so that it can cancel the work by raising ``Stopped``.
    """

    def __init__(
        self, bytes_per_second: int, *, clock: Callable[[], float], pause: Callable[[float], None]
    ) -> None:
        self._rate = bytes_per_second
        self._clock = clock
        self._pause = pause
        self._paid_until = clock()

    def spend(self, size_bytes: int) -> None:
        """Charge for bytes that were read or written, and pause if they exceed the rate."""
        if not self._rate:
            self._pause(0.0)
            return
        now = self._clock()
        self._paid_until = max(self._paid_until, now - BURST_SECONDS) + size_bytes / self._rate
        debt = self._paid_until - now
        self._pause(debt if debt >= BURST_SECONDS else 0.0)


UNLIMITED: Final = Throttle(0, clock=lambda: 0.0, pause=lambda seconds: None)


class MeteredFiles:
    """A ``ports.FileSystem`` that wraps another one.

    Attributes:
        read_bytes, written_bytes: totals since creation.
        sync_failed: a sync raised ``OSError``.
    """

    def __init__(self, files: FileSystem, throttle: Throttle) -> None:
        self._files = files
        self._throttle = throttle
        self.read_bytes = 0
        self.written_bytes = 0
        self.sync_failed = False

        self.make_dir = files.make_dir
        self.list_dir = files.list_dir
        self.replace = files.replace
        self.remove = files.remove
        self.sync_dir = files.sync_dir
        self.link = files.link

    def read(self, path: Path) -> bytes:
        """The content of the whole file."""
        data = self._files.read(path)
        self.count_read(len(data))
        return data

    def open_read(self, path: Path) -> ReadFile:
        """Open for reading; the reads are counted and throttled."""
        return _MeteredReadFile(self, self._files.open_read(path))

    def open_append(self, path: Path) -> AppendFile:
        """Open for appending; the writes are counted and throttled."""
        return _MeteredAppendFile(self, self._files.open_append(path))

    def count_read(self, size_bytes: int) -> None:
        """Count bytes that were read, and pause if they exceed the rate."""
        self.read_bytes += size_bytes
        self._throttle.spend(size_bytes)

    def count_written(self, size_bytes: int) -> None:
        """Count bytes that were written, and pause if they exceed the rate."""
        self.written_bytes += size_bytes
        self._throttle.spend(size_bytes)


class _MeteredReadFile:
    def __init__(self, meter: MeteredFiles, file: ReadFile) -> None:
        self._meter = meter
        self._file = file
        self.size = file.size
        self.close = file.close

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        data = self._file.read_at(offset, size_bytes)
        self._meter.count_read(len(data))
        return data


class _MeteredAppendFile:
    def __init__(self, meter: MeteredFiles, file: AppendFile) -> None:
        self._meter = meter
        self._file = file
        self.truncate = file.truncate
        self.size = file.size
        self.close = file.close

    def append(self, data: bytes) -> None:
        self._file.append(data)
        self._meter.count_written(len(data))

    def sync(self) -> None:
        try:
            self._file.sync()
        except OSError:
            self._meter.sync_failed = True
            raise
