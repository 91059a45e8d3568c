"""Snapshots of a dict of rows by copy-on-write, so that a scan pays only for the rows that it
reads.

A listing begins a new scan for each page. If each scan copied its whole range, the time to list a
large partition would grow with the square of its rows. So a scan reads its rows a slice at a time,
and the writer saves for each open scan the rows that it is about to change.

One thread writes and any thread reads, without a lock. The writer saves a row before it changes
it, and a reader looks at the saved rows after it has read the present ones. So a reader that has
seen a new value also finds the saved value that it replaced.
"""

from __future__ import annotations

import weakref
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Any, Final

from dynamokv.ports import Row
from dynamokv.storage.sorted_keys import SortedKeys

SLICE_KEYS: Final = 128
"""Keys that a scan reads at once. A range with fewer is simply copied."""

_ABSENT: Final = object()

Rows = Mapping[bytes, bytes | None]


class OpenScans:
    """The unfinished scans of one dict. A scan that nobody refers to any more is forgotten.

    Attributes:
        open: weak references to the scans. While there are any, the writer has to call ``save``
            before it applies a batch.
    """

    __slots__ = ("_rows", "open")

    def __init__(self, rows: Rows) -> None:
        self.open: set[weakref.ref[_Snapshot]] = set()
        self._rows = rows

    def begin(self, keys: Iterator[bytes], start: bytes, end: bytes) -> Iterable[list[Row]]:
        """The rows with start <= key < end as of this call, in lists that are not empty. The result
        is false if there are none. ``keys`` yields the keys of that range in order, lazily."""
        first = [*islice(keys, SLICE_KEYS)]
        if len(first) < SLICE_KEYS:
            rows = _present(_read(self._rows, first).items())
            return [rows] if rows else []
        snapshot = _Snapshot(self._rows, start, end)
        self.open.add(weakref.ref(snapshot, self.open.discard))
        return filter(None, snapshot.slices(chain(first, keys)))

    def save(self, batch: Sequence[Row]) -> None:
        """Keep for each scan what this batch is about to change."""
        for reference in self.open.copy():  # readers may add to the set meanwhile
            if snapshot := reference():
                snapshot.save(batch)


class _Snapshot:
    """The state of one scan: the key range that it has yet to read, and the original values of the
    rows in that range that have changed since the scan began."""

    def __init__(self, rows: Rows, start: bytes, end: bytes) -> None:
        self._rows = rows
        self._start = start
        self._end = end
        self._saved: dict[bytes, object] = {}
        self._saved_keys = SortedKeys()

    def save(self, batch: Sequence[Row]) -> None:
        for key, _ in batch:
            if self._start <= key < self._end and key not in self._saved:
                self._saved[key] = self._rows.get(key, _ABSENT)
                self._saved_keys.add(key)

    def slices(self, keys: Iterator[bytes]) -> Iterator[list[Row]]:
        while self._start < self._end:
            slice_keys = [*islice(keys, SLICE_KEYS)]
            slice_end = slice_keys[-1] + b"\0" if slice_keys else self._end
            rows = _read(self._rows, slice_keys)
            # A row that has been deleted since may be missing from ``keys``.
            for key in chain.from_iterable(self._saved_keys.slices(self._start, slice_end)):
                rows[key] = self._saved[key]
            self._start = slice_end
            yield sorted(_present(rows.items()))


def _read(rows: Rows, keys: list[bytes]) -> dict[bytes, object]:
    return {key: rows.get(key, _ABSENT) for key in keys}


def _present(rows: Iterable[Any]) -> list[Row]:
    return [(key, value) for key, value in rows if value is not _ABSENT]
