"""The partition table in a backup's manifest, which lets the next backup skip unchanged data.

A backup has *data files* with records, and *lists*: files that name each key and the place of its
record. Both consist of *frames*, which are compressed blocks. A *fingerprint* is a hash of a
partition's state. The next backup reuses a partition without reading it from the ring if the
partition's owners confirm the same fingerprint, and none of its keys has expired since.

::

    partition  [fingerprint, number of keys, expires ms, extents, needs]
    extent     [list, offset, length], whole frames; ``list`` is a position in the manifest's lists
    need       [data, bytes]; ``data`` is a position in the manifest's data files
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.pages import UNKNOWN


class Extent(NamedTuple):
    """Consecutive frames of a list: its name, and their offset and length in bytes."""

    file: str
    offset: int
    length: int


@dataclass(slots=True)
class Partition:
    """What a backup has of one partition.

    Attributes:
        fingerprint: the hash of the partition's state as it was copied; ``UNKNOWN`` if the
            partition changed while it was read.
        keys: the number of its keys.
        expires_ms: when the first key expires; 0 if none does.
        extents: where the keys are listed, in order.
        needed: for each data file, how many of its bytes the keys refer to.
    """

    fingerprint: bytes = UNKNOWN
    keys: int = 0
    expires_ms: int = 0
    extents: list[Extent] = field(default_factory=list)
    needed: dict[str, float] = field(default_factory=dict)

    def extend(self, extent: Extent) -> None:
        """Append an extent. If it directly follows the last one, the two are joined."""
        if self.extents:
            file, offset, length = self.extents[-1]
            if extent.file == file and extent.offset == offset + length:
                self.extents[-1] = Extent(file, offset, length + extent.length)
                return
        self.extents.append(extent)


def table_of(partitions: Iterable[Partition], lists: list[str], data: list[str]) -> list[Any]:
    """The table for a manifest with these files."""
    at = {name: position for names in (lists, data) for position, name in enumerate(names)}
    return [
        [
            it.fingerprint,
            it.keys,
            it.expires_ms,
            [[at[file], offset, length] for file, offset, length in it.extents],
            [[at[file], round(size)] for file, size in it.needed.items()],
        ]
        for it in partitions
    ]


def partitions_in(table: Sequence[Any], lists: list[str], data: list[str]) -> list[Partition]:
    """The partitions in the table of a manifest with these files.

    Raises:
        ValueError: ``table_of`` did not make this.
    """
    found = []
    for row in table:
        if type(row) is not list or list(map(type, row)) != [bytes, int, int, list, list]:
            raise ValueError("a partition in the backup manifest does not have the expected fields")
        fingerprint, keys, expires_ms, stored_extents, stored_needs = row
        extents = [Extent(*_reference(it, lists, count=3)) for it in stored_extents]
        needed = dict(_reference(it, data, count=2) for it in stored_needs)
        found.append(Partition(fingerprint, keys, expires_ms, extents, needed))
    return found


def _reference(fields: Any, names: list[str], count: int) -> list[Any]:
    """Check a stored extent or need: a list of ``count`` numbers, of which the first is a position
    in ``names``. Returns the list with the file's name in place of that position."""
    are_numbers = type(fields) is list and list(map(type, fields)) == [int] * count
    if not are_numbers or min(fields) < 0 or fields[0] >= len(names):
        raise ValueError("a partition in the backup manifest has a malformed reference to a file")
    return [names[fields[0]], *fields[1:]]
