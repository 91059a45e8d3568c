"""A redo log for saved Merkle trees, kept in rows of the store (``docs/formats/trees.md``).
``SavedTrees`` appends the changes of each batch of writes, and replays them onto the saved trees at
the next start, so that it need not hash the whole store again.

The journal is a sequence of changes, each with a key and the *heads* of its old and its new record:
their parts without the values. A *position* counts the bytes since the journal began.

Each batch appends its changes as one row of the *tail*. A long tail is rewritten as one *page*, and
the next tail reuses its keys. So the many small rows replace each other in the engine's memory, and
only a few large ones have to be flushed, compacted and deleted.

Nothing here writes: the methods return rows for the caller's batch.

::

    page row:  key = JOURNAL_PAGES | position of its end      (sorts before the tail)
    tail row:  key = JOURNAL_TAIL | number u16
    value of both = prefix | position of its first change | changes
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from struct import Struct
from typing import Final

from dynamokv.limits import KiB
from dynamokv.ports import Reader, Row
from dynamokv.records.keys import END_OF_TREES, JOURNAL_PAGES, JOURNAL_TAIL

PAGE_BYTES: Final = 16 * KiB
"""A tail of this size becomes a page. That takes some 150 changes."""

POSITION_BYTES: Final = 8

CHANGE_HEADER: Final = Struct(">HII")
"""Begins a change: the lengths of its key, its old head and its new head, which follow."""

type LoggedChange = tuple[int, bytes, bytes | None, bytes | None]
"""The position of a change, its key, its old head and its new head."""


class TreeJournal:
    """The journal of one member.

    Attributes:
        prefix: begins the value of each of its rows. Rows with another prefix belong to an earlier
            journal.
        start, end: the position of its first change, and the position that the next appended change
            will get.
    """

    def __init__(self, prefix: bytes, start: int = 0) -> None:
        self.prefix = prefix
        self.start = self.end = start
        self._page_ends = deque[int]()
        self._tail = bytearray()
        # The number of rows in the present tail, and in the longest tail so far. The rows of the
        # longest tail are still in the store.
        self._tail_rows = self._tail_rows_max = 0

    def append(self, changes: bytes) -> Row:
        """The row that adds these encoded changes."""
        position = self.end
        number = self._tail_rows
        self.end += len(changes)
        self._tail += changes
        if len(self._tail) < PAGE_BYTES:
            self._tail_rows += 1
            key = JOURNAL_TAIL + number.to_bytes(2)
        else:
            position = self.end - len(self._tail)
            changes = bytes(self._tail)
            self._page_ends.append(self.end)
            self._end_tail()
            key = _page_key(self.end)
        return key, self.prefix + position.to_bytes(POSITION_BYTES) + changes

    def _end_tail(self) -> None:
        self._tail_rows_max = max(self._tail_rows_max, self._tail_rows)
        self._tail = bytearray()
        self._tail_rows = 0

    def truncate(self, position: int) -> list[bytes]:
        """Give up the changes before a position, in whole rows. Returns the keys to delete."""
        keys = []
        while self._page_ends and self._page_ends[0] <= position:
            self.start = self._page_ends.popleft()
            keys.append(_page_key(self.start))
        # The tail is given up only together with everything else.
        if position == self.end:
            self._end_tail()
            keys += [JOURNAL_TAIL + number.to_bytes(2) for number in range(self._tail_rows_max)]
            self.start = position
            self._tail_rows_max = 0
        return keys

    def replay(self, reader: Reader) -> Iterator[LoggedChange]:
        """Read the stored changes in order. Afterwards the journal continues at their end.

        Raises:
            StorageError: a row cannot be read.
            ValueError: a row is missing or malformed.
        """
        header_bytes = len(self.prefix) + POSITION_BYTES
        for key, data in reader.scan_visible(JOURNAL_PAGES, END_OF_TREES):
            if not data.startswith(self.prefix):
                continue
            position = int.from_bytes(data[len(self.prefix) : header_bytes])
            changes = data[header_bytes:]
            is_tail = key >= JOURNAL_TAIL
            self._tail_rows_max += is_tail
            if position < self.end:
                continue  # The row is left from a longer tail, which has become a page.
            if position > self.end:
                raise ValueError("the journal of the Merkle trees has a gap")
            self.end += len(changes)
            if is_tail:
                self._tail += changes
                self._tail_rows += 1
            else:
                self._page_ends.append(self.end)
            yield from _decode(changes, position)


def _page_key(end: int) -> bytes:
    return JOURNAL_PAGES + end.to_bytes(POSITION_BYTES)


def _decode(data: bytes, position: int) -> Iterator[LoggedChange]:
    at = 0
    size = len(data)
    while (key_at := at + CHANGE_HEADER.size) <= size:
        key_bytes, old_bytes, new_bytes = CHANGE_HEADER.unpack_from(data, at)
        old_at = key_at + key_bytes
        new_at = old_at + old_bytes
        end = new_at + new_bytes
        if end > size:
            break
        old_head = data[old_at:new_at] or None
        new_head = data[new_at:end] or None
        yield position + at, data[key_at:old_at], old_head, new_head
        at = end
    if at != size:
        raise ValueError("a row of the journal of the Merkle trees ends inside a change")
