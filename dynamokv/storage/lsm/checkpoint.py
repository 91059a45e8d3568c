"""Checkpoint: a consistent copy of an open store. SSTables are hard-linked, logs are copied.

A plain copy of the directory would race with compactions, which delete files. The *manifest* is the
file that lists a store's SSTables, and the copy gets a new one.

The file ``CURRENT``, which names the manifest, is written last. So an interrupted checkpoint cannot
be opened as a store that silently lacks data: the engine refuses it.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import FileSystem
from dynamokv.storage.files import NOT_SUPPORTED
from dynamokv.storage.lsm.atomic_files import copy_file, create_file
from dynamokv.storage.lsm.compaction.jobs import LogPart
from dynamokv.storage.lsm.file_names import FileType, file_name
from dynamokv.storage.lsm.manifest.manifest import manifest_pieces, set_current
from dynamokv.storage.lsm.record_writer import storage_error
from dynamokv.storage.lsm.store import TableStore

_NO_LINKS: Final = NOT_SUPPORTED | {errno.EXDEV, errno.EPERM, errno.EMLINK}
"""Errors of ``link`` after which the file is copied instead. For example, the target is on another
file system, or the file system has no hard links."""


def write_checkpoint(
    store: TableStore, growing: LogPart, directory: Path, salt: Callable[[], bytes]
) -> None:
    """Copy the current state to a new directory. ``growing`` is the write-ahead log that is still
    being appended to. The caller has synced it. ``salt`` returns the bytes that seed the checksums
    of the new manifest.

    Raises:
        StorageError: the directory exists or cannot be written. A partial copy is not usable.
    """
    files = store.files
    try:
        if _exists(files, directory):
            raise StorageError(f"{directory} exists already: a checkpoint needs a new directory")
        files.make_dir(directory)
        # Copy the newest log first. An interrupted checkpoint then lacks older logs, which recovery
        # notices as a gap. Missing newer logs would leave no such trace.
        name = file_name(FileType.WAL, growing.number)
        copy_file(files, store.directory / name, directory / name, growing.size_bytes)
        # The lock keeps the files of the view from being deleted. Links take microseconds.
        with store.lock:
            view = store.view
            # The rows that are in no SSTable yet are in the closed logs of the memtables: the
            # ``frozen`` ones, which await their flush, and the ``active`` one.
            older = [part for memtable in reversed(view.frozen) for part in memtable.logs]
            for part in reversed(older + view.active.logs):
                _link(store, directory, FileType.WAL, part.number, part.size_bytes)
            for meta in view.tree.tables():
                _link(store, directory, FileType.TABLE, meta.number, meta.size_bytes)
        # The log in use has the highest number of all logs.
        number = 1 + max([growing.number, *(meta.number for meta in view.tree.tables())])
        tree = replace(view.tree, next_number=number + 1)
        path = directory / file_name(FileType.MANIFEST, number)
        create_file(files, path, manifest_pieces(tree, salt())).close()
        files.sync_dir(directory)
        set_current(files, directory, number)
    except OSError as error:
        raise storage_error(f"cannot write a checkpoint to {directory}", error) from error


def _link(store: TableStore, directory: Path, kind: FileType, number: int, size_bytes: int) -> None:
    source = store.folder.path(kind, number)
    target = directory / file_name(kind, number)
    try:
        store.files.link(source, target)
    except OSError as error:
        if error.errno not in _NO_LINKS:
            raise
        copy_file(store.files, source, target, size_bytes)


def _exists(files: FileSystem, directory: Path) -> bool:
    try:
        files.list_dir(directory)
    except FileNotFoundError:
        return False
    return True
