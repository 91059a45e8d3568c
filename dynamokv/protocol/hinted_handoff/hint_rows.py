"""Encoding of hints: the rows that store the writes that another member missed.

It must not know which member stores how many hints, or when they are delivered.

::

    key   = HINTS | target id | row key of the missed write
    value = kind u8 | since u64, wall time in ms | content
"""

from __future__ import annotations

from enum import IntEnum
from struct import Struct

from dynamokv.classes import NamedTuple
from dynamokv.types import NodeId
from dynamokv.wire import keys as row_keys

_HEAD = Struct(">BQ")

WINDOW_PARTITIONS = 32
"""Partitions of one target whose hints are scanned at once."""


class Kind(IntEnum):
    """Kind of a hint. The numbers are on disk: append only.

    ``DATA`` contains the record. ``REFERENCE`` contains a digest, and the record is in the local
    store.
    """

    DATA = 1
    REFERENCE = 2


class Hint(NamedTuple):
    """A decoded hint; ``since_ms`` is the wall time of the first missed write."""

    target: NodeId
    key: bytes
    kind: Kind
    since_ms: int
    content: bytes

    @classmethod
    def read(cls, at: bytes, value: bytes) -> Hint:
        """Decode a row."""
        target, key = row_keys.split_hint_row(at)
        kind, since_ms = _HEAD.unpack_from(value)
        return cls(target, key, Kind(kind), since_ms, value[_HEAD.size :])

    @staticmethod
    def pack(kind: Kind, since_ms: int, content: bytes) -> bytes:
        """Encode the value of a row."""
        return _HEAD.pack(kind, since_ms) + content

    @property
    def partition(self) -> int:
        """The partition of the missed write."""
        return row_keys.partition_of(self.key)


def partitions_of(at: bytes) -> list[int]:
    """The partition of a hint's key, as a list; empty if the key is too short to name one."""
    row = row_keys.split_hint_row(at)[1]
    return [row_keys.partition_of(row)] if len(row) >= row_keys.ROW_PREFIX_BYTES - 1 else []


def after_partition(at: bytes) -> bytes:
    """The first key of the next partition of the same target."""
    target, row = row_keys.split_hint_row(at)
    return row_keys.HINTS + target + (row_keys.partition_of(row) + 1).to_bytes(2)


def after_window(cursor: bytes, partitions: int) -> bytes:
    """Where a scan from this cursor ends, if it wants only some rows. A store copies all rows of
    the range that it holds in memory, however few are read."""
    for partition in partitions_of(cursor):
        if partition + WINDOW_PARTITIONS < partitions:
            return after_partition(cursor)[:-2] + (partition + WINDOW_PARTITIONS).to_bytes(2)
    return row_keys.END_OF_HINTS
