"""Row cache and block cache: a second-chance cache, bounded by bytes.

The same class also caches the parts of large indexes and Bloom filters (``sstable/parts.py``).

The cache has two generations. New entries, and old entries that are read again, go to the young
one. When the young one holds half of the budget, it becomes the old one, and the previous old one
is evicted. This is the coarsest form of least-recently-used eviction, with a similar hit rate. A
hit costs one dict look-up, where a linked list costs several writes.

Invariants:

- All entries together, with Python's overhead, never exceed the budget.
- ``get`` returns only a value that was put under that key and was not replaced or discarded before
  the call. A look-up takes no lock, because it is one atomic dict operation. Every change of a
  generation holds the lock.
- No thread waits for a reader. A signal handler or a ``__del__`` method may interrupt a reader that
  holds the lock to insert an entry. If the interrupting code then needs the lock, or waits for a
  thread that does, the result is a deadlock. So a reader inserts nothing if the lock is taken. A
  writer, which must update or remove entries, waits for the lock only for a moment. If it does not
  get the lock, it replaces the cache by an empty one, which the interrupted reader cannot change.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from threading import Lock
from time import sleep
from typing import Final

ENTRY_BYTES: Final = 104
"""Memory of a dict entry: a slot of 24 bytes, an index of up to 8, and free space to grow, which is
up to three times as much."""


KEYS_AT_ONCE: Final = 256
"""How many keys ``refresh`` handles before it lets other threads run. That takes a tenth of a
millisecond, if few of the keys are cached."""


LOCK_SECONDS_MAX: Final = 0.05
"""A change takes microseconds. If the lock is held for longer than this, its holder was
interrupted."""


MISSES_PER_ENTRY: Final = 7
"""A full cache admits only one entry for this many misses. If the data is larger than the cache,
most new entries are evicted before they are read again, and caching one costs a quarter of a read.
An entry that is read often still gets in soon. The number is a prime, so that regular patterns of
reads do not always skip the same entries."""


class _Generations[Key: Hashable]:
    """The entries of a cache. The caller of any method must hold ``lock``. Reading the dicts
    directly needs no lock.

    Attributes:
        young, old: the two generations. A key is in at most one of them.
        evicted: the previous old generation. No look-up finds its entries, but they still take
            memory, and are freed a few at a time.
        has_evicted: the last change of generations dropped entries, so the cache counts as full.
    """

    __slots__ = (
        "evicted",
        "evicted_bytes",
        "has_evicted",
        "lock",
        "old",
        "old_bytes",
        "young",
        "young_bytes",
    )

    def __init__(self) -> None:
        self.lock = Lock()
        self.young: dict[Key, bytes] = {}
        self.old: dict[Key, bytes] = {}
        self.evicted: dict[Key, bytes] = {}
        self.young_bytes = 0
        self.old_bytes = 0
        self.evicted_bytes = 0
        self.has_evicted = False

    def insert(self, key: Key, value: bytes, budget_bytes: int) -> None:
        """Insert into the young generation. The key must not be present."""
        size = _charge(key, value)
        half = budget_bytes // 2
        if size > half:
            return
        young_bytes = self.young_bytes + size
        if young_bytes > half:
            self.evicted = self.old
            self.evicted_bytes = self.old_bytes
            self.has_evicted = bool(self.evicted)
            self.old = self.young
            self.old_bytes = self.young_bytes
            self.young = {}
            young_bytes = size
        self.young[key] = value
        self.young_bytes = young_bytes
        # Free only as many evicted entries as the new one needs. Freeing a whole generation at once
        # would hold the GIL, and pause every thread.
        while self.evicted_bytes and young_bytes + self.evicted_bytes > half:
            self.evicted_bytes -= _charge(*self.evicted.popitem())
        if young_bytes + self.old_bytes + self.evicted_bytes > budget_bytes:
            # Possible only after the budget was lowered.
            self.shrink(budget_bytes)

    def remove(self, key: Key) -> None:
        value = self.young.pop(key, None)
        if value is not None:
            self.young_bytes -= _charge(key, value)
            return
        value = self.old.pop(key, None)
        if value is not None:
            self.old_bytes -= _charge(key, value)

    def shrink(self, budget_bytes: int) -> None:
        """Remove whole generations, oldest first, until the rest is within the budget."""
        if self.young_bytes + self.old_bytes + self.evicted_bytes > budget_bytes:
            self.evicted = {}
            self.evicted_bytes = 0
        if self.young_bytes + self.old_bytes > budget_bytes:
            self.old = {}
            self.old_bytes = 0
        if self.young_bytes > budget_bytes:
            self.young = {}
            self.young_bytes = 0


class Cache[Key: Hashable]:
    """A bounded cache of bytes.

    Attributes:
        hits, misses: the calls of ``get`` that found a value, and that found none. Exact only while
            one thread reads.
        budget_bytes: upper bound of ``size_bytes``.
    """

    __slots__ = ("_generations", "budget_bytes", "hits", "misses")

    def __init__(self, budget_bytes: int) -> None:
        self.budget_bytes = budget_bytes
        self.hits = 0
        self.misses = 0
        self._generations: _Generations[Key] = _Generations()

    @property
    def size_bytes(self) -> int:
        """Memory of all entries, with Python's overhead."""
        generations = self._generations
        return generations.young_bytes + generations.old_bytes + generations.evicted_bytes

    def __len__(self) -> int:
        generations = self._generations
        return len(generations.young) + len(generations.old)

    def __contains__(self, key: Key) -> bool:
        generations = self._generations
        return key in generations.young or key in generations.old

    # Readers.

    def get(self, key: Key) -> bytes | None:
        """The cached value, or ``None``."""
        generations = self._generations
        value = generations.young.get(key)
        if value is None:
            # Most misses end here, without the lock.
            if key in generations.old:
                value = self._promote(generations, key)
            if value is None:
                self.misses += 1
                return None
        self.hits += 1
        return value

    def put(self, key: Key, value: bytes, if_still: Callable[[], bool] = lambda: True) -> None:
        """Cache a value if ``if_still()`` holds under the lock. Entries larger than half of the
        budget are not cached. Nothing is cached while another thread changes the cache."""
        self._insert(self._generations, key, value, if_still)

    def offer(self, key: Key, value: bytes, if_still: Callable[[], bool] = lambda: True) -> None:
        """``put`` after a miss. A full cache takes only one entry in ``MISSES_PER_ENTRY``."""
        if not self._generations.has_evicted or not self.misses % MISSES_PER_ENTRY:
            self._insert(self._generations, key, value, if_still)

    def _promote(self, generations: _Generations[Key], key: Key) -> bytes | None:
        value = generations.old.get(key)
        if value is not None:
            self._insert(generations, key, value, lambda: generations.old.get(key) is value)
        return value

    def _insert(
        self, generations: _Generations[Key], key: Key, value: bytes, if_still: Callable[[], bool]
    ) -> None:
        if generations.lock.locked():
            return
        # The lock is implemented in C, so a signal handler cannot raise between its acquisition and
        # the ``with`` block, and leave it locked.
        with generations.lock:
            try:
                if if_still():
                    if key in generations.young or key in generations.old:
                        generations.remove(key)
                    generations.insert(key, value, self.budget_bytes)
            except BaseException:
                # The change was interrupted, so the sizes may be wrong.
                self._generations = _Generations()
                raise

    # Writers.

    def discard(self, key: Key) -> None:
        """Remove the entry of this key."""
        self.refresh({key: None})

    def refresh(self, newest: Mapping[Key, bytes | None]) -> None:
        """Update the entries of these keys; ``None`` removes one. Keys that are not cached are not
        added."""
        generations = self._generations
        keys = list(newest)
        for at in range(0, len(keys), KEYS_AT_ONCE):
            if at:
                # Release the GIL. Otherwise an event loop would wait 5 ms for it after each of its
                # system calls, and stand nearly still until all keys, which may be those of a whole
                # memtable, are refreshed.
                sleep(0)
            # Without the lock, a key that is being promoted to the young generation would be
            # missed.
            if not generations.lock.acquire(timeout=LOCK_SECONDS_MAX):
                self.clear()
                return
            try:
                for key in keys[at : at + KEYS_AT_ONCE]:
                    if key in generations.young or key in generations.old:
                        value = newest[key]
                        generations.remove(key)
                        if value is not None:
                            generations.insert(key, value, self.budget_bytes)
            finally:
                generations.lock.release()

    def clear(self) -> None:
        """Remove all entries."""
        self._generations = _Generations()

    def resize(self, budget_bytes: int) -> None:
        """Change the budget. On return, the entries are within it."""
        self.budget_bytes = budget_bytes
        generations = self._generations
        if not generations.lock.acquire(timeout=LOCK_SECONDS_MAX):
            self.clear()
            return
        try:
            generations.shrink(budget_bytes)
        finally:
            generations.lock.release()


def _charge(key: Hashable, value: bytes) -> int:
    # Equal to ``sys.getsizeof`` for bytes and integers, which takes several times as long.
    return key.__sizeof__() + value.__sizeof__() + ENTRY_BYTES


type RowCache = Cache[bytes]
"""Values by key."""

type BlockCache = Cache[int]
"""Uncompressed blocks by ``block_id``. No entry ever becomes outdated: a block never changes, and
the number of an SSTable is never reused."""


def block_id(number: int, offset: int) -> int:
    """The cache key of the block, or other section, at this offset of the SSTable with this number.
    An integer, because a tuple takes twice as long to look up."""
    return number << 44 | offset  # 44 bits hold any offset in a file of up to 16 TiB
