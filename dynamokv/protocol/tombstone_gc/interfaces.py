"""What tombstone garbage collection needs of trees, hints and reads, as protocols."""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol


class Trees(Protocol):
    def root(self, partition: int) -> bytes | None:
        """Root hash of a partition; ``None`` while its tree is not known."""
        ...

    def passing(self, partition: int) -> int:
        """Number of rows that are tombstones or expire; 0 while the tree is not known."""
        ...


class PendingHints(Protocol):
    """The hints that this node holds for others."""

    def holds(self, partition: int) -> bool:
        """Whether this partition has undelivered hints here, or may have some."""
        ...


class PendingReads(Protocol):
    def partitions_read(self, partitions: Collection[int], before: int) -> set[int]:
        """The partitions, among these, that unanswered reads with ids below ``before`` need. No
        such read repairs a key in the other partitions afterwards."""
        ...
