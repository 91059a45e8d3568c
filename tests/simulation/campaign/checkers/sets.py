"""Which items a set has: those of the adds that no discard had seen.

This checker does not read the stored form of a set. It knows which writes each change had read, and
which writes a ``get`` has read. That acknowledged writes are among those is up to the checkers of
all keys. Together: an acknowledged add stays unless a discard saw it, and a removed item does not
return unless it was added again.

Excused is an item that returns after the emptied set was collected, by a write that had read the
item before its removal. That takes a ``tombstone_grace`` below the timeout of a change.
"""

from __future__ import annotations

from collections.abc import Collection, Set
from typing import NamedTuple


class Change(NamedTuple):
    """One change that was written. Sets of writes are bits, as in ``KeyHistory``.

    Attributes:
        writes: more than one if its request was repeated.
        saw: the writes that its read had shown.
        removed: None for all items.
    """

    writes: int
    saw: int
    added: Collection[str] = ()
    removed: Collection[str] | None = ()


def why_wrong(items: Set[str], changes: list[Change], known: int, collected: int) -> str:
    """What is wrong with the items of a read; empty if nothing is.

    Args:
        known: the writes that it has read, and those that were collected before it began.
        collected: the writes that were collected before it ended.
    """
    changes = [change for change in changes if change.writes & known]
    due, allowed = set[str](), set[str]()
    for add in changes:
        later = [change for change in changes if change.saw & add.writes]
        for item in add.added:
            removals = [it for it in later if it.removed is None or item in it.removed]
            replaced = any(item in it.added for it in later)
            if not (removals or replaced or add.writes & collected):
                due.add(item)
            if all(_is_forgotten(it, [add, *later], collected) for it in removals):
                allowed.add(item)
    if lost := due - items:
        return f"lacks {sorted(lost)}, whose adds no discard had seen"
    if back := items - allowed:
        return f"has {sorted(back)}, which nobody has added since their removal"
    return ""


def _is_forgotten(removal: Change, carriers: list[Change], collected: int) -> bool:
    """Whether a removal was collected before a write that had not seen it arrived."""
    is_late = (it.writes & ~collected and not it.saw & removal.writes for it in carriers)
    return bool(removal.writes & collected) and any(is_late)
