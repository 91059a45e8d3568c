"""Merkle trees for anti-entropy: one for each partition that this node owns, updated with every
write to the store.

A tree covers the durable (*visible*) rows, and changes when the store applies a batch. So it always
equals a tree that is built from the store at that moment. ``PartitionTree`` (``partition_tree.py``)
is one such tree. It needs only the *head* of each record: the part without the values. It also
counts rows, and has an *expiry index* of the tombstones and expiring values.

A missing tree is built from a snapshot of the store, in slices. ``saved_trees.py`` stores the
trees, so that the next start need not build them. A *stream*, which copies a partition to a new
owner in *blocks* of rows, brings the tree of each block with it.

The store calls ``about_to_change`` before each batch, and ``changed`` after it. ``TreeBuilder``
calls ``begin``, ``grow`` and ``finish``, for missing trees and to verify known ones.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial

from xxhash import xxh3_64_intdigest

from dynamokv.errors import StorageError
from dynamokv.merkle.tree import Tree
from dynamokv.ports import Changes, Reader, Row
from dynamokv.protocol.replica.custody import Custody
from dynamokv.protocol.replica.damage import DamagedPartitions
from dynamokv.protocol.replica.expiry_index import (
    MEMBER_BYTES,
    PARTITION_BYTES,
    ExpiryIndex,
)
from dynamokv.protocol.replica.partition_tree import PartitionTree
from dynamokv.records import keys as row_keys
from dynamokv.records.bucket_counts import groups_with
from dynamokv.records.keys import is_data_row, partition_of
from dynamokv.records.record import cut_to_heads
from dynamokv.ring.record import RingRecord
from dynamokv.wire.messages.blocks import BlockSummary


class TreeBuild:
    """A tree that is being built.

    Attributes:
        rows: the rest of its snapshot; None until the snapshot is taken.
        error: why the snapshot could not be taken.
    """

    __slots__ = ("error", "partition", "rows", "tree")

    def __init__(self, partition: int, tree: PartitionTree) -> None:
        self.partition = partition
        self.tree = tree
        self.rows: Iterator[tuple[bytes, bytes]] | None = None
        self.error = ""

    def remaining(self) -> Iterator[tuple[bytes, bytes]]:
        """The rest of the snapshot. Raises ``StorageError`` if it could not be taken."""
        if self.rows is None:
            raise StorageError(self.error)
        return self.rows

    def is_reading(self, partition: int) -> bool:
        """Whether this build has taken its snapshot of this partition, so that it has to be told of
        later writes."""
        return partition == self.partition and self.rows is not None


class MerkleTrees:
    """The Merkle trees of one node.

    Attributes:
        seed: hash seed of all trees.
        by_partition: the known trees.
        unknown: owned partitions without a tree, in the order in which they are built.
        build: the build in progress, of a missing tree or to verify a known one.
        unreadable: the partitions that cannot be read, each with its damage. They have no tree.
        fresh: partitions to schedule for comparison, because their tree has become known or because
            they are damaged.
        checked_at: when the last partition of a whole verification round was finished, in the
            clock's monotonic seconds; None before that.
        compared_at: when all trees were last compared with those of the other owners; None before
            that.
        was_written: a record has changed since ``StaleDiskDetection`` last reset this.
        rows_changed: the number of changes of records since the start.
        index_room: bytes of memory for each expiry index.
        on_dropped: called with each partition whose tree was wrong, or stops following its writes,
            so that its saved tree is deleted.
        custody: is told the keys that are written while a partition moves away, because the new
            owners may lack them.
    """

    def __init__(self, reader: Reader) -> None:
        self.seed = 0
        self.by_partition: dict[int, PartitionTree] = {}
        self.unknown: dict[int, None] = {}
        self.build: TreeBuild | None = None
        self.fresh: list[int] = []
        self.unreadable = DamagedPartitions(reader, self.fresh)
        self.checked_at: float | None = None
        self.compared_at: float | None = None
        self.was_written = False
        self.rows_changed = 0
        self.on_dropped: Callable[[int], None] = lambda _: None
        self.custody: Custody | None = None
        self._reader = reader
        self.index_room = PARTITION_BYTES

    # --- reading ----------------------------------------------------------------------------------

    def root(self, partition: int) -> bytes | None:
        """Root hash of a partition, 16 bytes; ``None`` while the tree is not known."""
        tree = self.by_partition.get(partition)
        return tree.root() if tree is not None else None

    def tree(self, partition: int) -> PartitionTree | None:
        """The live tree of a partition, if it is known."""
        return self.by_partition.get(partition)

    def rows(self, partition: int) -> int:
        """Number of rows in a partition; 0 while the tree is not known."""
        tree = self.by_partition.get(partition)
        return tree.rows if tree is not None else 0

    def with_prefix(self, partitions: Iterable[int], prefix: bytes) -> Iterable[int]:
        """These partitions, without those that are known to have no name with this prefix. That is
        known only if the prefix names a bucket."""
        # A tree counts its rows by *group*: a bucket's plain keys, ordered items, or counters.
        if not (groups := groups_with(prefix)):
            return partitions
        tree_of = self.by_partition.get
        return (
            it
            for it in partitions
            if (tree := tree_of(it)) is None or tree.buckets().may_have(groups)
        )

    def expiry_index(self, partition: int) -> ExpiryIndex | None:
        """The index of a partition's tombstones and expiring rows; ``None`` while the tree is not
        known."""
        tree = self.by_partition.get(partition)
        return tree.expiry_index() if tree is not None else None

    # --- which trees there are --------------------------------------------------------------------

    def adopt(self, topology: RingRecord, owned: Iterable[int]) -> None:
        """Keep trees for these partitions from now on."""
        # The seed comes from the ring's secret, so all owners share it, and nobody else has it.
        seed = xxh3_64_intdigest(topology.context_key, topology.seed)
        if seed != self.seed:
            for partition in self.by_partition:
                self.on_dropped(partition)
            self.by_partition = {}
            self.unknown = {}
            self.build = None
        self.seed = seed
        wanted = set(owned)
        for partition in [*self.by_partition, *self.unknown]:
            if partition not in wanted:
                self.forget(partition)
                self.unreadable.pop(partition, None)
                del self.unknown[partition]  # ``forget`` has queued it for a build
        for partition in sorted(wanted):
            if partition not in self.by_partition:
                self.unknown.setdefault(partition)
        # The expiry indexes share a memory budget. ``room`` is the number of bytes for each.
        room = min(PARTITION_BYTES, MEMBER_BYTES // max(1, len(wanted)))
        if room != self.index_room:
            self.index_room = room
            for tree in self.by_partition.values():
                tree.expiry_index().room = room

    def _empty_tree(self) -> PartitionTree:
        return PartitionTree(Tree(self.seed), index=ExpiryIndex(self.index_room))

    def begin_empty(self, partition: int) -> None:
        """Keep a tree for a partition of which the store has no row."""
        self.on_dropped(partition)
        self.restore(partition, self._empty_tree())

    def restore(self, partition: int, tree: PartitionTree) -> None:
        """Use a tree that is known to equal the store."""
        self.unknown.pop(partition, None)
        self.by_partition[partition] = tree
        self.fresh.append(partition)

    def forget(self, partition: int) -> None:
        """Drop a tree that may be wrong. The partition is built again, after the others."""
        self.on_dropped(partition)
        self.by_partition.pop(partition, None)
        self.unknown.pop(partition, None)
        self.unknown[partition] = None
        if self.build is not None and self.build.partition == partition:
            self.build = None

    def cannot_read(self, partition: int) -> bool:
        """Drop the tree of a partition with an unreadable row: it would promise rows that this node
        cannot serve. The other owners restore the row. Returns whether the partition is owned, and
        was not known to be unreadable."""
        owned = partition in self.by_partition or partition in self.unknown
        if not owned or partition in self.unreadable:
            return False
        self.forget(partition)
        self.unreadable.begin(partition)
        return True

    # --- ports.ChangeListener ---------------------------------------------------------------------

    def about_to_change(
        self, rows: Iterable[Row], visible: Callable[[bytes], bytes | None]
    ) -> Changes:
        """Prepare for a batch, and return two dicts by key. The first has the old head of each row
        whose tree is known or being built. The second has what the batch writes, cut to the head
        for the rows in the first dict. ``visible`` reads the present record."""
        # If a batch holds a row more than once, the last one counts.
        before: dict[bytes, bytes | None] = {}
        after = dict(rows)
        # ``proofs`` is empty unless some partition moves away from this member, or has done so.
        if self.custody and self.custody.proofs:
            self.custody.on_written(after)
        for key in after:
            # ``partition_of``, inlined: this runs for each row of each write.
            partition = key[0] << 8 | key[1]
            tree = self.by_partition.get(partition)
            if tree is None:
                if not (self.build and self.build.is_reading(partition)):
                    continue
            elif key in tree.after:
                # ``tree.after`` queues the changes that are not hashed yet, each with its new head.
                before[key] = tree.after[key]
                continue
            before[key] = visible(key)
        cut_to_heads(before.keys(), before, after)
        return before, after

    def changed(self, changes: Changes) -> None:
        """Apply the changes of a batch that the store has applied."""
        before, after = changes
        self.rows_changed += len(before)
        for key, old in before.items():
            partition = key[0] << 8 | key[1]
            tree = self.by_partition.get(partition)
            if tree is not None:
                tree.change(key, old, after[key])
                self.was_written = True
            if self.build and self.build.is_reading(partition):
                self.build.tree.change(key, old, after[key])

    def lost_track(self, key: bytes) -> None:
        """Drop the tree of a row that changed while its old record was unknown."""
        partition = partition_of(key)
        if partition in self.by_partition or partition in self.unknown:
            self.forget(partition)

    def ingested(self, partition: int, summary: BlockSummary, seed: int) -> None:
        """The store has taken in a stream's block, outside any batch. The block's tree has this
        seed."""
        tree = self.by_partition.get(partition)
        if self.build is not None and self.build.partition == partition:
            # Abandon the build, because its snapshot may or may not have the block.
            self.build = None
        if tree is not None and tree.seed == seed:
            tree.take_block(summary)
        elif tree is not None:
            self.forget(partition)

    # --- building ---------------------------------------------------------------------------------

    def begin(self, partition: int) -> TreeBuild:
        """Start to build a tree. The snapshot is taken as soon as no batch is being applied. A
        known tree stays in use meanwhile."""
        self.build = build = TreeBuild(partition, self._empty_tree())

        # To check a partition for damage, its values have to be read too.
        is_check = partition in self.by_partition or partition in self.unreadable
        scan = partial(self._reader.snapshot, heads=not is_check)

        def take() -> None:
            try:
                build.rows = scan(*row_keys.partition_range(partition))
            except StorageError as error:
                build.error = str(error)

        # Between two batches, each change is either in the snapshot or reported afterwards.
        # ``at_rest`` calls ``take`` at such a moment.
        self._reader.at_rest(take)
        return build

    def grow(self, build: TreeBuild, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Add rows that were read from the build's snapshot."""
        take = build.tree.take
        for key, record in rows:
            if is_data_row(key):
                take(key, record)

    def finish(self) -> PartitionTree | None:
        """Replace the known tree with the one that was built. Returns the old one."""
        assert self.build is not None
        partition = self.build.partition
        tree = self.build.tree
        self.build = None
        self.unknown.pop(partition, None)
        self.unreadable.pop(partition, None)
        before = self.by_partition.get(partition)
        self.by_partition[partition] = tree
        if before is None or before != tree or before.buckets() != tree.buckets():
            self.on_dropped(partition)
        if before is None:
            self.fresh.append(partition)
        elif before.written is not None:
            # A stream is under way. Its receiver will ask for the keys that were written since it
            # began, so the new tree takes over that set.
            tree.written = before.written_so_far()
        return before
