"""The Merkle tree of one partition, and the other summaries that each of its writes updates.

To hash a partition anew for each comparison would read the whole store. So the tree's hashes are
sums: a write subtracts the old record's digest and adds the new one's, in any order. Only the
*head* of a record is needed for that: its versions and their vector clock, without the values.
``MerkleTrees`` (``trees.py``) passes each write of the store to its partition's tree.

Since the tree sees every write, it also keeps four things that would otherwise need a scan:

- The number of rows, in all and for each bucket, for counts and listings.
- The *passing* rows, whose versions are all tombstones or expire. The expiry index
  (``expiry_index.py``) says when such rows can be deleted.
- The keys that are ``written`` during a *stream*, which copies the partition to a new owner in
  *blocks* of rows. These keys are sent after the blocks.
- The *notes*: the keys that change during a round of tombstone collection, each with its earlier
  head. With the notes, the round can compare the owners' copies while writes go on.
"""

from __future__ import annotations

from itertools import chain
from typing import Final

from dynamokv.merkle.tree import Tree, decode
from dynamokv.protocol.replica.expiry_index import (
    UNKNOWN_ROWS,
    ExpiryIndex,
)
from dynamokv.records import record as records
from dynamokv.records.bucket_counts import BucketCounts
from dynamokv.records.horizon_rules import collectable_at
from dynamokv.records.record import LIVE, kind_and_digest
from dynamokv.wire.messages.blocks import BlockSummary

QUEUED_MAX: Final = 8
"""The most changes that a tree queues before it hashes them. It is small, because counting the rows
of a member goes through the queues of all its trees in one step."""

WRITTEN_MAX: Final = 4096
"""The most written keys that are remembered while a partition is streamed to a new owner. If more
keys are written, anti-entropy has to find them."""

NOTED_MAX: Final = 8192
"""The most changed keys of a partition that are noted for a round of tombstone collection. If more
keys change, the notes are dropped, and the round skips the partition."""


