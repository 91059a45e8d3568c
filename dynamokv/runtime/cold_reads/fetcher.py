"""Reads cold rows concurrently, beside the event loop.

The check that finds a row cold also makes Linux fetch its block, so the loop only has to check
again later. That costs much less than a thread, which competes with it for the GIL. Rows that take
long, and all rows where the kernel does not help, are read by a pool of threads.
"""

from __future__ import annotations

import asyncio
import queue
import threading
from collections import deque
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

SPIN_SECONDS: Final = 0.0005
"""For this long after a miss, the loop checks for the row in each of its rounds."""

POLL_SECONDS: Final = 0.001
"""Time between two later checks."""

QUICK_SECONDS: Final = 0.003
"""A disk counts as slow while its reads take longer."""

PATIENCE_SECONDS: Final = 0.025
"""How long the loop checks for a block, before it leaves the row to a thread."""

ROUND_SECONDS: Final = 0.0002
"""Time for checks in one round of the loop, on a slow disk. Other calls run in between."""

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
        # The oldest first: each row, the offsets that it has missed, and when it last did.
        self._polled: deque[tuple[bytes, tuple[int, ...], float]] = deque()
        self._is_slow = False
        self._unpolled = self._backoff = 0
        self._jobs: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._lock = threading.Lock()  # for the attributes below
        self._done: list[bytes] = []
        self._threads = self._unfinished = 0
        self._is_starting = self._is_closed = False

    @property
    def is_quick(self) -> bool:
        """Whether a row that has just been missed is likely to arrive within ``QUICK_SECONDS``."""
        return self._polls and not self._is_slow

    @property
    def _polls(self) -> bool:
        return not self._unpolled and self._prefetcher.page_cache.assumed_cold <= 0

    def fetch(self, key: bytes) -> None:
        """Begin to read a row that ``is_cached`` has just missed."""
        if not self._polls:
            self._unpolled = max(0, self._unpolled - 1)
            self._to_thread(key)
            return
        if not self._polled:
            self._loop.call_soon(self._poll)
        self._polled.append((key, (self._prefetcher.page_cache.last_miss,), perf_counter()))

    def close(self) -> None:
        """Let the threads end. Nobody waits for them, because their disk may hang."""
        self._is_closed = True
        self._jobs.put(None)

    def _poll(self) -> None:
        """Check the oldest rows, up to the first that is still on its way. A disk answers roughly
        in order, so checks of later ones would be wasted."""
        if self._is_closed:
            return
        polled, page_cache = self._polled, self._prefetcher.page_cache
        done, began, pause = [], perf_counter(), 0.0
        for _ in range(len(polled)):
            key, missed, since = entry = polled.popleft()
            now = perf_counter()
            if self.is_cached(key):
                done.append(key)
                self._backoff = max(0, self._backoff - 1)
                self._is_slow &= now - since > QUICK_SECONDS
            elif page_cache.last_miss not in missed:
                # The look-up has come further, as from the index to the block.
                polled.append((key, (*missed, page_cache.last_miss), now))
            elif now - since > PATIENCE_SECONDS:
                self._unpolled = self._backoff = min(self._backoff + UNPOLLED, UNPOLLED_MAX)
                self._to_thread(key)
            else:
                polled.appendleft(entry)
                self._is_slow |= now - since > QUICK_SECONDS
                pause = POLL_SECONDS if now - since > SPIN_SECONDS else 0.0
                break
            if self._is_slow and now - began > ROUND_SECONDS:
                break
        if pause:
            self._loop.call_later(pause, self._poll)
        elif polled:
            self._loop.call_soon(self._poll)
        if done:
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
