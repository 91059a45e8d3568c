"""Reads cold rows concurrently, beside the event loop.

The check that finds a row cold also makes Linux fetch its block. A quick disk delivers that sooner
than a thread could wake up, so the loop checks again in its next rounds. All other rows are read by
a pool of threads, which needs no help from the kernel or the file system.
"""

from __future__ import annotations

import asyncio
import queue
import threading
from collections.abc import Callable
from contextlib import suppress
from time import perf_counter
from typing import Final

from dynamokv.storage.lsm.prefetch import Prefetcher
from dynamokv.util.logs import get_logger
from dynamokv.util.threads import OwnThread

log = get_logger("dynamokv.storage")

THREADS_MAX: Final = 64
"""Reads at once: the queue depth at which network disks reach their rate."""

IDLE_SECONDS: Final = 5.0
"""A thread ends after this time without work."""

POLL_SECONDS: Final = 0.0005
"""How long the loop checks for a row, before it leaves it to a thread."""

ROWS_PER_ROUND: Final = 8
"""Rows that the loop takes from the threads in one round. Other calls run in between."""

UNPOLLED: Final = 4
UNPOLLED_MAX: Final = 1024
"""Backoff: for each row that was polled in vain, this many more go straight to the threads."""


class RowFetcher:
    """``gate.RowSource`` for an LSM store. ``on_fetched`` gets the finished rows, on the loop."""

    on_fetched: Callable[[list[bytes]], None]

    def __init__(self, prefetcher: Prefetcher, loop: asyncio.AbstractEventLoop) -> None:
        self._prefetcher, self._loop = prefetcher, loop
        self.is_cached = prefetcher.is_cached
        self._polled: list[tuple[bytes, float]] = []  # each with its deadline, from its first poll
        self._unpolled = self._backoff = 0
        self._jobs: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._lock = threading.Lock()  # for the attributes below
        self._done: list[bytes] = []
        self._threads = self._unfinished = 0
        self._is_starting = self._is_closed = False

    @property
    def is_quick(self) -> bool:
        """Whether a row that has just been missed is likely to arrive within ``POLL_SECONDS``."""
        return not self._unpolled and self._prefetcher.page_cache.assumed_cold <= 0

    def fetch(self, key: bytes) -> None:
        """Begin to read a row that ``is_cached`` has just missed."""
        if not self.is_quick:
            self._unpolled = max(0, self._unpolled - 1)
            self._to_thread(key)
            return
        if not self._polled:
            self._loop.call_soon(self._poll)
        self._polled.append((key, 0.0))

    def close(self) -> None:
        """Let the threads end. Nobody waits for them, because their disk may hang."""
        self._is_closed = True
        self._jobs.put(None)

    def _poll(self) -> None:
        polled, self._polled, done, now = self._polled, [], [], perf_counter()
        for key, until in polled:
            if self.is_cached(key):
                done.append(key)
                self._backoff = max(0, self._backoff - 1)
            elif not until or now < until:
                self._polled.append((key, until or now + POLL_SECONDS))
            else:
                self._unpolled = self._backoff = min(self._backoff + UNPOLLED, UNPOLLED_MAX)
                self._to_thread(key)
        if self._polled:
            self._loop.call_soon(self._poll)
        if done and not self._is_closed:
            self.on_fetched(done)

    def _to_thread(self, key: bytes) -> None:
        with self._lock:
            self._unfinished += 1
        self._grow()
        if self._threads:
            self._jobs.put(key)
        else:
            self._finish(key)  # the process may start no thread, so the core reads the row itself

    def _grow(self) -> None:
        """Start a thread if all are busy. That one starts the next, which spares the loop."""
        with self._lock:
            if self._is_starting or self._threads >= min(self._unfinished, THREADS_MAX):
                return
            self._is_starting = True
            self._threads += 1
        try:
            OwnThread("dynamokv-read", self._work).start()
        except (RuntimeError, MemoryError):
            with self._lock:
                self._is_starting = False
                self._threads -= 1

    def _work(self) -> None:
        self._is_starting = False
        self._grow()
        while (key := self._next_job()) is not None:
            try:
                self._prefetcher.fetch(key)
            except Exception:  # the request must go on, and its own read reports the error
                log.debug("cannot prefetch a row", exc_info=True)
            self._finish(key)

    def _next_job(self) -> bytes | None:
        while not self._is_closed:
            with suppress(queue.Empty):
                if (key := self._jobs.get(timeout=IDLE_SECONDS)) is not None:
                    return key
            with self._lock:
                if self._threads > self._unfinished and not self._is_closed:
                    self._threads -= 1
                    return None
        self._jobs.put(None)  # wakes the next thread
        return None

    def _finish(self, key: bytes) -> None:
        with self._lock:
            self._unfinished -= 1
            self._done.append(key)
            is_first = len(self._done) == 1
        if is_first:
            with suppress(RuntimeError):  # the loop has ended
                self._loop.call_soon_threadsafe(self._report)

    def _report(self) -> None:
        with self._lock:
            done, self._done = self._done[:ROWS_PER_ROUND], self._done[ROWS_PER_ROUND:]
            if self._done:
                self._loop.call_soon(self._report)
        if not self._is_closed:
            self.on_fetched(done)
