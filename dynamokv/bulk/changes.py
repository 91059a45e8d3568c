"""What a restore or an import does to each key, and how many keys it adds, changes and deletes."""

from __future__ import annotations

from collections import Counter
from enum import StrEnum
from itertools import islice
from typing import Final

from dynamokv.api.serializers.key_names import whole_key
from dynamokv.records.keys import atomic_name
from dynamokv.records.part_names import PARTS_BUCKET
from dynamokv.util.classes import NamedTuple

EXAMPLES_MAX: Final = 5
"""How many keys are shown as examples of each kind of change."""

PARTS: Final = atomic_name(PARTS_BUCKET.encode(), b"")
"""A *large entry* is a value that is too large for one key. Its parts, and a label that tells to
which entry they belong, are stored under internal keys. The storage names of those keys begin with
this prefix."""


class Effect(StrEnum):
    """What happens to a key when its state in the backup or file replaces its state in the ring."""

    ADDED = "added"
    CHANGED = "changed"
    DELETED = "deleted"
    UNCHANGED = "unchanged"


type Effects = dict[bytes, Effect]
"""The effect on each key that gets its state from the backup or file, by storage name. A key that
is skipped, and so keeps its state in the ring, is not listed."""


class ChangedKey(NamedTuple):
    """A key that a restore adds, changes or deletes.

    Attributes:
        effect: ``"added"``, ``"changed"`` or ``"deleted"``.
        key, bucket: the key, and the bucket to which it is restored.
        partition_key: for an item of an ordered bucket, the argument of ``ordered``; else None.
    """

    effect: str
    key: str | bytes
    bucket: str | bytes
    partition_key: str | bytes | None


def effect_of(*, is_held: bool, is_saved: bool, is_same: bool) -> Effect:
    """What happens to a key that gets its saved state.

    Args:
        is_held: the ring has a value.
        is_saved: the backup or the file has a value.
        is_same: the two values are equal.
    """
    if not is_saved:
        return Effect.DELETED if is_held else Effect.UNCHANGED
    if not is_held:
        return Effect.ADDED
    return Effect.UNCHANGED if is_same else Effect.CHANGED


class Tally:
    """Counts the keys with each effect, and keeps the first few as examples. A large entry counts
    as one key, however many parts it has."""

    def __init__(self) -> None:
        self.counts = Counter[Effect]()
        self.examples: list[ChangedKey] = []

    def note(self, effects: Effects) -> None:
        """Count these keys."""
        # The names of ordinary keys sort before ``PARTS``, so a batch of those needs no filter.
        if max(effects, default=b"") > PARTS:
            effects = {name: it for name, it in effects.items() if not name.startswith(PARTS)}
        for effect, count in Counter(effects.values()).items():
            if effect is not Effect.UNCHANGED:
                names = (name for name, it in effects.items() if it is effect)
                first = islice(names, max(0, EXAMPLES_MAX - self.counts[effect]))
                self.examples += [ChangedKey(effect.value, *whole_key(it)) for it in first]
            self.counts[effect] += count
