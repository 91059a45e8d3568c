"""Key lists: for each key of a backup, its record without values, and where the record is.

A backup's files consist of *frames*, each with one compressed CBOR *item* (``frames.py``). A *data
frame* holds whole records. A *list frame* holds a part of a key list, in five columns::

    item    [frames, keys, records, refs, indexes]
    frames  [file, offset, length, number of records], the data frames that these keys refer to
    keys    row keys, ascending
    records without values, as the ring listed them
    refs    for each key, its data frame, as a position in ``frames``
    indexes  for each key, its position in that frame

A *row key* is ``partition | keyspace byte | storage name``, and a *storage name* encodes the bucket
and the key. A *record* has the versions of a key, with their values and expiry times.

The fields are stored in columns because similar bytes compress better: to a third of the size that
one row for each key would take.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import compress, pairwise
from typing import Any, Final

from dynamokv.records import record as records
from dynamokv.records.keys import KEYSPACE_DATA, ROW_PREFIX_BYTES, are_data_rows
from dynamokv.util.classes import NamedTuple

ALL: Final[tuple[bytes, ...]] = (b"",)
"""The prefixes that select all keys: the empty prefix matches every storage name."""

SEARCHES_MAX: Final = 32
"""With more prefixes than this, searching a frame's bytes for each takes longer than decoding."""


class Frame(NamedTuple):
    """Where a data frame is: its file, offset and length in bytes; and how many records it has."""

    file: str
    offset: int
    length: int
    records: int


class ListedKey(NamedTuple):
    """One key of a backup.

    Attributes:
        key: its row key in the ring that was backed up.
        record: its record without the values. The expiry here may be later than in the data frame,
            if it was extended after an earlier backup wrote that frame.
        frame, index_in_frame: where the stored record is.
    """

    key: bytes
    record: bytes
    frame: Frame
    index_in_frame: int


def item_of(entries: Iterable[ListedKey]) -> Any:
    """The item of a list frame."""
    frames: dict[Frame, int] = {}
    keys = []
    heads = []
    refs = []
    indexes = []
    for key, record, frame, index in entries:
        keys.append(key)
        heads.append(record)
        refs.append(frames.setdefault(frame, len(frames)))
        indexes.append(index)
    return [[list(frame) for frame in frames], keys, heads, refs, indexes]


def may_have(encoded: bytes, prefixes: tuple[bytes, ...]) -> bool:
    """False if no storage name in this encoded item begins with one of the prefixes. A reader that
    wants only a few keys can thus skip nearly all frames without decoding them.
    """
    keyspace = bytes((KEYSPACE_DATA,))  # precedes the name in a row key
    return len(prefixes) > SEARCHES_MAX or any(keyspace + it in encoded for it in prefixes)


def entries_in(item: Any, prefixes: tuple[bytes, ...] = ALL) -> Iterator[ListedKey]:
    """The entries of a list frame whose storage names begin with one of the prefixes.

    Raises:
        ValueError: ``item_of`` did not make this.
    """
    if type(item) is not list or len(item) != 5 or {type(column) for column in item} != {list}:
        raise ValueError("the backup's key list does not have the expected five columns")
    frame_fields, keys, heads, refs, indexes = item
    frames = list(map(_frame_in, frame_fields))
    if not len(keys) == len(heads) == len(refs) == len(indexes):
        raise ValueError("the columns of the backup's key list differ in length")
    are_bytes = set(map(type, keys + heads)) <= {bytes}
    are_numbers = set(map(type, refs + indexes)) <= {int}
    if not (are_bytes and are_numbers):
        raise ValueError("a column of the backup's key list has the wrong type")
    if prefixes != ALL:
        chosen = [key.startswith(prefixes, ROW_PREFIX_BYTES) for key in keys]
        keys, heads, refs, indexes = (list(compress(column, chosen)) for column in item[1:])
    if not are_data_rows(keys) or any(a >= b for a, b in pairwise(keys)):
        raise ValueError("the backup's key list is not sorted")
    for key, record, ref, index in zip(keys, heads, refs, indexes, strict=True):
        if not 0 <= ref < len(frames) or not 0 <= index < frames[ref].records:
            raise ValueError(
                "a key in the backup's key list refers to a record that does not exist"
            )
        records.check(record)
        yield ListedKey(key, record, frames[ref], index)


def _frame_in(fields: Any) -> Frame:
    if type(fields) is not list or [type(field) for field in fields] != [str, int, int, int]:
        raise ValueError("the backup's key list has a malformed reference to a data frame")
    if min(fields[1:]) < 0:
        raise ValueError("the backup's key list has a negative offset, length or record count")
    return Frame(*fields)
