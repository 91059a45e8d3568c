"""Finds which keys of a damaged SSTable are really lost. Those are put in *quarantine*: reads of
them fail, until the member has copied them from other owners.

A key that a newer table holds is not lost, whatever the damaged part held. For the other keys, any
values in older tables may be out of date. Those values must not reappear, so they are deleted when
the quarantine ends.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final

from dynamokv.storage.lsm.sstable.table import LargeValues, Table, TableDamaged
from dynamokv.storage.lsm.tree import LOST_MAX, LevelTree, LostRange, around, newer_than

KNOWN_MAX: Final = LOST_MAX // 2
"""Bound on the quarantined ranges that this module makes: half of the ``LOST_MAX`` that a store may
have. The other half is left free because a later write into a quarantined range splits that range
in two."""


def without_known(
    lost: Iterable[LostRange], tree: LevelTree, number: int, tables: Mapping[int, Table]
) -> list[LostRange]:
    """Subtract the keys that newer tables hold from the lost ranges of table ``number``. If the
    newer tables are unreadable or hold too many keys, the range stays whole, and is marked as
    ``mixed``: it has both lost and readable keys."""
    newer = [tables[meta.number] for meta in newer_than(tree, number) if meta.number in tables]
    quarantined: list[LostRange] = []
    for whole in lost:
        try:
            known = _keys(newer, whole)
        except TableDamaged, OSError:
            known = None
        if known is None:
            quarantined.append(replace(whole, mixed=True))
        else:
            # The ranges between the known keys, as many as the bound has room for.
            quarantined += around(whole, known, room=KNOWN_MAX - len(tree.lost) - len(quarantined))
    return quarantined


def _keys(tables: Iterable[Table], lost: LostRange) -> list[bytes] | None:
    """The keys that the tables hold in this range, in order; ``None`` if there are too many."""
    keys: set[bytes] = set()
    for table in tables:
        # Only the keys are needed, so ``HEADS`` reads just the beginning of a large value.
        for rows in table.rows(lost.start, lost.end, LargeValues.HEADS):
            keys.update(key for key, _ in rows)
            if len(keys) > LOST_MAX:
                return None
    return sorted(keys)
