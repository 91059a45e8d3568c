"""The progress reports and results of backups, restores, exports and imports."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from dynamokv.util.classes import NamedTuple

SHARE: Final = 0.5
"""While the ring is busy, a backup by default sends requests for only this fraction of the time,
and pauses for the rest."""

KEYS_A_REPORT = 1024
"""An import or a restore reports its progress each time after this many keys."""


class Progress(NamedTuple):
    """A progress report of a backup, restore, verification, export or import.

    Attributes:
        done: the completed fraction, from 0 to 1. Always 0 for an import whose size is unknown.
        keys: the number of keys processed so far.
        copied: the bytes written to the backup so far. 0 except in ``create``.
    """

    done: float
    keys: int
    copied: int


Report = Callable[[Progress], object]


class Restored(NamedTuple):
    """The result of ``restore`` or ``import_from``: how many keys were written or skipped.

    Attributes:
        name: the name of the backup; empty for an import.
        written: the number of keys written.
        kept: the number of keys skipped because they already existed in the ring.
        expired: the number of keys skipped because their time to live had run out.
    """

    name: str
    written: int
    kept: int
    expired: int
