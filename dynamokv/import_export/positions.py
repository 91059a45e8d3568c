"""The field ``export_position``, by which an import notices that an export was cut off.

An export that is cut between two entries is still valid JSON Lines or CBOR. A header and a trailer
would reveal the cut, but would break each program that reads ``line["value"]``. If only the first
and the last entry were marked, an import would refuse any output of ``grep`` that happens to keep
the first line but not the last. Numbers on all entries would make ``diff`` useless.

So an export numbers its first ten entries, and marks its last one::

    {"key": "ada", "value": 1, "export_position": 1}
    {"key": "bob", "value": 2, "export_position": 2}
    {"key": "eve", "value": 3, "export_position": "last"}

An import refuses a file whose entries begin with these numbers, without a gap, but which lacks the
entry marked ``last``. A gap shows that someone has filtered the file, and a file without numbers is
no export.
"""

from __future__ import annotations

from itertools import chain, islice
from typing import Any, Final

from dynamokv.import_export.advice import ACCEPT_MISSING
from dynamokv.import_export.readers.file_input import Entries, IncompleteSource

FIELD: Final = "export_position"
LAST: Final = "last"

NUMBERED: Final = 10
"""How many entries are numbered. A filter that keeps half of all lines keeps the first ten only
once in 1,000 times, so its result is rarely mistaken for an export that was cut off."""


def marked(entry: dict[str, Any], number: int, *, is_last: bool) -> dict[str, Any]:
    """The entry as an export writes it. The first entry has the ``number`` 1."""
    position = LAST if is_last else _position_of(number)
    return entry | {FIELD: position} if position else entry


def recognised(entries: Entries) -> tuple[bool, Entries]:
    """Return whether the file is an export, and an iterator over all its entries. The file is an
    export if its first entry has a position."""
    first = [*islice(entries, 1)]
    is_export = any(type(entry) is dict and FIELD in entry for _, entry in first)
    # ``iter`` lets the first entry be freed once it has been used.
    return is_export, chain(iter(first), entries)


def unmarked(entries: Entries, *, accept_missing: bool) -> Entries:
    """The entries without their positions. They may come from several exports, as after ``cat``.

    Raises:
        IncompleteSource: after the last entry, if an export was cut off.
    """
    count = 0  # the entries of an export whose end is still to come
    previous = ""  # where the entry before this one is
    cut_after = ""  # where an export has broken off
    for where, entry in entries:
        position = entry.pop(FIELD, None) if type(entry) is dict else None
        if position == 1:  # An export begins.
            if count:
                cut_after = previous
            count = 1
        elif count and position == _position_of(count + 1):
            count += 1
        else:  # This is the last entry, or follows a gap, or belongs to no export.
            count = 0
        previous = where
        yield where, entry
    if count:
        cut_after = previous
    if cut_after and not accept_missing:
        raise IncompleteSource(
            f"the export is cut off after {cut_after}, because its last entry is missing: export "
            "or copy it again. If you have selected these entries on purpose, as with head or "
            f"grep, pass {ACCEPT_MISSING}"
        )


def _position_of(number: int) -> int | None:
    return number if number <= NUMBERED else None
