"""Backup targets: one small interface to a directory or an object store.

Rules:
    - A file is written once, and appears whole or not at all. So an interrupted backup leaves no
      partial file that a reader could mistake for a complete one.
    - Names are ``BACKUP/FILE``, with slashes, on every target.
    - A directory may hold files of other programs. Only folders that are named like backups are
      opened, and an existing ``LOCK`` file is not written to. A folder of another program may be
      unreadable, or change while it is listed.
    - Errors of the disk or the network become a ``BackupError`` that names the target.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, Protocol

from dynamokv.backup import frames
from dynamokv.backup.folders import BACKUP_NAME, AccessDenied
from dynamokv.backup.frames import MAGIC
from dynamokv.errors import BackupError, DataDirLocked, DiskFull, StorageError, UsageError
from dynamokv.storage.files import FULL, DirectoryLock, RealFiles, whose
from dynamokv.storage.lsm.atomic_files import write_file
from dynamokv.storage.lsm.file_names import TEMPORARY

FILE_NAME: Final = re.compile(
    rf"{BACKUP_NAME.pattern}/(?:manifest|\d{{6,}}\.(?:data|list))", re.ASCII
)
"""The names of all files that a backup writes."""

_SCHEME: Final = re.compile(r"([a-z][a-z0-9+.-]*)://", re.IGNORECASE)


class Target(Protocol):
    """Storage for the immutable files of backups.

    Attributes:
        reuse_ms: how old a data file may be for a new backup to refer to it; None for any age.
    """

    reuse_ms: int | None

    def names(self) -> dict[str, int]:
        """The size in bytes of each file in the folders of backups, by name. Files of other
        programs may be among them. A folder that this user may not list appears as ``BACKUP/``."""

    def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        """Read ``size`` bytes from ``offset``; by default all. Raises ``BackupError``, or its
        subclass ``AccessDenied``."""

    def is_sound(self, name: str) -> bool:
        """Whether a data file can be read now, and is undamaged."""

    def write(self, name: str, data: bytes) -> None:
        """Create a file. It is durable on return. Raises ``BackupError``."""

    def delete(self, name: str) -> None:
        """Delete a file, if it exists. The delete is durable on return."""

    def interrupt(self) -> None:
        """Let the calls of other threads fail, if they might otherwise wait for long."""

    def close(self) -> None:
        """Release the target's lock, if there is one."""


def open_target(location: str | os.PathLike[str], *, writes: bool = False) -> Target:
    """The target at a directory, or at ``s3://BUCKET/PATH``.

    Args:
        writes: lock the directory until ``close``, and create it if it is absent.

    Raises:
        UsageError: the location is empty, or is a URL of another kind.
        BackupError: the target cannot be used.
    """
    text = os.fspath(location)
    scheme = _SCHEME.match(text)
    if scheme is None:
        if not text:
            raise UsageError(
                "the backup location is an empty string: give a directory, or s3://BUCKET/PATH"
            )
        return DirectoryTarget(Path(text), writes=writes)
    if scheme[1].lower() != "s3":
        # The error quotes only the scheme, because the rest of the URL may contain a password.
        raise UsageError(
            f"backups cannot be stored at a {scheme[0]} URL: give a directory, or s3://BUCKET/PATH"
        )
    from dynamokv.backup.object_store import ObjectStoreTarget

    return ObjectStoreTarget(text)


