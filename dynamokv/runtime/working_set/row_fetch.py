"""Fetches some rows from the disk: first by polling on the event loop, and then on threads.

A look-up that may not wait raises ``PageMiss`` if the kernel's page cache lacks some bytes of a
file. On most kernels, that miss also makes the kernel start to read those bytes. So the event loop
repeats the look-up in its next iteration. If the loop is busy, the bytes have arrived by then,
which saves a thread that would compete with the loop for the GIL. If the loop is idle, the repeated
look-up comes too early. A thread then reads the row, and delays nobody, because the loop has
nothing to do.

So there is one rule, and no timer: a look-up is repeated on the loop for as long as each attempt
misses at a new offset. For example, a look-up may miss first in a table's index, and then in one of
its blocks. If a look-up misses at the same offset twice, its row is called *late*, and is left to a
thread.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from dynamokv.limits import MiB
from dynamokv.ports import WouldBlock
from dynamokv.runtime.working_set.fetches import DiskFetch, Fetches, outcome_of
from dynamokv.storage.page_cache import PageMiss, this_thread

AHEAD_BYTES: Final = 2 * MiB
AHEAD_THREADS: Final = 8
"""The bounds of one fetch of several rows, so that a large batch leaves the disk to others too."""


class RowFetch:
    """Carries out one ``DiskFetch``: reads its rows until it has all, or ``AHEAD_BYTES`` of them.

    Args:
        fetches: schedules the work. ``fetches.soon`` calls a function on the event loop later.
            ``fetches.run`` does work on threads, and then ends ``fetch``, which wakes the callers
            that wait for the rows.
        read: looks one row up in the store.

    Attributes:
        found: the rows that were read, or their errors.
        misses: the number of look-ups that failed because their bytes were not in memory yet.
    """

    def __init__(
        self, fetches: Fetches, fetch: DiskFetch, read: Callable[[bytes], bytes | None]
    ) -> None:
        self._fetches = fetches
        self._fetch = fetch
        self._read = read
        self._late: deque[bytes] = deque()
        self._polled = 0  # the rows that the loop still polls for
        self._found_bytes = self._missed_bytes = self.misses = 0
        self.found: dict[bytes, Any] = {}

    def poll(self, keys: Sequence[bytes], missed: tuple[int, ...]) -> None:
        """Begin to look these rows up on the event loop. ``missed`` has the file offsets at which
        earlier look-ups have missed."""
        self._polled = len(keys)
        for key in keys:
            self._fetches.soon(partial(self._attempt, key, missed))

    def wait(self, keys: Sequence[bytes] = ()) -> None:
        """Let threads read these rows, and the late ones."""
        self._late += keys
        self._fetches.run(self._fetch, self._work, min(len(self._late), AHEAD_THREADS))

    def _attempt(self, key: bytes, missed: tuple[int, ...]) -> None:
        """Look a row up on the loop, without waiting. When no row is left to poll for, start the
        threads for the late rows."""
        # Each miss makes the kernel read from the disk. To bound those reads, no new look-up begins
        # once ``AHEAD_BYTES`` have been missed: its row is left to the threads. A look-up that has
        # missed before still goes on.
        if self._found_bytes < AHEAD_BYTES and (missed or self._missed_bytes < AHEAD_BYTES):
            try:
                this_thread.may_wait = False
                self.found[key] = row = self._read(key)
                self._found_bytes += len(row) if row else 0
            except PageMiss as miss:
                self.misses += 1
                offset, size_bytes = miss.args
                if offset not in missed:
                    self._missed_bytes += size_bytes
                    self._fetches.soon(partial(self._attempt, key, (*missed, offset)))
                    return
            except WouldBlock:  # it names no offset to poll for, so the row is late at once
                self.misses += 1
            except Exception as error:  # raised again by the read that needs the row
                self.found[key] = error.with_traceback(None)
            finally:
                this_thread.may_wait = True
        if key not in self.found:
            self._late.append(key)
        self._polled -= 1
        if not self._polled:
            self.wait()

    def _work(self) -> None:
        while self._found_bytes < AHEAD_BYTES:
            try:
                key = self._late.popleft()
            except IndexError:
                return
            self.found[key] = row = outcome_of(self._read, key)
            self._found_bytes += len(row) if type(row) is bytes else 0
