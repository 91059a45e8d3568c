"""Callers that write rising numbers, and callers that notice a stale read of them.

Each process writes its own keys. After each acknowledgement, it notes the number in a *ledger*, a
file that all processes map into memory. A reader looks there before it reads the key, so it needs
no clock.
"""

import mmap
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import count, cycle, product
from pathlib import Path

from dynamokv import Indeterminate
from tests.upgrade.programs.handles import instances

KINDS = ("ordinary", "atomic", "counter", "set")
HOT, SELDOM = "hot", "seldom"
TURNS_PER_SELDOM_WRITE = 8
"""A turn writes each hot key. The other keys take turns, and rest for long enough to be lent."""
REST_SECONDS = 0.01
"""Between two calls of a writer, and two runs of reads. Late members would lose their leases."""
SECONDS = 20


def keys_of(writers):
    """The kind, the pace and the writer of each key, in the order of the ledger."""
    return [*product(KINDS, (HOT, SELDOM), writers)]


def empty_ledger(writers):
    return bytes(8 * len(keys_of(writers)))


class RisingNumbers:
    """The writer and the reader of one handle, each in a thread. No call may fail, except that a
    write through a frozen member may raise ``Indeterminate``, and is then retried."""

    def __init__(self, kv):
        self._kv, self._stopped = kv, threading.Event()
        self._counts, self._stale = Counter(), []

    def start(self, path, writers, name):
        """Read the keys of all ``writers``. If ``name`` is one of them, write its keys too."""
        kv, self._keys = self._kv, keys_of(writers)
        kinds = kv.bucket, kv.atomic, kv.counters, kv.sets
        self._buckets = {
            kind: bucket(kind, timeout=SECONDS) for kind, bucket in zip(KINDS, kinds, strict=True)
        }
        with Path(path).open("r+b") as file:
            self._ledger = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        self._tables = instances("TableReader")
        for pauses in instances("Pauses"):
            # On a busy machine each process is slow at times, and would be refused for minutes.
            pauses.__init__(first_seconds=10.0, time_scale=0.01)
        pool = ThreadPoolExecutor(2)
        self._running = [pool.submit(self._read_on)]
        if name in writers:
            self._running.append(pool.submit(self._write_on, name))

    def counts(self):
        """The counts so far, and the stale reads. Raises the error of a caller that has failed."""
        for caller in self._running:
            if caller.done():
                caller.result()
        # A worker's status counts its whole host, so its own hits come from its table.
        hits = max((it._counter[0] for it in self._tables), default=0)
        return {**self._counts, "table hits": hits}, [*self._stale]

    def stop(self):
        self._stopped.set()
        for caller in self._running:
            caller.result()

    def _write_on(self, name):
        for turn in count():
            seldom_writes, left = divmod(turn, TURNS_PER_SELDOM_WRITE)
            due = None if left else KINDS[seldom_writes % len(KINDS)]
            for at, (kind, pace, writer) in enumerate(self._keys):
                if writer == name and (pace == HOT or kind == due):
                    try:
                        self._write(kind, f"{pace} {writer}", self._ledger[at] + 1)
                    except Indeterminate:
                        self._counts["unknown outcomes"] += 1
                        continue
                    self._ledger[at] += 1
                    self._counts["writes"] += 1
                    self._counts["seldom writes"] += pace == SELDOM
                    if self._stopped.wait(REST_SECONDS):
                        return

    def _write(self, kind, key, number):
        bucket = self._buckets[kind]
        if kind == "counter":
            bucket.incr(key)
        elif kind == "set":
            bucket.add(key, number)
        else:
            bucket.put(key, number)

    def _read_on(self):
        """Read each key in turn. In between, read the seldom keys that are written next, so that
        these are borrowed by then."""
        seldom = {}
        for at, (_, pace, writer) in enumerate(self._keys):
            if pace == SELDOM:
                seldom.setdefault(writer, []).append(at)
        for in_turn in cycle(range(len(self._keys))):
            due = [min(it, key=self._ledger.__getitem__) for it in seldom.values()]
            for at in [in_turn, in_turn, *due]:
                self._read(at)
            if self._stopped.wait(REST_SECONDS):
                return

    def _read(self, at):
        (kind, pace, writer), acknowledged = self._keys[at], self._ledger[at]
        found = self._buckets[kind].get(f"{pace} {writer}") or 0
        if kind == "set":  # it has the numbers from 1 on, so a gap counts too
            found = next(it for it in count() if it + 1 not in (found or ()))
        self._counts["reads"] += 1
        if found < acknowledged:
            self._stale.append([kind, pace, writer, found, acknowledged])
