"""Non-blocking file reads: finds out whether a read would wait for the disk.

On Linux, a read with ``RWF_NOWAIT`` fails unless its bytes are in the page cache, and the kernel
begins to fetch them. Other systems, and many file systems, lack that flag or ignore it. So reads
are also timed. Once several have been slow, every read is assumed to wait, unless the kernel has
ever reported a miss: then the flag works, and the reads were only preempted.

A local SSD answers sooner than a request can be set aside and taken up again. So an occasional miss
is awaited in place, for a bounded moment. Frequent misses, and those of a slow disk, are not.

Only the reads of event loops are examined. Any other thread delays nobody but itself.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from time import perf_counter, sleep
from typing import Final

from dynamokv.util.system import resource

SLOW_SECONDS: Final = 0.0003
"""A quicker read costs an event loop little more than to pass it to a thread."""

BYTES_PER_SECOND: Final = 500e6
"""The page cache is at least this fast, so a large read is not slow because of its size."""

SLOW_READS: Final = 3
"""The score at which the disk counts as slow. A single slow read may have been preempted."""

DESPITE_FLAG: Final = 1 / 8
"""What a slow read adds where the flag is accepted, because few systems then ignore it."""

QUICK_READ: Final = 1 / 32
BUSY_PROCESS: Final = 4
"""What is taken off the score for a quick read, and for one that other threads have delayed."""

ASSUMED_READS: Final = 8192
"""Reads that are assumed to wait, before an event loop tries one again."""

PAUSES: Final = (0.00005, 0.0001, 0.0001)
"""Seconds between the attempts at a miss that is awaited in place."""

AWAITED_MAX: Final = 32
WINDOW_SECONDS: Final = 0.04
"""With more misses than this in one window, it is cheaper to overlap them."""

BACKOFF_SECONDS: Final = 0.001
BACKOFF_SECONDS_MAX: Final = 1.0
"""No miss is awaited for this long after a wait in vain. It doubles with each, up to the limit,
which also follows a window of frequent misses."""


class WouldBlock(Exception):
    """A read would wait for the disk. It is no ``OSError``, because nothing has failed."""


def _sleeps() -> int | None:
    """This thread's voluntary context switches; ``None`` where the system does not count them."""
    thread = getattr(resource, "RUSAGE_THREAD", None)
    return None if thread is None else resource.getrusage(thread).ru_nvcsw or None


class _ReadingThread(threading.local):
    may_wait = True


class PageCache:
    """What one store knows of the page cache. Races between threads only shift an estimate.

    Attributes:
        thread: while a thread clears its ``may_wait``, its cold reads raise ``WouldBlock``.
        on_loop: returns something true on the thread of an event loop.
        on_wait: called on that thread, when it has had to wait for a slow disk.
        assumed_cold: how many more reads are assumed to wait, without asking the kernel.
        last_miss: the offset of the latest read that the kernel has refused; -1 before the first.
    """

    def __init__(self) -> None:
        self.thread = _ReadingThread()
        self.on_loop: Callable[[], object] = bool
        self.on_wait: Callable[[], object] = bool
        self.assumed_cold, self.last_miss = 0, -1
        self._no_wait: int = getattr(os, "RWF_NOWAIT", 0)
        self._score = 0.0
        self._awaits_from, self._backoff = 0.0, BACKOFF_SECONDS
        self._window_ends, self._awaited = 0.0, 0

    def check_assumption(self) -> None:
        """Raise ``WouldBlock`` if all file access is assumed to wait, and this thread may not."""
        if self.assumed_cold > 0 and not self.thread.may_wait:
            self.assumed_cold -= 1
            raise WouldBlock

    def read(self, descriptor: int, offset: int, size_bytes: int) -> bytes:
        """``os.pread`` for an event loop. Raises ``WouldBlock`` or ``OSError``."""
        try:
            if self.last_miss < 0:
                return self._read_timed(descriptor, offset, size_bytes)
            return self._read_cached(descriptor, offset, size_bytes)
        except WouldBlock:
            if (data := self._await(descriptor, offset, size_bytes)) is not None:
                return data
            if not self.thread.may_wait:
                raise
        self.on_wait()
        return os.pread(descriptor, size_bytes, offset)

    def _await(self, descriptor: int, offset: int, size_bytes: int) -> bytes | None:
        """The bytes that the kernel has just missed, if they arrive in a moment."""
        if self.last_miss < 0 or (now := perf_counter()) < self._awaits_from:
            return None
        if now >= self._window_ends:
            self._window_ends, self._awaited = now + WINDOW_SECONDS, 0
        self._awaited += 1
        if self._awaited == AWAITED_MAX:
            self._awaits_from = now + BACKOFF_SECONDS_MAX
        for seconds in PAUSES:
            sleep(seconds)
            with suppress(WouldBlock):
                data = self._read_cached(descriptor, offset, size_bytes)
                self._backoff = BACKOFF_SECONDS
                return data
        self._awaits_from = now + self._backoff
        self._backoff = min(2 * self._backoff, BACKOFF_SECONDS_MAX)
        return None

    def _read_timed(self, descriptor: int, offset: int, size_bytes: int) -> bytes:
        """Read where the kernel has never reported a miss, and perhaps cannot."""
        self.check_assumption()
        sleeps = _sleeps() if self._score > 0 else None
        began, limit = perf_counter(), SLOW_SECONDS + size_bytes / BYTES_PER_SECOND
        data = self._read_cached(descriptor, offset, size_bytes)
        # A thread that has not slept was preempted, or has had page faults. No disk has delayed it.
        if (seconds := perf_counter() - began) > limit and (sleeps is None or _sleeps() != sleeps):
            self._on_slow_read(descriptor, seconds)
        elif self._score > 0:
            self._score -= 1 if self._no_wait else QUICK_READ
        return data

    def _read_cached(self, descriptor: int, offset: int, size_bytes: int) -> bytes:
        """Raises ``WouldBlock`` if the kernel says that some bytes are not in the page cache."""
        if self._no_wait:
            buffer = bytearray(size_bytes)
            try:
                count = os.preadv(descriptor, (buffer,), offset, self._no_wait)
            except BlockingIOError:
                count = 0
            except (OSError, NotImplementedError):
                # If a plain read succeeds, the flag was the cause, and not the disk.
                data, self._no_wait = os.pread(descriptor, size_bytes, offset), 0
                self.last_miss = -1
                return data
            if count < size_bytes:
                self.last_miss, self.assumed_cold = offset, 0
                raise WouldBlock
            return bytes(buffer)
        return os.pread(descriptor, size_bytes, offset)

    def _on_slow_read(self, descriptor: int, seconds: float) -> None:
        # The time may have gone into waiting for the GIL. Then a call without I/O is slow too.
        began = perf_counter()
        os.lseek(descriptor, 0, os.SEEK_CUR)
        if perf_counter() - began > seconds / 4:
            self._score = max(self._score - BUSY_PROCESS, -BUSY_PROCESS)
            return
        self._score = min(self._score + (DESPITE_FLAG if self._no_wait else 1), SLOW_READS)
        if self._score == SLOW_READS:
            self.assumed_cold = ASSUMED_READS
            self.on_wait()
