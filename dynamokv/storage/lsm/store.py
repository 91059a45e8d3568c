"""Store state: the tree of SSTables, the memtables and the caches, and every change of them.

Invariants:

- Readers see the store through a *view*, an immutable snapshot. A view shows a new table only after
  its file has the final name, and directory and manifest are synced. The files that the new table
  replaces are deleted after that. So a crash at any moment leaves a complete store.
- The row cache never holds an outdated value that a read could see. A reader adds a value only if
  the view in which it was found is still current. Reads look in the memtables before the cache. So
  a flush first updates the cached values of the memtable's keys, and only then replaces the
  memtable by its table. The cache's own lock keeps a reader's addition and a flush's refresh from
  overlapping.
- A table that leaves the store stays readable until its last reader is done (``Folder.retire``).
- After a failure of the manifest, nothing changes until the store is reopened, because it is
  unknown which edits are on the disk.

One lock orders all changes. Readers never take it, and use the immutable snapshot ``view``.

A background job writes its new tables (the argument ``built``) under temporary names, which contain
a string that identifies the job (``tag``). An ``install_...`` method then makes them part of the
store.

A *dropped* key range is hidden in the tables that hold it, until a job rewrites them. A *lost* key
range was in a damaged file. It is in *quarantine*, which means that reads of it fail, until it is
*healed*: written again, or copied from other members.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Final

from dynamokv.errors import CorruptionError, DiskFull, StorageError
from dynamokv.ports import FileSystem
from dynamokv.storage.lsm.cache import BlockCache, Cache, RowCache
from dynamokv.storage.lsm.compaction.jobs import LogPart, Merge
from dynamokv.storage.lsm.faults import UNREADABLE
from dynamokv.storage.lsm.file_names import FileType, file_name
from dynamokv.storage.lsm.folder import Folder
from dynamokv.storage.lsm.framing import HEADER_BYTES, FileKind, decode_header, salt_seed
from dynamokv.storage.lsm.manifest.manifest import Manifest
from dynamokv.storage.lsm.memtable import Memtable
from dynamokv.storage.lsm.open_files import OpenFiles
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.lsm.quarantine import without_known
from dynamokv.storage.lsm.record_writer import storage_error
from dynamokv.storage.lsm.sstable.table import Table
from dynamokv.storage.lsm.tree import (
    LevelTree,
    LostRange,
    Range,
    TableMeta,
    TreeEdit,
    heal,
    heal_written,
    without,
)
from dynamokv.storage.lsm.view import View
from dynamokv.util.logs import get_logger
from dynamokv.util.resources import table_descriptors

BLOCK_SHARE_MIN: Final = 1 / 16
"""The block cache gets at least this share of ``cache_bytes``, however large the indexes are."""

_logger = get_logger("dynamokv.storage")


class TableStore:
    """Tables, memtables, caches and the manifest of one directory. ``on_failure`` gets the reason
    when the manifest has failed.

    Attributes:
        folder: the files of the directory.
        view: the current state. It may be replaced at any time, so read it once and use that.
        rows, blocks, parts: the caches of rows, of blocks, and of parts of indexes and filters.
        moves: how often key ranges were dropped, or a table was received from another member. Both
            are signs that partitions are moving between members.
        failure: why no more changes are possible, or ``None``.
    """

    def __init__(
        self,
        files: FileSystem,
        directory: Path,
        options: LSMOptions,
        manifest: Manifest,
        on_failure: Callable[[str], object],
    ) -> None:
        self.files = files
        self.directory = directory
        self.open_files = OpenFiles(files, options.open_tables_max or table_descriptors())
        self.folder = Folder(files, directory, self.open_files)
        self.options = options
        self.manifest = manifest
        self.rows: RowCache = Cache(options.cache_bytes // 2)
        self.blocks: BlockCache = Cache(options.cache_bytes // 2)
        self.parts: BlockCache = Cache(0)
        self.lock = threading.Lock()
        self.moves = 0
        self.failure: str | None = None
        self._on_failure = on_failure
        # The ranges dropped since ``begin_merge``. The running job still copies their rows.
        self._drops_since_pick: list[Range] = []
        self.view = View(Memtable(), (), LevelTree(), {})

    # Opening.

    def begin(self, tree: LevelTree, tables: dict[int, Table], active: Memtable) -> None:
        """Set the initial state, as recovered by ``Opening``."""
        self.view = View(active, (), tree, tables)
        self._divide_memory(tree, tables)

    def open_table(self, meta: TableMeta) -> Table:
        """Open an SSTable. Raises ``TableDamaged``."""
        path = self.folder.path(FileType.TABLE, meta.number)
        table = Table(self.open_files, path, meta, blocks=self.blocks, parts=self.parts)
        # Index and filter stay out of memory, until ``_divide_memory`` finds room for them.
        table.pin(index=False, filter=False)
        self.folder.in_use[meta.number] = table.file
        return table

    def check_directory(self) -> None:
        """Raise ``StorageError`` unless the directory has the manifest that this store writes.
        Only the thread that rewrites the manifest may call this."""
        writer = self.manifest.writer
        path = self.folder.path(FileType.MANIFEST, writer.number)
        size_bytes = writer.size_bytes
        if not writer.number:
            return  # the disk was too full to begin a manifest
        try:
            with closing(self.files.open_read(path)) as file:
                header = decode_header(file.read_at(0, HEADER_BYTES), FileKind.MANIFEST)
                is_old_copy = file.size() < size_bytes
        except OSError as error:
            if error.errno in UNREADABLE:
                return  # damage does not show that the directory was replaced
            raise storage_error(f"cannot read {path}", error) from error
        # A manifest only grows, so a shorter file is an earlier copy. Each manifest also has a
        # random salt, from which its writer's ``seed`` is made, so a file with another salt is
        # another manifest. A damaged header proves nothing.
        if is_old_copy or not (header.fault or salt_seed(header.salt) == writer.seed):
            raise StorageError(f"{path} is not the manifest file of the open store")

    # Changes.

    def freeze(self, part: LogPart) -> None:
        """Start a new memtable. The current one becomes immutable and waits for its flush. ``part``
        describes the last write-ahead log of that memtable, which is now complete."""
        with self.lock:
            view = self.view
            view.active.logs.append(part)
            self.view = View(Memtable(), (view.active, *view.frozen), view.tree, view.tables)

    def install_flush(self, memtable: Memtable, tag: str, built: Sequence[TableMeta]) -> None:
        """Replace the oldest immutable memtable by its flushed table. A memtable without rows is
        just removed.

        Raises:
            DiskFull: nothing has changed.
            StorageError: the manifest failed.
        """
        last = memtable.logs[-1]
        self._refresh_cached(memtable)
        with self.lock:
            added = self.folder.adopt(tag, built)
            # The same edit heals the lost keys that this memtable has written again.
            edit = replace(
                heal_written(self.view.tree, memtable),
                added=tuple((0, meta) for meta in added),
                log_number=last.number + 1,
                sequence=last.end_sequence,
            )
            assert self.view.frozen[-1] is memtable
            self._install(edit, flushed=memtable)
        self.folder.remove([self.folder.path(FileType.WAL, part.number) for part in memtable.logs])

    def install_ingested(self, tag: str, built: Sequence[TableMeta]) -> None:
        """Add a table with rows from another member to level 0. Raises as ``install_flush``
        does."""
        with self.lock:
            self.moves += 1
            if added := self.folder.adopt(tag, built):
                self._install(TreeEdit(added=tuple((0, meta) for meta in added)))

    def begin_merge(self) -> View:
        """Return the view from which to pick a compaction, or a rewrite that removes dropped rows.
        Ranges that are dropped from now on, until the next call, are also dropped from the job's
        output. So the job may take only tables of this view: a later table may have rows that were
        written after such a drop."""
        with self.lock:
            self._drops_since_pick.clear()
            return self.view

    def install_merge(self, merge: Merge, tag: str, built: Sequence[TableMeta]) -> None:
        """Replace the inputs of a compaction by its output. Raises as ``install_flush`` does."""
        inputs = {meta.number for run in merge.runs for meta in run}
        with self.lock:
            known = {meta.number for meta in self.view.tree.tables()}
            dropped_since = tuple(self._drops_since_pick)
            added = [
                replace(meta, dropped=(*meta.dropped, *dropped_since))
                for meta in self.folder.adopt(tag, built)
            ]
            edit = TreeEdit(
                removed=tuple(sorted(inputs & known)),
                added=tuple((merge.level, meta) for meta in added),
            )
            self._install(edit)
        self.folder.retire(inputs & known)

    def install_salvage(
        self, table: TableMeta, tag: str, built: Sequence[TableMeta], lost: Sequence[LostRange]
    ) -> None:
        """Replace a damaged table by its readable rows, and set its file aside. Raises as
        ``install_flush`` does."""
        with self.lock:
            level = level_of(self.view.tree, table.number)
            if level is None:
                self.folder.discard(tag, len(built))
                return
            added = self.folder.adopt(tag, built)
            dropped_since = tuple(self._drops_since_pick)
            # A key that a newer table holds is not lost.
            lost = without_known(lost, self.view.tree, table.number, self.view.tables)
            edit = TreeEdit(
                removed=(table.number,),
                added=tuple(
                    (level, replace(meta, dropped=(*meta.dropped, *dropped_since)))
                    for meta in added
                ),
                lost=tuple(without(lost, dropped_since)),
            )
            self._install(edit)
        self.folder.set_aside([file_name(FileType.TABLE, table.number)])

    def install_move(self, move: TreeEdit) -> None:
        """Move tables to another level without rewriting them. Ranges that were dropped since the
        move was picked stay dropped. Raises as ``install_flush`` does."""
        with self.lock:
            present = {meta.number: meta for meta in self.view.tree.tables()}
            movable = [(level, meta.number) for level, meta in move.added if meta.number in present]
            edit = TreeEdit(
                removed=tuple(number for _, number in movable),
                added=tuple((level, present[number]) for level, number in movable),
            )
            if movable:
                self._install(edit)

    def heal(self, repaired: Sequence[LostRange]) -> None:
        """Lift the quarantine of the ``repaired`` ranges, which the caller took from an earlier
        view. Ranges that were lost after that view stay in quarantine. Raises as ``install_flush``
        does."""
        with self.lock:
            edit = heal(self.view.tree, repaired)
            if edit.healed:
                self._install(edit)

    def record_loss(self, *, is_unhandled: bool) -> None:
        """If the store found acknowledged writes missing when it was opened, record in the manifest
        whether that loss is still unhandled. The next opening reports an unhandled loss again. If
        no writes were missing, do nothing. Raises as ``install_flush`` does."""
        with self.lock:
            if self.view.tree.forgot:
                self._install(TreeEdit(forgot=is_unhandled))

    def drop(self, ranges: Sequence[Range]) -> None:
        """Hide the keys of these ranges in all tables. Raises as ``install_flush`` does."""
        with self.lock:
            # A table that lies wholly in a range is deleted. Any other that overlaps one is removed
            # from the tree, and added again with a longer list of dropped ranges.
            removed: list[int] = []
            added: list[tuple[int, TableMeta]] = []
            deleted: list[int] = []
            for level, tables in enumerate(self.view.tree.levels):
                for meta in tables:
                    new_ranges = [
                        (start, end)
                        for start, end in ranges
                        if meta.first_key < end
                        and start <= meta.last_key
                        and not _is_within((start, end), meta.dropped)
                    ]
                    if not new_ranges:
                        continue
                    removed.append(meta.number)
                    if _is_within((meta.first_key, meta.last_key + b"\0"), new_ranges):
                        deleted.append(meta.number)
                    else:
                        others = [old for old in meta.dropped if not _is_within(old, new_ranges)]
                        added.append((level, replace(meta, dropped=(*others, *new_ranges))))
            quarantined = [(lost.start, lost.end) for lost in self.view.lost]
            healed = [keys for keys in quarantined if _is_within(keys, ranges)]
            self._drops_since_pick += ranges
            self.moves += 1
            if removed or healed:
                self._install(
                    TreeEdit(removed=tuple(removed), added=tuple(added), healed=tuple(healed))
                )
            self.rows.clear()
        self.folder.retire(deleted)

    def delete_retired(self) -> None:
        """Delete the files of replaced tables whose last reader is done."""
        # After a failure, the directory may belong to another store.
        if self.failure is None:
            self.folder.sweep()

    def tidy_manifest(self) -> None:
        """Restore the disk space that is reserved for manifest edits, and rewrite the manifest if
        it has grown too large. A failed rewrite is retried later.

        Raises:
            StorageError: the manifest failed.
        """
        with self.lock:
            self.manifest.keep_reserve()
            if not self.manifest.wants_rewrite:
                return
            number = self.folder.take_number()
            tree = replace(self.view.tree, next_number=self.folder.next_number)
            try:
                self.manifest.begin(number, tree)
            except OSError as error:
                _logger.warning(
                    "%s: cannot rewrite the manifest file, so the current manifest stays in use: "
                    "%s",
                    self.directory,
                    error,
                )
            except StorageError as error:
                self._fail(error)
                raise

    def _install(self, edit: TreeEdit, flushed: Memtable | None = None) -> None:
        """Make an edit durable, then visible. If the edit is that of a flush, ``flushed`` is its
        memtable, which the new view leaves out. The caller holds the lock."""
        view = self.view
        edit = replace(edit, next_number=self.folder.next_number)
        tree = view.tree.apply(edit)
        new = [meta.number for _, meta in edit.added if meta.number not in view.tables]
        try:
            tables = self._tables_after(edit, view)
            self._divide_memory(tree, tables)
            for number in new:
                tables[number].warm()  # loads what is pinned, so that no reader waits for it
            self.manifest.append(edit)
        except (DiskFull, CorruptionError, OSError) as error:
            # ``DiskFull`` and ``CorruptionError`` are also ``StorageError``, so they come first.
            # The edit was not written, so nothing refers to the new files.
            self.folder.remove(self.folder.path(FileType.TABLE, number) for number in new)
            if isinstance(error, OSError):
                raise storage_error(f"cannot open an SSTable in {self.directory}", error) from error
            raise
        except StorageError as error:
            self._fail(error)
            raise
        frozen = view.frozen if flushed is None else view.frozen[:-1]
        self.view = View(view.active, frozen, tree, tables)
        for number in edit.removed:
            if tables.get(number) is not view.tables[number]:
                # This table has left the view, and no longer counts against ``cache_bytes``. So
                # release the memory of its index and filter.
                view.tables[number].pin(index=False, filter=False)

    def _tables_after(self, edit: TreeEdit, view: View) -> dict[int, Table]:
        """The tables of a view after an edit. Only new files are opened."""
        tables = dict(view.tables)
        for number in edit.removed:
            del tables[number]
        for _, meta in edit.added:
            table = view.tables.get(meta.number) or self.open_table(meta)
            tables[meta.number] = table if table.meta is meta else table.with_meta(meta)
        return tables

    def _fail(self, error: StorageError) -> None:
        self.failure = f"writing the manifest file failed: {self.manifest.writer.failure or error}"
        self._on_failure(self.failure)

    def _refresh_cached(self, memtable: Memtable) -> None:
        """Update the cached values of a memtable's keys. Once a table has replaced the memtable,
        reads of these keys reach the row cache again."""
        self.rows.refresh(memtable.rows)

    def remember(self, view: View, key: bytes, value: bytes) -> None:
        """Add a row to the row cache, if the view in which it was found is still current."""
        self.rows.offer(key, value, lambda: self.view is view)

    def _divide_memory(self, tree: LevelTree, tables: dict[int, Table]) -> None:
        """Divide ``cache_bytes``. Indexes and filters get up to half, at the block cache's expense.

        They are all kept in memory (pinned) while they fit. If they do not fit, a quarter of
        ``cache_bytes`` pins the filters that a read checks first. The rest of that half caches
        small parts of the indexes and of the other filters.
        """
        total = self.options.cache_bytes
        half = total // 2
        needed = sum(table.index_bytes + table.file.filter_bytes for table in tables.values())
        all_fit = needed <= half
        pinned = 0
        for meta in tree.tables():  # in the order in which a read checks them
            table = tables[meta.number]
            filter_fits = all_fit or pinned + table.file.filter_bytes <= half // 2
            if filter_fits:
                pinned += table.file.filter_bytes
            table.pin(index=all_fit, filter=filter_fits)
        metadata = min(needed, half)
        self.parts.resize(0 if all_fit else half - pinned)
        self.blocks.resize(max(half - metadata, int(total * BLOCK_SHARE_MIN)))
        self.rows.resize(total - metadata - self.blocks.budget_bytes)

    def close(self) -> None:
        """Release tables and caches. Running scans keep the tables that they need until they
        end."""
        with self.lock:
            self.view = View(Memtable(), (), LevelTree(), {})
            self.rows.clear()
            self.blocks.clear()
            self.parts.clear()
        self.delete_retired()


def _is_within(keys: Range, ranges: Iterable[Range]) -> bool:
    low, high = keys
    return any(start <= low and high <= end for start, end in ranges)


def level_of(tree: LevelTree, number: int) -> int | None:
    """The level of a table, or ``None`` if the tree does not hold it."""
    for level, tables in enumerate(tree.levels):
        if any(meta.number == number for meta in tables):
            return level
    return None