class PartitionTree:
    """The Merkle tree of one partition, its numbers of rows, and its expiry index.

    Changes are queued, and hashed when the tree is read or the queue is full. So a key that is
    written repeatedly is hashed once, and the other keys cost less in a batch. Counting the rows
    does not hash the queue, because a node counts the rows of all its trees in one step.

    Attributes:
        seed: hash seed of the tree.
        hashed_rows: the number of rows without the queued changes, which is cheaper than ``rows``.
        after: the queue: for each changed key, the head of its record; ``None`` if it was deleted.
        written: the keys that have left the queue since a stream began; ``None`` without a stream,
            or if they were too many.
    """

    __slots__ = (
        "_before",
        "_buckets",
        "_index",
        "_more_passing",
        "_noted",
        "_passing",
        "_tree",
        "after",
        "hashed_rows",
        "seed",
        "written",
    )

    def __init__(
        self,
        tree: Tree,
        rows: int = 0,
        passing: int = 0,
        index: ExpiryIndex | None = None,
        buckets: BucketCounts | None = None,
    ) -> None:
        self.seed = tree.seed
        self.after: dict[bytes, bytes | None] = {}
        self.written: set[bytes] | None = None
        # For each queued key, the head of the record that the hashes still include.
        self._before: dict[bytes, bytes | None] = {}
        self._noted: dict[bytes, bytes | None] | None = None  # see ``notes``
        self._tree = tree
        self.hashed_rows = rows
        self._passing = passing
        # By how much the queued changes alter ``_passing``; ``None`` until that is computed.
        self._more_passing: int | None = 0
        self._index = index or ExpiryIndex()
        self._buckets = buckets or BucketCounts()

    def change(self, key: bytes, old: bytes | None, new: bytes | None) -> None:
        """Queue the change of a record from the head ``old`` to the head ``new``."""
        after = self.after
        self._more_passing = None
        if key not in after:
            self._before[key] = old
        after[key] = new
        if len(after) >= QUEUED_MAX:
            self._apply_pending()

    def take(self, key: bytes, record: bytes) -> None:
        """Add a row of the store's snapshot from which this tree is being built. Changes of the
        same row may be applied before or after it."""
        self.replace(key, None, record)

    def take_block(self, summary: BlockSummary) -> None:
        """Add the rows of a stream's block, none of which the store had. The summary has their
        Merkle tree and their counts."""
        self._apply_pending()
        self.end_notes()  # The notes would lack the keys of this block.
        self._tree.add(decode(summary.tree, self.seed))
        self.hashed_rows += summary.rows
        self._passing += summary.passing
        self._buckets.add(BucketCounts.decode(summary.buckets))
        if summary.passing:
            # The summary does not name these rows, so tombstone collection has to scan the whole
            # partition.
            self._index.cover(UNKNOWN_ROWS)

    def _apply_pending(self) -> Tree:
        """Hash the queued changes, and record their keys for a stream and for the notes."""
        before = self._before
        after = self.after
        if not after:
            return self._tree
        self._before = {}
        self.after = {}
        self._more_passing = 0
        if self.written is not None:
            self.written.update(after)
            if len(self.written) > WRITTEN_MAX:
                self.written = None
        if self._noted is not None:
            for key, old in before.items():
                self._noted.setdefault(key, old)
            if len(self._noted) > NOTED_MAX:
                self.end_notes()
        for key, new in after.items():
            self.replace(key, before[key], new)
        return self._tree

    def replace(self, key: bytes, old: bytes | None, new: bytes | None) -> None:
        """Hash a change at once, without the queue."""
        old_kind, old_digest = kind_and_digest(old)
        new_kind, new_digest = kind_and_digest(new)
        self._tree.replace(key, old_digest, new_digest)
        if old_kind is new_kind is LIVE:
            return  # The usual write changes no count.
        self.hashed_rows += (new is not None) - (old is not None)
        self._buckets.replace(key, old_kind, new_kind)
        if old and old_kind is not LIVE and records.is_passing(old):
            self._passing -= 1
            self._index.remove(key)
        if new and new_kind is not LIVE and (at := collectable_at(new)) is not None:
            self._passing += 1
            self._index.add(key, at)

    def written_so_far(self) -> set[bytes]:
        """The keys that were written since a stream began; none if they are not being noted."""
        return set() if self.written is None else self.written.union(self.after)

    # --- notes of changes, for ``tombstone_gc/notes.py`` ------------------------------------------

    def begin_notes(self) -> bytes:
        """Note each key that changes from now on. Returns the present root."""
        root = self.root()
        self._noted = {}
        return root

    def notes(self) -> dict[bytes, bytes | None] | None:
        """For each key that has changed, the head of its record when the notes began. ``None`` if
        there are no notes, or they would be incomplete."""
        self._apply_pending()
        return self._noted

    def end_notes(self) -> None:
        self._noted = None

    # --- reading ----------------------------------------------------------------------------------

    @property
    def rows(self) -> int:
        before = self._before
        rows = self.hashed_rows
        for key, new in self.after.items():
            rows += (new is not None) - (before[key] is not None)
        return rows

    @property
    def passing(self) -> int:
        """Number of rows that are tombstones, or hold only values that expire."""
        if self._more_passing is None:
            before = self._before
            self._more_passing = 0
            # A loop, because ``sum`` with a generator takes longer for so short a queue.
            for key, new in self.after.items():
                self._more_passing += _is_passing(new) - _is_passing(before[key])
        return self._passing + self._more_passing

    def expiry_index(self) -> ExpiryIndex:
        # Apply the queue only if it affects the index: tombstone collection asks all trees for
        # their indexes in one step.
        changes = chain(self._before.values(), self.after.values())
        if any(map(records.is_passing, filter(None, changes))):
            self._apply_pending()
        return self._index

    def buckets(self) -> BucketCounts:
        if self.after:
            self._apply_pending()
        return self._buckets

    @property
    def lacks_buckets(self) -> bool:
        """Whether no bucket is counted, as in a tree that was saved without these counts."""
        return self._buckets.is_blank

    def root(self) -> bytes:
        return (self._apply_pending() if self.after else self._tree).root()

    def branches(self) -> bytes:
        return self._apply_pending().branches()

    def leaves(self, branch: int) -> bytes:
        return self._apply_pending().leaves(branch)

    def encode(self) -> bytes:
        return self._apply_pending().encode()

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, PartitionTree):
            return NotImplemented
        self._apply_pending()
        other._apply_pending()
        counts = (self.hashed_rows, self._passing) == (other.hashed_rows, other._passing)
        return counts and self._tree == other._tree


def _is_passing(record: bytes | None) -> bool:
    return record is not None and records.is_passing(record)
