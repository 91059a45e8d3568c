"""Reads the versions of records without their values, from any storage engine.

A stored record begins with its *head*, which lists its versions. The values follow, and may have
megabytes. Merkle trees and listings need only heads, and ``StoreView`` reads them by ``heads_of``.

Some engines can return just the first ``ROW_HEAD_BYTES`` of a large row. They know nothing of
records, so that cut may fall inside a head with many versions. Such a record is read again, whole.

``get`` reads one key, ``scan`` a key range in order, and ``walk`` a range in either direction.
With ``snapshot``, a scan must show no write that comes after its start.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from operator import itemgetter
from typing import cast

from dynamokv.limits import ROW_HEAD_BYTES
from dynamokv.ports import ReadsHeads, Row, StorageEngine
from dynamokv.records.record import head_bytes
from dynamokv.runtime.working_set.rows import StoreReads
from dynamokv.storage.walks import has_own, walk


class WholeRows:
    """Reads heads from an engine that cannot cut rows. It returns whole records, which serve as
    well, because each begins with its head."""

    def __init__(self, engine: StorageEngine) -> None:
        self._engine = engine
        self.get: Callable[[bytes], bytes | None] = engine.get

    def scan(self, start: bytes, end: bytes, *, snapshot: bool) -> Iterator[tuple[bytes, bytes]]:
        return self._engine.scan(start, end)

    def walk(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        return walk(self._engine, start, end, reverse=reverse)


class CutRows:
    """For an engine that can cut rows (``ports.ReadsHeads``)."""

    def __init__(self, engine: StorageEngine) -> None:
        self._engine = engine
        self._heads = cast("ReadsHeads", engine)

    def get(self, key: bytes) -> bytes | None:
        row = self._heads.head(key)
        is_cut_inside_head = row and len(row) == ROW_HEAD_BYTES and head_bytes(row) > ROW_HEAD_BYTES
        if is_cut_inside_head:
            return self._engine.get(key)
        return row

    def scan(self, start: bytes, end: bytes, *, snapshot: bool) -> Iterator[tuple[bytes, bytes]]:
        rows = self._heads.scan_heads(start, end)
        if not snapshot:  # later writes may show, so a row may be gone at its second read
            completed: Iterator[Row] = filter(itemgetter(1), _completed(rows, self._engine.get))
        else:
            # A cut record cannot be completed by ``get``, which might see a later write. So a
            # second scan, of whole records, is opened now. It reads nothing until a record is
            # needed.
            whole = self._engine.scan(start, end)
            completed = _completed(rows, lambda key: next(row for at, row in whole if at == key))
        return cast("Iterator[tuple[bytes, bytes]]", completed)

    def walk(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        return _completed(self._heads.walk_heads(start, end, reverse=reverse), self._engine.get)


def heads_of(engine: StorageEngine) -> WholeRows | CutRows:
    """The cheapest way to read heads from this engine."""
    # A subclass that overrides only ``get`` or ``scan`` must not be bypassed by inherited methods.
    has_heads = has_own(engine, "head", "get") and has_own(engine, "scan_heads", "scan")
    return CutRows(engine) if has_heads else WholeRows(engine)


def reads_of(engine: StorageEngine) -> StoreReads:
    """All reads of this engine, for the cache of rows in front of it."""
    heads = heads_of(engine)
    return StoreReads(engine.get, heads.get, engine.scan, heads.scan, heads.walk)


def _completed(rows: Iterator[Row], whole: Callable[[bytes], bytes | None]) -> Iterator[Row]:
    """These rows, with the ``whole`` record in place of each that was cut inside its head."""
    for key, row in rows:
        is_cut_inside_head = row and len(row) == ROW_HEAD_BYTES and head_bytes(row) > ROW_HEAD_BYTES
        yield key, whole(key) if is_cut_inside_head else row
