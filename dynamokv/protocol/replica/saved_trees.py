"""Checkpoints of the Merkle trees, so that a start need not hash the whole store.

A tree is saved as a row of the store. Each later change of its partition goes into a *journal*
(``tree_journal.py``), which the next start replays. As the journal grows, the trees that are
furthest behind are saved again, and the journal's beginning is deleted. So the journal's size, and
the time of a start, do not depend on the amount of data. ``docs/formats/trees.md`` has the rows.

A wrong tree could let tombstone collection lose data. These rules keep each saved tree, with the
journal, equal to the store:

- A batch that changes a partition also logs the change, or deletes the saved tree. Batches are
  atomic, and a crash loses only the latest ones, so this holds wherever the engine's log ends.
- The saved tree is deleted before rows change outside a batch: by a dropped range, a streamed
  table, or the end of a *quarantine*, in which the store refuses to read a damaged range. It is
  also deleted when the tree in memory is dropped.
- Saved trees and their journal carry a random id, their *generation*. A start trusts them only if
  one further row, the *seal*, names that generation. If the store refuses a batch, the generation
  ends. So nothing has to be undone, and the leftover rows of that generation do no harm.
- The seal has a copy of the member's identity row, which every start changes. So the seal shows
  whether a process that keeps no journal has used the store.
- Nothing is loaded from a store that has lost unknown rows, or for a quarantined partition.

This module writes nothing itself: ``rows_for`` adds its rows to each batch of the store's writes.
A row is a key and a value, and the value ``None`` deletes the key.

Small trees are quickly built, so they are saved only at a clean stop, and the saved row is deleted
at the tree's first change. The same holds for all trees of a member that is in memory or has little
space.

So a saved tree is in one of three states. It is *current* after it was saved. A large tree is
*behind* from its first logged change, until it is saved again. A discarded tree is *obsolete*,
until a batch has deleted its row.

Source: Mohan et al., "ARIES" (TODS 1992), for fuzzy checkpoints and the table of dirty pages.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import islice
from struct import Struct
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.limits import MiB
from dynamokv.merkle.tree import decode
from dynamokv.ports import Bounded, Changes, Range, Reader, Rng, Row, WouldBlock
from dynamokv.protocol.replica.expiry_index import UNKNOWN_ROWS, ExpiryIndex
from dynamokv.protocol.replica.partition_tree import PartitionTree
from dynamokv.protocol.replica.tree_journal import CHANGE_HEADER, POSITION_BYTES, TreeJournal
from dynamokv.protocol.replica.trees import MerkleTrees
from dynamokv.records.bucket_counts import BucketCounts
from dynamokv.records.keys import (
    END_OF_TREES,
    IDENTITY_ROW,
    TREE_ROWS,
    TREE_SEAL_ROW,
    partition_of,
    partition_range,
    tree_row,
)
from dynamokv.types import Actor

JOURNAL_BYTES: Final = 16 * MiB
"""Each tree is saved once while the journal grows by this much: some 130,000 changes. A shorter
journal would speed up a start, and slow down writes."""

UNSAVED_ROWS: Final = 131_072
"""A tree is small if its rows, times the number of owned partitions, are fewer than this. A start
builds the trees for this many rows in a few seconds."""

UNSAVED_BYTES: Final = 128 * MiB
"""In a store of at least this size, every tree with rows counts as large, because a start might
have to read the whole store to build the trees."""

SPACE_BYTES_MIN: Final = 256 * MiB
"""A store that is limited to less than this saves its trees only at a clean stop. The trees and
their journal would take over a tenth of its space."""

STEP_BYTES: Final = 1 * MiB
"""The bytes of trees that a running member saves in one batch. They are encoded in a few
milliseconds."""

STOP_BYTES: Final = 4 * MiB
"""The bytes of trees that a clean stop saves in one batch. A store with little space gets only one
such batch."""

SEARCH_UPKEEPS: Final = 5
"""Calls of ``upkeep``, one each second, between two searches for large trees that are not saved."""

REFUSED_UPKEEPS: Final = 60
"""Calls of ``upkeep`` until the next search, after the store has refused a batch. The pause is
long, because saving would burden a disk that is nearly full."""

_VERSION: Final = b"\4"  # the format that is written
_WITH_JOURNAL: Final = (b"\3", _VERSION)  # the formats that have a journal
_GENERATION_BYTES: Final = 8
_PREFIX_BYTES: Final = len(_VERSION) + _GENERATION_BYTES
_HEADER_BYTES: Final = _PREFIX_BYTES + POSITION_BYTES
# A tree's row = version | generation | journal position | counts | length | expiry index
#                | length | counts of the buckets | hashes
# The seal     = version | generation | start of the journal | identity row
_COUNTS: Final = Struct(">QQ")  # all rows, and those that are tombstones or expire
_LENGTH_BYTES: Final = 4


class SavedTrees:
    """The saved trees of one member. While there are any, this object is ``reader.extender``: the
    store asks it for rows to add to each batch.

    Its state assumes that the last batch is applied, until ``on_refused`` says otherwise.

    Args:
        bounded: the storage engine, if its size has a bound.
        is_durable: the member has a data directory.
        is_damaged: the store may have lost rows, and does not know which.
    """

    def __init__(
        self,
        trees: MerkleTrees,
        reader: Reader,
        rng: Rng,
        *,
        bounded: Bounded | None = None,
        is_durable: bool = True,
        is_damaged: bool = False,
    ) -> None:
        self._trees = trees
        self._reader = reader
        self._rng = rng
        self._bounded = bounded
        self._is_durable = is_durable
        # The key ranges that may have lost rows. They are noted at once, because a quarantine may
        # end before the trees are loaded.
        self._lost = [(b"", END_OF_TREES)] if is_damaged else list(reader.quarantined())
        self._is_loaded = False
        self._was_refused = False
        self._is_stopping = False
        # The journal of the present generation, if there is one. Its ``prefix`` is the version and
        # the generation, and its positions count the bytes logged.
        self._journal: TreeJournal | None = None
        # For each saved tree: whether its changes are logged.
        self._saved: dict[int, bool] = {}
        # For each saved tree with logged changes: the position of the first. The oldest is first.
        self._behind: dict[int, int] = {}
        # The trees that the next batch saves, as far as it has room.
        self._wanted: list[int] = []
        # The trees that the clean stop has saved.
        self._saved_by_stop: set[int] = set()
        # The bytes logged, times the number of saved trees. For each ``JOURNAL_BYTES`` of this
        # credit, one tree is saved again. So all trees are saved once while the journal grows by
        # ``JOURNAL_BYTES``.
        self._credit = 0
        self._pause = 0  # the number of upkeeps until the next search for unsaved trees
        self._stored_bytes = 0  # the size of the store at the last search
        # Rows that a start would wrongly trust. The next batch deletes the ``_obsolete`` ones.
        # ``_deleting`` has the rows that the last batch deleted. They become obsolete again if that
        # batch is refused.
        self._obsolete: set[bytes] = set()
        self._deleting: set[bytes] = set()
        # ``trees`` calls this for a tree that was wrong, or stops following the writes.
        trees.on_dropped = self._discard

    # --- when to save -----------------------------------------------------------------------------

    def upkeep(self) -> bool:
        """Once a second: look for large trees that are not saved. Returns whether a batch has to be
        written."""
        self._pause -= 1
        if self._pause > 0:
            return False
        unsaved = [it for it in self._trees.by_partition if not self._saved.get(it)]
        self._stored_bytes = self._reader.stored_bytes()
        self._want(self._large(unsaved))
        self._pause = 0 if self._wanted else SEARCH_UPKEEPS
        return bool(self._wanted or self._obsolete)

    def stop(self) -> bool:
        """At a clean stop: let the next batch save the changed trees, the largest first.

        Returns whether the caller should write a batch just for these trees, and then call again.
        """
        self._is_stopping = True
        if self._was_refused:
            return False  # Leave the remaining space to the record of the clean shutdown.
        changed = [
            it for it in self._trees.by_partition if it in self._behind or it not in self._saved
        ]
        # Peers may keep writing, so a tree that has changed again waits for the last batch.
        not_yet_saved = [it for it in changed if it not in self._saved_by_stop]
        needs_batch = self._has_space and any(map(self._trees.rows, not_yet_saved))
        self._want(
            sorted(not_yet_saved if needs_batch else changed, key=self._trees.rows, reverse=True)
        )
        return needs_batch

    def _want(self, partitions: list[int]) -> None:
        self._wanted = partitions
        if partitions:
            self._reader.extender = self

    @property
    def _has_space(self) -> bool:
        return self._bounded is None or self._bounded.limit_bytes >= SPACE_BYTES_MIN

    def _large(self, partitions: Iterable[int]) -> list[int]:
        """Select the partitions whose trees are so large that it pays to log their changes."""
        if not (self._is_durable and self._has_space):
            return []
        known = self._trees.by_partition
        owned = len(known) + len(self._trees.unknown)  # with those that have no tree yet
        if self._stored_bytes >= UNSAVED_BYTES:
            return [it for it in partitions if known[it].rows]
        # ``hashed_rows`` is a cheap approximation of ``rows``.
        return [it for it in partitions if known[it].hashed_rows * owned >= UNSAVED_ROWS]

    # --- ports.BatchExtender ----------------------------------------------------------------------

    def rows_for(self, changes: Changes, unreadable: Sequence[bytes]) -> list[Row]:
        """The rows that keep the saved trees right after a batch.

        Args:
            changes: by key, the old and the new *heads* of its records, which lack the values.
            unreadable: the keys whose old records are unknown.
        """
        self._was_refused = False
        if self._deleting:
            self._deleting = set()
        # The trees do not have this batch yet, so they are saved before its changes are logged.
        rows = self._save() if self._wanted or self._credit >= JOURNAL_BYTES else []
        for key in unreadable:
            self._discard(partition_of(key))
        if (journal := self._journal) is not None:
            before, after = changes
            if rows or IDENTITY_ROW in after:
                rows += self._seal(journal, after.get(IDENTITY_ROW))
            saved = self._saved
            behind = self._behind
            logged = list[bytes]()
            for key, head in before.items():
                # ``partition_of``, inlined: this runs for each row of each write.
                partition = key[0] << 8 | key[1]
                if partition not in behind:
                    if not saved.get(partition):  # not saved, or too small to be logged
                        self._discard(partition)
                        continue
                    behind[partition] = journal.end
                old = head or b""
                new = after[key] or b""
                logged += CHANGE_HEADER.pack(len(key), len(old), len(new)), key, old, new
            if logged:
                data = b"".join(logged)
                rows.append(journal.append(data))
                self._credit += len(data) * len(saved)
            elif not saved:  # No tree needs the journal any more.
                rows += [(key, None) for key in journal.truncate(journal.end)]
                self._give_up()
        if self._obsolete:
            self._deleting |= self._obsolete
            rows += [(key, None) for key in sorted(self._obsolete)]
            self._obsolete = set()
        elif journal is None:
            self._reader.extender = None
        return rows

    def on_refused(self) -> None:
        """The store has refused the last batch, so it lacks rows that later batches would build on.
        End the generation."""
        self._obsolete |= self._deleting
        self._was_refused = True
        self._pause = REFUSED_UPKEEPS
        self._give_up()

    def rows_before_bypass(self, ranges: Sequence[Range]) -> list[Row]:
        """The rows that delete the saved trees of these key ranges. They have to be durable before
        the ranges change outside a batch. The next batch repeats the deletions, because they may
        fail."""
        if _overlaps(ranges, TREE_ROWS, END_OF_TREES):
            self._give_up()
            return [(key, None) for key in sorted(self._obsolete)]
        for partition in [it for it in self._saved if _overlaps(ranges, *partition_range(it))]:
            self._discard(partition)
        # Return only the deletions for these ranges, because a member must be able to drop a range
        # even if its disk is full.
        keys = [it for it in self._obsolete if _overlaps(ranges, *partition_range(_partition(it)))]
        return [(key, None) for key in sorted(keys)]

    # --- saving -----------------------------------------------------------------------------------

    def _save(self) -> list[Row]:
        """The rows of the trees that are furthest behind, and of the wanted ones."""
        count, self._credit = divmod(self._credit, JOURNAL_BYTES)
        known = self._trees.by_partition
        due = dict.fromkeys(islice(self._behind, count))
        partitions = [*due, *(it for it in self._wanted if it in known and it not in due)]
        self._wanted = []
        rows: dict[bytes, bytes | None] = {}
        if self._journal is None:
            self._journal = TreeJournal(_VERSION + self._rng.randbytes(_GENERATION_BYTES))
            # A new generation begins by deleting (``None``) what is left of earlier ones.
            rows = dict.fromkeys([*self._keys_in_store(), TREE_SEAL_ROW])
        header = self._journal.prefix + self._journal.end.to_bytes(POSITION_BYTES)
        large = set(self._large(partitions))
        room = STOP_BYTES if self._is_stopping else STEP_BYTES
        for partition in partitions:
            # The trees that are furthest behind (``due``) are saved even without room, because that
            # keeps the journal short.
            if room <= 0 and partition not in due:
                break
            rows[tree_row(partition)] = data = header + _encode(known[partition])
            room -= len(data)
            if self._is_stopping:
                self._saved_by_stop.add(partition)
            self._saved[partition] = partition in large
            self._behind.pop(partition, None)
        # To overwrite an obsolete row is as good as to delete it.
        self._deleting = self._obsolete & rows.keys()
        self._obsolete -= self._deleting
        return list(rows.items())

    def _keys_in_store(self) -> list[bytes]:
        """The rows of earlier generations, which only take space."""
        keys: list[bytes] = []
        with suppress(StorageError, WouldBlock):
            rows = self._reader.scan_readable(TREE_ROWS, END_OF_TREES)
            # Within ``attempt``, a cold row raises ``WouldBlock`` instead of waiting for the disk.
            # The keys that were found until then are kept.
            self._reader.working_set.attempt(keys.extend, (key for key, _ in rows))
        return keys

    def _seal(self, journal: TreeJournal, identity: bytes | None) -> list[Row]:
        """Delete the part of the journal that no tree needs, and write the seal."""
        unneeded = journal.truncate(next(iter(self._behind.values()), journal.end))
        rows: dict[bytes, bytes | None] = dict.fromkeys([*unneeded, TREE_SEAL_ROW])
        # If the identity row is damaged, there is no seal until that row is written again.
        with suppress(StorageError):
            identity = identity or self._reader.visible(IDENTITY_ROW) or b""
            rows[TREE_SEAL_ROW] = journal.prefix + journal.start.to_bytes(POSITION_BYTES) + identity
        return list(rows.items())

    def _discard(self, partition: int) -> None:
        """Have the next batch delete the saved tree of a partition, if there is one."""
        if self._saved.pop(partition, None) is not None:
            self._behind.pop(partition, None)
            self._obsolete.add(tree_row(partition))

    def _give_up(self) -> None:
        """End this generation. ``upkeep`` begins the next."""
        if self._journal is not None:
            self._obsolete.update(map(tree_row, self._saved), [TREE_SEAL_ROW])
        self._journal = None
        self._saved = {}
        self._behind = {}
        self._wanted = []
        self._credit = 0

    # --- loading ----------------------------------------------------------------------------------

    def load(self, actor: Actor, partitions: int) -> None:
        """Take over the saved trees of the owned partitions. Only the first call does anything.
        ``actor`` is the member's id in vector clocks, and ``partitions`` the number of partitions
        in the ring."""
        if self._is_loaded:
            return
        self._is_loaded = True
        self._stored_bytes = self._reader.stored_bytes()
        try:
            self._journal = self._read_seal()
            found, positions = self._read_trees(actor)
            if self._journal is not None:
                self._replay(self._journal, found, positions)
        except StorageError, ValueError:
            # Saved trees only save time: without them, all trees are built.
            found = {}
            positions = {}
            self._give_up()
            self._obsolete.update(map(tree_row, range(partitions)), [TREE_SEAL_ROW])
        for partition, tree in found.items():
            self._trees.restore(partition, tree)
        self._saved = dict.fromkeys(positions, False) | dict.fromkeys(self._large(positions), True)
        if self._journal is not None and not self._journal.prefix.startswith(_VERSION):
            self._give_up()  # All rows of a generation have one version.
        if self._journal is not None or self._obsolete:
            self._reader.extender = self

    def _read_seal(self) -> TreeJournal | None:
        """The journal that the seal names, still unread; ``None`` without a valid seal."""
        seal = self._reader.visible(TREE_SEAL_ROW)
        if seal is None:
            return None
        is_current = seal[_HEADER_BYTES:] == (self._reader.visible(IDENTITY_ROW) or b"")
        is_intact = not _overlaps(self._lost, TREE_ROWS, END_OF_TREES)
        if is_current and is_intact and seal.startswith(_WITH_JOURNAL):
            return TreeJournal(seal[:_PREFIX_BYTES], _position_in(seal))
        self._obsolete.add(TREE_SEAL_ROW)
        return None

    def _read_trees(self, actor: Actor) -> tuple[dict[int, PartitionTree], dict[int, int]]:
        """The usable trees, and the journal's positions at which they were saved."""
        trees = self._trees
        journal = self._journal
        loaded = dict[int, PartitionTree]()
        positions = dict[int, int]()
        for key, data in self._reader.scan_visible(TREE_ROWS, TREE_SEAL_ROW):
            partition = _partition(key)
            prefix = data[:_PREFIX_BYTES]
            is_sealed = journal is not None and prefix == journal.prefix
            # Formats 1 and 2 have no journal. They were written at a clean stop, with the actor id
            # in place of a generation. Any other stop changes that id.
            is_valid = is_sealed or prefix in (b"\1" + actor, b"\2" + actor)
            is_lost = _overlaps(self._lost, *partition_range(partition))
            # ``unknown`` has the owned partitions that have no tree in memory yet.
            if is_valid and partition in trees.unknown and not is_lost:
                with suppress(ValueError):
                    loaded[partition] = _decode(data, trees.seed, ExpiryIndex(trees.index_room))
            if is_sealed and partition in loaded:
                positions[partition] = _position_in(data)
            elif is_valid:
                self._obsolete.add(key)
        return loaded, positions

    def _replay(
        self, journal: TreeJournal, found: dict[int, PartitionTree], positions: dict[int, int]
    ) -> None:
        """Apply to each tree the changes that were logged after it was saved."""
        for position, key, old, new in journal.replay(self._reader):
            partition = partition_of(key)
            if partition in positions and position >= positions[partition]:
                found[partition].replace(key, old, new)
                self._behind.setdefault(partition, position)
        if journal.end < max(positions.values(), default=0):
            raise ValueError("the journal of the Merkle trees has lost its end")
        # Begin with credit for the part of the journal beyond ``JOURNAL_BYTES``. Otherwise many
        # short runs would never save a tree again, and the journal would grow without bound.
        self._credit = max(0, journal.end - journal.start - JOURNAL_BYTES) * len(positions)


