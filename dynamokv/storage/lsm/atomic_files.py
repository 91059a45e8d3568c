"""Atomic file creation: write to a temporary file, sync, rename, sync the directory.

After a crash, the name refers to a complete file or does not exist.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv.limits import MiB
from dynamokv.ports import AppendFile, FileSystem
from dynamokv.storage.lsm.file_names import TEMPORARY

COPY_BYTES: Final = 1 * MiB
"""Bytes that a copy reads and writes at once."""


def create_file(files: FileSystem, path: Path, pieces: Iterable[bytes]) -> AppendFile:
    """Create a file with this content, synced, and return it open at its end. The caller syncs the
    directory.

    Raises:
        OSError: the creation failed. If the error came from the rename, the file may exist
            nevertheless.
    """
    temporary = path.with_name(path.name + TEMPORARY)
    file = files.open_append(temporary)
    try:
        # An interrupted attempt may have left a partial temporary file.
        file.truncate(0)
        for piece in pieces:
            file.append(piece)
        file.sync()
        files.replace(temporary, path)
    except BaseException:
        with suppress(OSError):
            file.close()
        with suppress(OSError):
            files.remove(temporary)
        raise
    return file


def write_file(files: FileSystem, path: Path, pieces: Iterable[bytes]) -> None:
    """``create_file``, then close the file and sync the directory."""
    create_file(files, path, pieces).close()
    files.sync_dir(path.parent)


def copy_file(files: FileSystem, source: Path, target: Path, size_bytes: int) -> None:
    """Copy the first ``size_bytes`` bytes of a file that may be growing. The caller syncs the
    directory."""
    file = files.open_read(source)
    try:
        pieces = (
            file.read_at(offset, min(COPY_BYTES, size_bytes - offset))
            for offset in range(0, size_bytes, COPY_BYTES)
        )
        create_file(files, target, pieces).close()
    finally:
        file.close()