class DirectoryTarget:
    """A directory as a backup target. Each file is synced to the disk when it is written."""

    reuse_ms: int | None = None

    def __init__(self, path: Path, *, writes: bool) -> None:
        self._path = path
        self._files = RealFiles()
        self._lock: DirectoryLock | None = None
        if writes:
            with self._explained("cannot be written"):
                self._files.make_dir(path)
            self._lock = self._locked()
            try:
                self._remove_unfinished()
            except BaseException:
                self.close()
                raise
        else:
            with self._explained("cannot be read"):
                if not path.is_dir():
                    raise BackupError(f"{path} has no backups: there is no such directory")

    def names(self) -> dict[str, int]:
        """See ``Target``."""
        with self._explained("cannot be read"):
            return {
                f"{folder.name}/{name}": size
                for folder in sorted(self._path.iterdir())
                if BACKUP_NAME.fullmatch(folder.name)
                for name, size in _sizes_in(folder).items()
            }

    def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        """See ``Target``."""
        with (
            self._explained(f"has no readable file {name}"),
            (self._path / name).open("rb") as file,
        ):
            file.seek(offset)
            return file.read() if size is None else file.read(size)

    def is_sound(self, name: str) -> bool:
        """See ``Target``. A disk does not notice all damage, so every checksum is verified."""
        try:
            content = self.read(name)
            frames.check_header(content, frames.BackupFileKind.DATA)
            frames.check(content[frames.HEADER_BYTES :], len(content) - frames.HEADER_BYTES)
        except BackupError, ValueError:
            return False
        return True

    def write(self, name: str, data: bytes) -> None:
        """See ``Target``."""
        path = self._path / name
        with self._explained("cannot be written"):
            self._files.make_dir(path.parent)
            write_file(self._files, path, [data])

    def delete(self, name: str) -> None:
        """See ``Target``. A folder is removed when its last file is deleted."""
        path = self._path / name
        with self._explained(f"cannot delete {name}"):
            if not path.exists():
                return
            path.unlink()
            # A manifest that a power cut brings back would refer to data that is gone.
            self._files.sync_dir(path.parent)
            with suppress(OSError):
                path.parent.rmdir()

    def interrupt(self) -> None:
        """See ``Target``. This does nothing: a write to a directory ends soon, and must have ended
        before the lock is released.
        """

    def close(self) -> None:
        """See ``Target``."""
        lock = self._lock
        self._lock = None
        if lock is not None:
            lock.release()
            self._files.close()

    def _locked(self) -> DirectoryLock:
        try:
            # Unlabelled, the lock writes no pid into ``LOCK``, which may be another program's file.
            return DirectoryLock(self._path, labelled=False)
        except DataDirLocked:
            raise BackupError(
                f"another backup to {self._path} is running: wait until it finishes, or choose "
                "another directory"
            ) from None
        except StorageError as error:
            raise BackupError(f"{self._path} cannot be written: {error}") from error

    def _remove_unfinished(self) -> None:
        """Delete the temporary files of an interrupted backup. A file is deleted only if it has the
        name and the magic bytes of a backup file, because others may belong to another program.
        """
        for name in self.names():
            if name.endswith(TEMPORARY) and FILE_NAME.fullmatch(name.removesuffix(TEMPORARY)):
                with suppress(AccessDenied):
                    if self.read(name, 0, len(MAGIC)) == MAGIC:
                        self.delete(name)

    @contextmanager
    def _explained(self, what: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if error.errno in FULL:
                raise DiskFull(
                    f"no space is left in {self._path}: free some disk space and run the backup "
                    "again, which resumes where it stopped"
                ) from error
            reason = error.strerror or errno.errorcode.get(error.errno or 0, "unknown error")
            kind = AccessDenied if isinstance(error, PermissionError) else BackupError
            raise kind(
                f"{self._path} {what}: {reason}{whose(error)}; check the path, its permissions, "
                "and the disk"
            ) from error


def _sizes_in(folder: Path) -> dict[str, int]:
    """The size of each file in a folder, by name. If this user may not list the folder, the result
    has a single entry with an empty name.
    """
    sizes = {}
    try:
        for file in sorted(folder.iterdir()):
            with suppress(FileNotFoundError):
                if file.is_file():
                    sizes[file.name] = file.stat().st_size
    except PermissionError:
        return {"": 0}
    except FileNotFoundError, NotADirectoryError:
        return {}
    return sizes