def _overlaps(ranges: Iterable[Range], start: bytes, end: bytes) -> bool:
    return any(first < end and start < following for first, following in ranges)


def _partition(tree_key: bytes) -> int:
    return partition_of(tree_key[len(TREE_ROWS) :])


def _position_in(data: bytes) -> int:
    return int.from_bytes(data[_PREFIX_BYTES:_HEADER_BYTES])


def _encode(tree: PartitionTree) -> bytes:
    hashes = tree.encode()
    index = tree.expiry_index().encode()
    counts = _COUNTS.pack(tree.rows, tree.passing)
    return b"".join((counts, _with_length(index), _with_length(tree.buckets().encode()), hashes))


def _with_length(field: bytes) -> bytes:
    return len(field).to_bytes(_LENGTH_BYTES) + field


def _split_field(data: bytes) -> tuple[bytes, bytes]:
    """The field whose length these bytes begin with, and the rest."""
    end = _LENGTH_BYTES + int.from_bytes(data[:_LENGTH_BYTES])
    return data[_LENGTH_BYTES:end], data[end:]


def _decode(data: bytes, seed: int, index: ExpiryIndex) -> PartitionTree:
    """Decode a tree's row of any format, and fill the empty expiry ``index`` from it. Raises
    ``ValueError`` if the row is malformed, or of another ring."""
    start = _HEADER_BYTES if data.startswith(_WITH_JOURNAL) else _PREFIX_BYTES
    rest = data[start + _COUNTS.size :]
    if not rest:
        raise ValueError("the saved Merkle tree ends inside its header")
    rows, passing = _COUNTS.unpack_from(data, start)
    if data[0] > 1:
        entries, rest = _split_field(rest)
        index.load(entries)
    elif passing:
        # Format 1 has no expiry index, so any key may be a tombstone, or expire.
        index.cover(UNKNOWN_ROWS)
    buckets = BucketCounts(is_partial=True)  # Formats 1 to 3 have none.
    if data.startswith(_VERSION):
        entries, rest = _split_field(rest)
        buckets = BucketCounts.decode(entries)
    return PartitionTree(decode(rest, seed), rows, passing, index, buckets)
