"""What a restore or an import does to each key, and how many keys it adds, changes and deletes."""

from __future__ import annotations

from collections import Counter
from enum import StrEnum
from itertools import islice
from typing import Final, TypeAlias

from dynamokv.api.serializers.key_names import whole_key
from dynamokv.records.keys import atomic_name
from dynamokv.records.part_names import PARTS_BUCKET
from dynamokv.util.classes import NamedTuple

EXAMPLES_MAX: Final = 5
"""Keys that are shown for each kind of change."""

PARTS: Final = atomic_name(PARTS_BUCKET.encode(), b"")
"""What the storage names of the parts and labels of large entries begin with."""


class Effect(StrEnum):
    """How a key's saved state differs from the ring's, which it replaces."""

    ADDED = "added"
    CHANGED = "changed"
    DELETED = "deleted"
    UNCHANGED = "unchanged"


Effects: TypeAlias = dict[bytes, Effect]
"""By storage name, the keys that get their saved state. Those that keep the ring's are absent."""


class ChangedKey(NamedTuple):
    """A key that a restore adds, changes or deletes.

    Attributes:
        effect: ``"added"``, ``"changed"`` or ``"deleted"``.
        key, bucket: the key, and the bucket to which it is restored.
        partition_key: what to pass to ``ordered`` for it; None for a plain key.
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
    """The number of keys with each effect, and the first few. A large entry is one key."""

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
