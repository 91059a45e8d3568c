"""Tracks the repair of partitions that have unreadable rows.

The storage engine *quarantines* a key range whose file is corrupt: reads of it fail. Anti-entropy
then fetches the copies of all other owners. This module records the lost ranges, and which owners
have sent their copies since. When all other owners have sent theirs, the lost ranges are released
from quarantine, and may be read again. Only the recorded ranges are released, because the store may
lose more in the meantime. A key that is written in a quarantined range is readable again, so the
store then reports that range in pieces.

A range that all other owners may have lost too is not released: its keys would read as missing.
An owner whose log was damaged, for example, may have lost any key. Such a range stays in quarantine
until an operator gives it up.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from dynamokv.merkle.tree import BRANCH_BYTES, SUM_BYTES, Tree
from dynamokv.ports import Range, Reader
from dynamokv.records import keys as row_keys
from dynamokv.types import NodeId

UNREADABLE: Final = b"\xff" * SUM_BYTES
"""The Merkle root that an owner sends if it cannot read its whole partition. It equals no real
root, so the comparison finds a difference. If the peer's copy is damaged too, the peer answers that
everything differs."""

ALL_DIFFER: Final = b"\xff" * BRANCH_BYTES
"""Hashes of a tree's branches that equal no real ones."""


class UnreadableTree(Tree):
    """Stands in for the Merkle tree of a damaged partition. It is empty, so that both sides of a
    comparison list all rows that they can read."""

    def root(self) -> bytes:
        return UNREADABLE


class PartitionDamage:
    """The repair of one partition. If more is lost meanwhile, a new object replaces this one.

    Attributes:
        lost: quarantined ranges of the partition, as of the last check.
        given: the other owners that have sent their copies since this damage began, each with the
            ranges that it has left out, because it may have lost them too.
        told: other owners that know of this damage, and so may be given the readable rows.
    """

    __slots__ = ("given", "lost", "told")

    def __init__(self, lost: list[Range]) -> None:
        self.lost = lost
        self.given: dict[NodeId, list[Range]] = {}
        self.told: set[bytes] = set()

    def covers(self, lost: list[Range]) -> bool:
        """Whether all these ranges lie inside the known damage. The pieces of a range that a write
        has split are no new damage."""
        return all(
            any(start <= first and last <= end for start, end in self.lost)
            for first, last in set(lost).difference(self.lost)
        )


class DamagedPartitions(dict[int, PartitionDamage]):
    """The current damage of each partition of this member. The anti-entropy scheduler calls
    ``refresh`` before an *exchange*, its comparison and repair with one owner, and
    ``on_copy_fetched`` after it. ``MerkleTrees.cannot_read`` calls ``begin`` at the first failed
    read.

    Args:
        fresh: anti-entropy's list of partitions to compare. New damage adds its partition to it.
    """

    def __init__(self, reader: Reader, fresh: list[int]) -> None:
        super().__init__()
        self._reader = reader
        self._fresh = fresh

    def begin(self, partition: int) -> PartitionDamage:
        """Record new damage of a partition. No owner has sent its copy yet."""
        damage = self[partition] = PartitionDamage(self._lost(partition))
        self._fresh.append(partition)
        return damage

    def refresh(self, partition: int) -> PartitionDamage | None:
        """Update the damage of a partition from the store, and return it. It is a new object if the
        store has quarantined more since."""
        damage = self.get(partition)
        if damage is None:
            return None
        # Ask the store even if no read has failed: it also quarantines ranges that nobody read.
        lost = self._lost(partition)
        if not damage.covers(lost):
            # All owners are asked again: what they have sent cannot include what was lost later.
            return self.begin(partition)
        # A failed read inside a known range is no new damage. Otherwise the repair of a partition
        # that is read often would never end.
        damage.lost = lost
        return damage

    def on_copy_fetched(
        self,
        peer: NodeId,
        partition: int,
        damage: PartitionDamage | None,
        others: Iterable[NodeId],
        left_out: list[Range],
    ) -> PartitionDamage | None:
        """Note that anti-entropy has fetched a peer's copy of a damaged partition.

        ``damage`` is what ``refresh`` returned when that exchange began, and ``others`` are the
        other owners. Once all have sent their copies, and no lost key was ``left_out`` by all, the
        damage is removed and returned, so that the caller can lift the quarantine. Until then, the
        result is ``None``.
        """
        if damage is None or self.refresh(partition) is not damage:
            # The partition became readable, or more was lost since this exchange began.
            return None
        damage.given[peer] = left_out
        lacking = damage.lost  # becomes the lost ranges that no owner's copy has included so far
        for ranges in damage.given.values():
            lacking = _common(lacking, ranges)
        return None if lacking or {*others} - damage.given.keys() else self.pop(partition)

    def has_loss(self, partition: int) -> bool:
        """Whether a partition is damaged, also if only the store knows that so far."""
        return partition in self or bool(self._reader.quarantined() and self._lost(partition))

    def text(self) -> str:
        """Which partitions cannot be read, for operators; empty if there are none."""
        if not self:
            return ""
        numbers = ", ".join(map(str, sorted(self)))
        return (
            "these partitions are damaged here, and wait for repair from their other owners: "
            f"{numbers}. If all those run and cannot repair them, stop this member, run `python -m "
            "dynamokv abandon DIRECTORY --accept-loss`, restart it, and restore a backup"
        )

    def _lost(self, partition: int) -> list[Range]:
        """The store's quarantined ranges, cut to this partition."""
        return _common(self._reader.quarantined(), [row_keys.partition_range(partition)])


def _common(some: Iterable[Range], others: list[Range]) -> list[Range]:
    """The intersection of two sets of ranges."""
    return [
        (max(first, other_first), min(end, other_end))
        for first, end in some
        for other_first, other_end in others
        if first < other_end and other_first < end
    ]
