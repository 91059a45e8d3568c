"""Joins the entries of a key's siblings into one record, for an import.

*Siblings* are the versions that concurrent writes have left of one key. An export file has an
*entry*, a dict with a key and a value, for each of them. The ring stores them together in one
*record*. ``row_of`` converts a single entry to the key's storage name and a record with one
version, and ``rows_of`` joins those records. A key without siblings passes through as it is.

Rules:
    - Each sibling is an entry of its own, so the bound on an entry's size holds however many
      siblings a key has.
    - ``"sibling": [2, 3]`` marks the second oldest of three. A key is written only once all its
      siblings were read, so a file that was cut, filtered or shuffled cannot lose one unnoticed.
"""

from __future__ import annotations

import reprlib
from collections.abc import Iterator
from typing import Any, Final

from dynamokv import limits
from dynamokv.api.plumbing.calls import Scope
from dynamokv.bulk.ring_rows import NO_ACTOR
from dynamokv.causality.vector_clock import Dot, KeyState, Version
from dynamokv.import_export.entries import ImportedRow, row_of, states_kind
from dynamokv.import_export.readers.file_input import FAULTS, Entries, InvalidEntry, reason_of
from dynamokv.records import record as records
from dynamokv.records.keys import is_atomic_name

COUNT_MAX: Final = 0xFFFF
"""The most siblings of one key. A stored record cannot count more."""

BYTES_MAX: Final = limits.FRAME_BYTES_MAX
"""The most bytes of all siblings of a key, which wait in memory together. An export never exceeds
this size, because a member sends a key's siblings in one frame."""


def rows_of(scope: Scope, entries: Entries, defaults: dict[str, Any]) -> Iterator[ImportedRow]:
    """The row of each key. Raises ``InvalidEntry``."""
    group: _SiblingGroup | None = None
    for where, entry in entries:
        try:
            name, record = row_of(scope, entry, defaults)
            if group or "sibling" in entry:
                number, count = _position(entry)
                group = group or _SiblingGroup(where, name, count)
                group.add(name, record, number, count)
                if number < count:
                    continue
                record = group.record()
                group = None
        except FAULTS as error:
            # The error begins with the first entry that is not imported.
            start = f"{group.where} to " if group and group.where != where else ""
            raise InvalidEntry(f"{start}{where}: {reason_of(error)}") from error
        # Whether the entry or an option says which kind of key this is, such as atomic or a set.
        is_kind_stated = is_atomic_name(name) or states_kind(entry)
        yield ImportedRow(name, record, is_kind_stated)
    if group:
        raise InvalidEntry(f"{group.where}: {group.missing()}")


def _position(entry: dict[str, Any]) -> tuple[int, int]:
    """The number of a sibling, and how many its key has."""
    match found := entry.get("sibling", [1, 1]):
        case [int(number), int(count)] if 1 <= number <= count <= COUNT_MAX:
            return number, count
    raise ValueError(
        "the field 'sibling' must be a number and a count, such as [1, 2], not "
        f"{reprlib.repr(found)}"
    )


class _SiblingGroup:
    """The siblings of one key that were read so far. The first is at ``where`` in the file."""

    def __init__(self, where: str, name: bytes, count: int) -> None:
        if is_atomic_name(name):
            raise ValueError(
                "the key has siblings, and an atomic key holds only one value: import it as an "
                "ordinary key, or keep one of its entries, without the field 'sibling'"
            )
        self.where = where
        self._name = name
        self._count = count
        self._bytes = 0
        self._versions: list[Version] = []

    def add(self, name: bytes, record: bytes, number: int, count: int) -> None:
        """Take the next sibling. Raises ``ValueError`` for any other entry."""
        if (name, number, count) != (self._name, len(self._versions) + 1, self._count):
            raise ValueError(self.missing())
        (version,) = records.decode(record).versions
        self._bytes += len(version.value)
        if self._bytes > BYTES_MAX:
            raise ValueError(f"the siblings of the key have over {BYTES_MAX // limits.MiB} MiB")
        # A *dot* identifies the write that has made a version. This one is made up, and only keeps
        # the siblings apart and in order. Each sibling is later written by a put, which gives it a
        # real dot.
        self._versions.append(version._replace(dot=Dot(NO_ACTOR, number)))

    def record(self) -> bytes:
        return records.encode(KeyState(tuple(self._versions), {NO_ACTOR: self._count}))

    def missing(self) -> str:
        return (
            f"sibling {len(self._versions) + 1} of {self._count} is missing: the siblings of a key "
            "must follow each other in the order of their numbers"
        )
