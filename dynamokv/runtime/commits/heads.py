"""Reads of records without their values, from any engine.

An engine with ``ports.ReadsHeads`` cuts large rows at a fixed length, and knows nothing of records.
So a record whose head is longer than that, because of many siblings or actors, is read whole.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import cast

from dynamokv.limits import ROW_HEAD_BYTES
from dynamokv.ports import ReadsHeads, Row, StorageEngine
from dynamokv.runtime.working_set.rows import StoreReads
from dynamokv.storage.walks import has_own, walk
from dynamokv.wire.stored.record import head_bytes


class WholeRows:
    """For an engine without that extension: a whole record begins with its head too."""

    def __init__(self, engine: StorageEngine) -> None:
        self._engine = engine
        self.get: Callable[[bytes], bytes | None] = engine.get

    def scan(self, start: bytes, end: bytes, *, snapshot: bool) -> Iterator[tuple[bytes, bytes]]:
        return self._engine.scan(start, end)

    def walk(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        return walk(self._engine, start, end, reverse=reverse)


class CutRows:
    """For an engine with it."""

    def __init__(self, engine: StorageEngine) -> None:
        self._engine, self._heads = engine, cast("ReadsHeads", engine)

    def get(self, key: bytes) -> bytes | None:
        row = self._heads.head(key)
        is_short = row and len(row) == ROW_HEAD_BYTES < head_bytes(row)
        return self._engine.get(key) if is_short else row

    def scan(self, start: bytes, end: bytes, *, snapshot: bool) -> Iterator[tuple[bytes, bytes]]:
        rows = self._heads.scan_heads(start, end)
        if not snapshot:
            return (row for row in _completed(rows, self._engine.get) if row[1])  # type: ignore[misc]
        # A get might see a later write. This second scan reads nothing unless it is needed.
        whole = self._engine.scan(start, end)
        completed = _completed(rows, lambda key: next(row for at, row in whole if at == key))
        return cast("Iterator[tuple[bytes, bytes]]", completed)

    def walk(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        return _completed(self._heads.walk_heads(start, end, reverse=reverse), self._engine.get)


def heads_of(engine: StorageEngine) -> WholeRows | CutRows:
    has_heads = has_own(engine, "head", "get") and has_own(engine, "scan_heads", "scan")
    return CutRows(engine) if has_heads else WholeRows(engine)


def reads_of(engine: StorageEngine) -> StoreReads:
    heads = heads_of(engine)
    return StoreReads(engine.get, heads.get, engine.scan, heads.scan, heads.walk)


def _completed(rows: Iterator[Row], whole: Callable[[bytes], bytes | None]) -> Iterator[Row]:
    for key, row in rows:
        yield key, whole(key) if row and len(row) == ROW_HEAD_BYTES < head_bytes(row) else row
