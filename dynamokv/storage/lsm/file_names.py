"""File names in a store's directory.

One counter numbers all files of a store, and no number is reused. So a left-over file can never
pass for a newer one.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from enum import Enum
from typing import Final

CURRENT: Final = "CURRENT"
"""Holds the name of the manifest in use."""

RESERVE: Final = "RESERVE"
"""Preallocated space, freed for the manifest when the disk is full."""

SYNCED: Final = "SYNCED"
"""Holds the position up to which the write-ahead logs have been synced to the disk."""

TEMPORARY: Final = ".tmp"
"""Suffix of unfinished files, and of replaced tables that still have a reader. They are deleted
when the store is next opened."""

DAMAGED: Final = ".damaged"
"""Suffix of damaged files that were set aside for inspection. The store never reads them again."""

UNNUMBERED: Final = (CURRENT, RESERVE, SYNCED)

_NUMBERED = re.compile(r"(wal|table|manifest)-(\d{8,18})")
_BUILD = re.compile(r"build-.+-\d{4,}")


class FileType(Enum):
    """The type of a numbered file."""

    WAL = "wal"
    TABLE = "table"
    MANIFEST = "manifest"


def file_name(kind: FileType, number: int) -> str:
    """For example ``table-00000012``."""
    return f"{kind.value}-{number:08d}"


def build_name(tag: str, index: int) -> str:
    """The temporary name of a new SSTable of a task, such as a compaction. ``tag`` is unique for
    each attempt of the task, and ``index`` counts its tables."""
    return f"{build_prefix(tag)}{index:04d}{TEMPORARY}"


def build_prefix(tag: str) -> str:
    """The common prefix of all temporary tables of a task."""
    return f"build-{tag}-"


def parse_name(name: str) -> tuple[FileType, int] | None:
    """Kind and number, or ``None`` for any other file."""
    match = _NUMBERED.fullmatch(name)
    return (FileType(match[1]), int(match[2])) if match else None


def numbers_of(kind: FileType, names: Iterable[str]) -> list[int]:
    """The numbers of the files of this kind among these names, in ascending order."""
    numbered = filter(None, map(parse_name, names))
    return sorted(number for found_kind, number in numbered if found_kind is kind)


def is_ours(name: str) -> bool:
    """Whether the name is that of a numbered file of the store, or of one of its temporary files.
    Opening the store may delete such a file."""
    final_name = name.removesuffix(TEMPORARY)
    if final_name == name:
        return parse_name(name) is not None
    return final_name in UNNUMBERED or bool(_BUILD.fullmatch(final_name) or parse_name(final_name))
