"""Prefetching: looks a key up in the SSTables ahead of its ``get``, which then needs no disk.

The results are kept in a small cache of their own. In the row cache, rows that are read once would
evict the popular ones. A result is valid for the set of tables in which it was found, and ``get``
looks into the memtables first. So no write has to invalidate anything.
"""

from __future__ import annotations

from typing import Final

from dynamokv.errors import StorageError
from dynamokv.limits import MiB
from dynamokv.ports import FileSystem
from dynamokv.storage.files import RealFiles
from dynamokv.storage.lsm.cache import Cache
from dynamokv.storage.lsm.sstable.bloom_filter import key_hash
from dynamokv.storage.lsm.sstable.table import MISSING, Found
from dynamokv.storage.lsm.store import TableStore
from dynamokv.storage.lsm.tree import LevelTree
from dynamokv.storage.lsm.view import View
from dynamokv.storage.page_cache import PageCache, WouldBlock

FETCHED_BYTES: Final = 4 * MiB
"""Memory for the results. A row that does not fit is read again, from the page cache."""

_NO_ROW: Final = bytes(bytearray(b"no row"))
"""In place of a value. It is compared by identity."""


class Prefetcher:
    """The prefetched rows of one store. Any thread may call.

    Attributes:
        results: the tables that were searched, and what was found; ``None`` if nothing is kept.
        disk_reads: the look-ups that have read a block from a file.
    """

    def __init__(self, store: TableStore, files: FileSystem) -> None:
        self._store = store
        self.page_cache = files.page_cache if isinstance(files, RealFiles) else PageCache()
        self.results: tuple[LevelTree, Cache[bytes]] | None = None
        self.disk_reads = 0

    def result(self, view: View, key: bytes) -> Found:
        """What the tables of this view hold of a key; ``MISSING`` if it was not prefetched."""
        results = self.results
        if results is None or results[0] is not view.tree or (value := results[1].get(key)) is None:
            return MISSING
        return None if value is _NO_ROW else value

    def is_cached(self, key: bytes) -> bool:
        """Prefetch a row, unless that would wait for the disk. Returns whether it is done."""
        view, rows, blocks = self._store.view, self._store.rows, self._store.blocks
        if key in view.rows or key in rows or self.result(view, key) is not MISSING:
            return True
        if view.frozen and any(key in memtable.rows for memtable in view.frozen):
            return True
        thread, misses = self.page_cache.thread, blocks.misses
        try:
            thread.may_wait = False
            self.fetch(key)
        except WouldBlock:
            blocks.misses = misses  # the attempt that succeeds counts the miss
            return False
        finally:
            thread.may_wait = True
        return True

    def fetch(self, key: bytes) -> None:
        """Prefetch a row, and wait for the disk if necessary."""
        view, blocks = self._store.view, self._store.blocks
        hits, misses = blocks.hits, blocks.misses
        try:
            value = view.find(key, key_hash(key))
        except (StorageError, OSError):
            return  # ``get`` meets the same error, and reports it
        self.disk_reads += blocks.misses != misses
        results = self.results
        if results is None or results[0] is not view.tree:
            results = self.results = view.tree, Cache(FETCHED_BYTES)
        if value is MISSING or value is None:
            results[1].put(key, _NO_ROW)
            return
        results[1].put(key, value)
        if view.frozen and any(key in memtable.rows for memtable in view.frozen):
            return  # Its flush may have updated the row cache already, and this value is older.
        if blocks.hits != hits and blocks.misses == misses and not view.lost:
            # As in ``get``: the rows of a cached block are read repeatedly.
            self._store.remember(view, key, value)
