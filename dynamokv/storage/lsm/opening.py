"""Crash recovery: opens a data directory, repairs what a crash or damage left, and starts the
store.

A member may be killed at any moment, and its disk may lose or damage any file. The store still has
to open, because the other members that own the same keys can then repair it. But the store must
never hide that writes are missing. So an opening reads all files, reports what is lost, and then
starts afresh with a new log and manifest.

The files:

- The manifest lists the SSTables by level (the ``tree``), and ``CURRENT`` names the manifest.
- The write-ahead logs hold the rows that are in no table yet. A *sequence* is the position of a
  write in them.
- The log's ``mark`` has the sequence up to which the logs were synced. With it, recovery can
  distinguish a log that has lost synced records at its end from a log whose last write was merely
  interrupted. The mark's flag ``damaged`` stays set until the member has handled the damage.
- ``RESERVE`` keeps some disk space free for the manifest.

The keys of a damaged or missing table are put in quarantine: reads of them fail, until the member
has copied them from other owners. Keys that a newer table holds stay readable (``without_known``).

Rules:

- All reading comes first. So an opening that fails has changed nothing.
- The rows of the logs are flushed to a new table, and a new manifest lists it. Only then are old
  files deleted and damaged ones set aside. So a crash in between restarts from the same files.
- The manifest records a data loss before the damaged files that reveal the loss are removed. The
  application may crash before it has handled the loss, and the next opening then reports it again.
- No existing file is appended to. After a failed sync, the page cache shows data that the disk does
  not have, and a second sync reports success (Rebello et al., "Can Applications Recover from fsync
  Failures?", USENIX ATC 2020). So data that must be durable is written again, to a new file.
- The exception is a disk without room for a new table. Then the store continues in its old log, so
  that it can at least be read. If that log ends in a partial record, the first write that finds
  room records the loss and cuts that record off.
- Damage alone never prevents an opening, which fails only in these cases: the disk is too full for
  a repair; the directory is locked, or belongs to other software; a file has a newer format
  version; or the disk reports an error that may be temporary.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from dynamokv.errors import DiskFull, StorageError
from dynamokv.storage.files import FULL
from dynamokv.storage.lsm.compaction.jobs import (
    Built,
    CompactionTask,
    Flush,
    JobFailed,
    Outcome,
    Salvage,
    format_for,
)
from dynamokv.storage.lsm.compaction.run_job import run, write_memtable
from dynamokv.storage.lsm.faults import FileFault
from dynamokv.storage.lsm.file_names import (
    CURRENT,
    DAMAGED,
    TEMPORARY,
    FileType,
    file_name,
    is_ours,
    numbers_of,
    parse_name,
)
from dynamokv.storage.lsm.manifest.recovery import (
    NO_CURRENT,
    FoundManifest,
    Orphan,
    adopt,
    describe,
    recover_manifest,
)
from dynamokv.storage.lsm.memtable import Memtable
from dynamokv.storage.lsm.quarantine import without_known
from dynamokv.storage.lsm.sstable.table import Table, TableDamaged
from dynamokv.storage.lsm.store import TableStore, level_of
from dynamokv.storage.lsm.tree import LevelTree, LostRange, TableMeta, TreeEdit, heal_written
from dynamokv.storage.lsm.wal.log import WriteAheadLog
from dynamokv.storage.lsm.wal.recovery import FoundLogs, recover_logs
from dynamokv.util.logs import get_logger

FAULTS_LOGGED_MAX: Final = 20
"""At most this many faults are logged one by one. A file can hold millions."""

_logger = get_logger("dynamokv.storage")


def _faults_of(
    manifest: FoundManifest, logs: FoundLogs, *, has_logs: bool, has_tables: bool
) -> list[FileFault]:
    """The faults in manifest and logs, and those that show only when the files are compared.
    ``has_logs`` and ``has_tables`` say whether the directory has such files."""
    tree = manifest.tree
    has_manifest = manifest.number != 0
    faults = [*manifest.faults, *logs.faults]
    if has_manifest and not has_logs:
        faults.append(FileFault(file_name(FileType.WAL, tree.log_number), 0, "the file is missing"))
    if has_tables and not has_manifest:
        faults.append(FileFault(CURRENT, 0, "the data directory has SSTables but no manifest"))
    elif logs.rows and not has_manifest:
        # A new store writes its manifest before its first row. So the manifest was lost, or this is
        # an unfinished checkpoint, whose manifest is written last.
        reason = "the write-ahead logs contain rows, but there is no manifest"
        faults.append(FileFault(CURRENT, 0, reason))
    if faults == [NO_CURRENT] and not (has_tables or tree.tables() or logs.rows):
        # No rows yet, so the first opening was interrupted before it wrote ``CURRENT``.
        return []
    return faults


class Opening:
    """A single opening of a store.

    Args:
        salt: returns new random bytes, for a file's checksums or a job's temporary names.

    Attributes:
        forgot: acknowledged writes may be missing.
        bytes_cut: bytes that were truncated from the end of the log.
        files_damaged: number of damaged or missing files.
        set_aside: names of damaged files, also from earlier openings.
    """

    def __init__(self, store: TableStore, wal: WriteAheadLog, salt: Callable[[], bytes]) -> None:
        self._store = store
        self._folder = store.folder
        self._files = store.files
        self._directory = store.directory
        self._wal = wal
        self._log = wal.writer
        self._salt = salt
        self._names: list[str] = []
        self.forgot = False
        self.bytes_cut = 0
        self.files_damaged = 0
        self.set_aside: tuple[str, ...] = ()

    def run(self) -> None:
        """Read all files, repair the store if needed, and start it.

        Raises:
            CorruptionError: a file is of a newer version.
            DiskFull, StorageError, OSError: the files cannot be read or repaired now.
        """
        self._names = self._files.list_dir(self._directory)
        self._refuse_foreign()
        manifest = recover_manifest(self._files, self._directory, self._names)
        tree = manifest.tree
        table_numbers = numbers_of(FileType.TABLE, self._names)
        log_numbers = [n for n in numbers_of(FileType.WAL, self._names) if n >= tree.log_number]
        mark = self._wal.mark
        mark.read()
        logs = recover_logs(self._files, self._directory, log_numbers, tree.sequence, mark.sequence)
        faults = _faults_of(
            manifest, logs, has_logs=bool(log_numbers), has_tables=bool(table_numbers)
        )
        self._folder.next_number = max(tree.next_number, 1 + max(self._all_numbers(), default=0))
        missing = [meta for meta in tree.tables() if meta.number not in table_numbers]
        if faults or missing:
            tree = self._adopt_orphans(manifest, table_numbers, faults)
            missing = [meta for meta in tree.tables() if meta.number not in table_numbers]
        tables, damaged = self._open_tables(tree, {meta.number for meta in missing})
        self.bytes_cut = logs.cut_bytes
        self.files_damaged = len({fault.file for fault in faults}) + len(missing) + len(damaged)
        has_earlier_loss = tree.lost or tree.forgot or mark.damaged
        self.forgot = bool(self.files_damaged or logs.cut_bytes or has_earlier_loss)
        # Nothing at all could be read, so the disk may only be failing for the moment.
        if not (tables or damaged or logs.rows) and any(fault.unreadable for fault in faults):
            raise self._unreadable_store(faults)
        self._report(tree, faults, missing, damaged, logs)
        if faults:
            self._with_reserve(lambda: mark.set_damaged(True))
        # Record losses first: rows of the logs are newer, and lift the quarantine of their keys.
        for error in damaged:
            tree = self._salvage(tree, tables, error)
        for meta in missing:
            name = file_name(FileType.TABLE, meta.number)
            lost = [LostRange(name, meta.first_key, meta.last_key + b"\0", "the file is missing")]
            unknown = without_known(lost, tree, meta.number, tables)
            tree = tree.apply(TreeEdit(removed=(meta.number,), lost=tuple(unknown)))
        # The file of a lost range may have been put back since. It is kept for inspection, too.
        to_keep = {lost.file for lost in tree.lost} & set(self._names)
        try:
            tree = self._flush(tree, tables, logs)
        except DiskFull:
            if self.files_damaged or not manifest.number:
                raise
            self._resume_old_log(tree, tables, manifest, logs)
        else:
            self._start_new_log(tree, tables, logs)
            names = {fault.file for fault in faults} | {error.file for error in damaged}
            # ``set_aside`` renames the files, and returns those that it could not rename.
            to_keep = self._folder.set_aside(sorted((names | to_keep) - {CURRENT}))
        names_now = self._files.list_dir(self._directory)
        self.set_aside = tuple(name for name in names_now if name.endswith(DAMAGED))
        self._delete_obsolete(self._store.view.tree, to_keep)
        self._store.manifest.keep_reserve()

    # Reading.

    def _unreadable_store(self, faults: list[FileFault]) -> StorageError:
        """The error for a disk that returns no data at all. The failure may be temporary.
        Continuing would set all files aside and start an empty store."""
        reasons = "; ".join(f"{fault.file}: {fault.reason}" for fault in faults[:FAULTS_LOGGED_MAX])
        return StorageError(
            f"no file of the store in {self._directory} can be read ({reasons}), and nothing was "
            "changed: retry when the disk works again, or move the directory aside and keep it, "
            "then start again as a new member"
        )

    def _refuse_foreign(self) -> None:
        """Refuse a directory of LevelDB or RocksDB, which also have a file ``CURRENT``."""
        if CURRENT in self._names and not any(map(parse_name, self._names)):
            raise StorageError(
                f"{self._directory} holds the database files of other software: give dynamokv a "
                "data directory of its own"
            )

    def _all_numbers(self) -> list[int]:
        """Numbers of all files, also of unfinished ones and those set aside: none is reused."""
        stems = (name.removesuffix(TEMPORARY).removesuffix(DAMAGED) for name in self._names)
        return [number for _, number in filter(None, map(parse_name, stems))]

    def _adopt_orphans(
        self, manifest: FoundManifest, table_numbers: list[int], faults: list[FileFault]
    ) -> LevelTree:
        """The tree, with the unlisted tables that may have been added by edits that the manifest
        has lost. Damage that this reveals is appended to ``faults``."""
        known = {meta.number for meta in manifest.tree.tables()}
        orphans: list[Orphan] = []
        for number in table_numbers:
            if number in known or not manifest.could_have_had(number):
                continue
            orphan = describe(self._files, self._directory, number)
            if orphan is None:
                name = file_name(FileType.TABLE, number)
                faults.append(
                    FileFault(name, 0, "the SSTable is unreadable, and no manifest lists it")
                )
            else:
                orphans.append(orphan)
        tree, replaced = adopt(manifest.tree, orphans, set(table_numbers))
        if replaced and not manifest.faults:
            name = file_name(FileType.MANIFEST, manifest.number)
            faults.append(
                FileFault(name, manifest.size_bytes, "the last edits of the manifest are lost")
            )
        return tree

    def _open_tables(
        self, tree: LevelTree, missing: set[int]
    ) -> tuple[dict[int, Table], list[TableDamaged]]:
        tables: dict[int, Table] = {}
        damaged: list[TableDamaged] = []
        for meta in tree.tables():
            if meta.number in missing:
                continue
            try:
                tables[meta.number] = self._store.open_table(meta)
            except TableDamaged as error:
                damaged.append(error)
        return tables, damaged

    def _report(
        self,
        tree: LevelTree,
        faults: list[FileFault],
        missing: list[TableMeta],
        damaged: list[TableDamaged],
        logs: FoundLogs,
    ) -> None:
        lines = [
            f"{fault.file} is damaged at offset {fault.offset}: {fault.reason}" for fault in faults
        ]
        lines += [
            f"SSTable {file_name(FileType.TABLE, meta.number)} is missing: this member has lost "
            f"the rows from key {meta.first_key!r} to {meta.last_key!r}"
            for meta in missing
        ]
        lines += [f"{error.file} is damaged: {error.reason}" for error in damaged]
        if logs.cut_bytes:
            lines.append(
                f"{logs.cut_bytes} bytes at the end of the write-ahead log are not a complete "
                "record and are ignored: a crash interrupted a write"
            )
        if tree.lost:
            lines.append(
                f"{len(tree.lost)} damaged key ranges are still in quarantine from an "
                "earlier start, and cannot be read on this member until they are repaired"
            )
        if tree.forgot:
            lines.append("data loss found at an earlier start has not been handled yet")
        for line in lines[:FAULTS_LOGGED_MAX]:
            _logger.warning("%s: %s", self._directory, line)
        if len(lines) > FAULTS_LOGGED_MAX:
            _logger.warning(
                "%s: recovery found %d problems in total; only the first few are logged",
                self._directory,
                len(lines),
            )
        if faults or missing or damaged:
            _logger.error(
                "%s: acknowledged writes may be missing on this member; other owners may still "
                "have them",
                self._directory,
            )

    # Writing.

    def _flush(self, tree: LevelTree, tables: dict[int, Table], logs: FoundLogs) -> LevelTree:
        """Flush the rows of the logs to a new table, and return the tree with it."""
        if not logs.rows:
            return tree
        task = self._task(Flush(logs=()))
        # These rows are newer than any lost ones, so their keys leave the quarantine.
        tree = tree.apply(heal_written(tree, Memtable(logs.rows)))
        outcome = write_memtable(
            task,
            self._files,
            self._directory,
            logs.rows,
            tree.sequence,
            logs.sequence,
            self._salt,
        )
        return self._install_tables(tree, tables, 0, outcome, task.tag)

    def _start_new_log(self, tree: LevelTree, tables: dict[int, Table], logs: FoundLogs) -> None:
        """Start a new log, and a new manifest that lists the current tables."""
        # Continue with a sequence that is higher than any in use, even if logs are lost. So every
        # later write is newer than any table.
        sequences = [meta.last_sequence + 1 for meta in tree.tables()]
        self._log.sequence = max([logs.sequence, self._wal.mark.sequence, *sequences])
        # A log's header says that all batches below a sequence are on the disk. Here that is
        # certain only for the batches that the old manifest lists as flushed: after a failed sync,
        # the old logs may be in the page cache only. If the header claimed more, a power cut before
        # the new manifest would look like damage.
        log_number = self._folder.take_number()
        self._with_reserve(lambda: self._wal.begin(log_number, proven=tree.sequence))
        edit = TreeEdit(
            log_number=self._log.number, sequence=self._log.sequence, forgot=self.forgot
        )
        tree = tree.apply(edit)
        number = self._folder.take_number()
        tree = replace(tree, next_number=self._folder.next_number)
        self._with_reserve(lambda: self._store.manifest.begin(number, tree))
        self._store.begin(tree, tables, Memtable())

    def _resume_old_log(
        self, tree: LevelTree, tables: dict[int, Table], manifest: FoundManifest, logs: FoundLogs
    ) -> None:
        """On a full disk, append to the existing log and manifest, after their last valid records.
        If the log ends in a partial record, that record is the only evidence of a loss, because
        recording the loss in the manifest needs space. So the partial record stays until there is
        room (``WriteStall.make_room``)."""
        active = Memtable(logs.rows)
        *active.logs, last = logs.logs
        self._store.manifest.resume(
            manifest.number, manifest.salt, manifest.size_bytes, manifest.sequence
        )
        self._wal.resume(last, logs.last_salt, torn=logs.cut_bytes > 0)
        self._store.begin(tree.apply(TreeEdit(forgot=self.forgot)), tables, active)

    def _with_reserve(self, write: Callable[[], None]) -> None:
        """Write a small file. On a full disk, delete the preallocated ``RESERVE``, and retry."""
        try:
            write()
        except OSError as error:
            if error.errno not in FULL or not self._store.manifest.spend_reserve():
                raise
            write()

    def _salvage(self, tree: LevelTree, tables: dict[int, Table], error: TableDamaged) -> LevelTree:
        """Replace a damaged table by its readable rows."""
        level = level_of(tree, error.number)
        assert level is not None
        meta = next(meta for meta in tree.levels[level] if meta.number == error.number)
        task = self._task(Salvage(meta))
        outcome = run(task, self._files, self._directory, self._salt)
        if isinstance(outcome, Built):
            unknown = without_known(outcome.lost, tree, error.number, tables)
            tree = tree.apply(TreeEdit(removed=(error.number,), lost=tuple(unknown)))
        return self._install_tables(tree, tables, level, outcome, task.tag)

    def _task(self, job: Flush | Salvage) -> CompactionTask:
        return CompactionTask(
            job, self._salt().hex(), format_for(job, self._store.options), bytes_per_second=0
        )

    def _install_tables(
        self, tree: LevelTree, tables: dict[int, Table], level: int, outcome: Outcome, tag: str
    ) -> LevelTree:
        """Give the finished tables of a job their final names, open them, and add them to the
        tree."""
        if isinstance(outcome, JobFailed):
            kind = DiskFull if outcome.full else StorageError
            raise kind(f"crash recovery of the data directory failed: {outcome.reason}")
        assert isinstance(outcome, Built), outcome
        for meta in self._folder.adopt(tag, outcome.tables):
            tree = tree.apply(TreeEdit(added=((level, meta),)))
            tables[meta.number] = self._store.open_table(meta)
        return tree

    def _delete_obsolete(self, tree: LevelTree, keep: set[str]) -> None:
        """Delete unfinished files, and those that the manifest does not refer to."""
        keep |= {file_name(FileType.TABLE, meta.number) for meta in tree.tables()}
        keep.add(file_name(FileType.MANIFEST, self._store.manifest.writer.number))
        keep.update(file_name(FileType.WAL, part.number) for part in self._store.view.active.logs)
        keep.add(file_name(FileType.WAL, self._log.number))
        for name in self._files.list_dir(self._directory):
            if is_ours(name) and name not in keep:
                try:
                    self._files.remove(self._directory / name)
                except OSError as error:
                    _logger.warning(
                        "cannot delete the obsolete file %s: %s", self._directory / name, error
                    )
