"""Locks on whole files (``flock``), by which the processes of a host coordinate.

The kernel releases such a lock however its process ends, so a killed worker blocks nobody. A file
has any number of shared locks, or one exclusive lock. ``directory.py`` says what each file means.

``flock`` cannot ask who holds a lock. So a *probe* tries to take the lock, and releases it at once.
Another process may mistake the probe for a real lock in that moment. ``has_shared_locks`` looks
several times to avoid that mistake.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv.errors import DiskFull, StorageError
from dynamokv.storage.files import FULL, open_private, whose
from dynamokv.util.flock import try_flock
from dynamokv.util.system import fcntl

descriptors: Final[set[int]] = set()
"""The open locks of this process. A forked child closes its copies."""


class FileLock:
    """A lock on an open file. It ends with this object, so that a handle which was never closed
    does not keep the lock."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        descriptors.add(descriptor)

    def label(self, text: bytes) -> None:
        """Replace the content of the file, if there is room for it."""
        with suppress(OSError):
            if text or os.fstat(self._descriptor).st_size:
                os.ftruncate(self._descriptor, os.pwrite(self._descriptor, text, 0))

    def is_deleted(self) -> bool:
        return not os.fstat(self._descriptor).st_nlink

    def is_displaced(self, path: Path) -> bool:
        """Whether this lock is held, but ``path`` no longer leads to the locked file."""
        try:
            held = self._descriptor
            return held >= 0 and not os.path.samestat(os.fstat(held), path.stat())
        except OSError as error:
            return isinstance(error, FileNotFoundError)

    def release(self) -> None:
        if self._descriptor >= 0:
            descriptors.discard(self._descriptor)
            os.close(self._descriptor)
            self._descriptor = -1

    __del__ = release


def release_all(*locks: FileLock | None) -> None:
    for lock in locks:
        if lock is not None:
            lock.release()


def try_exclusive(path: Path) -> FileLock | None:
    """An exclusive lock on this file; None at once if another process has any lock."""
    return take_lock(path, fcntl.LOCK_EX | fcntl.LOCK_NB)


def has_shared_locks(path: Path) -> bool:
    """Whether a file has shared locks. An exclusive lock does not count: it is only the probe of
    another process that runs this function."""
    if not is_locked(path, fcntl.LOCK_EX):  # nobody has any lock
        return False
    is_probed = is_locked(path, fcntl.LOCK_SH)
    # Look again, because the first look may have met a probe that has ended since.
    return not is_probed and is_locked(path, fcntl.LOCK_EX)


def take_lock(path: Path, kind: int) -> FileLock | None:
    """A lock on this file, which is created if necessary. If ``kind`` includes ``LOCK_NB``, returns
    None instead of waiting for the lock."""
    try:
        return _lock_on(open_lock_file(path), kind)
    except OSError as error:
        raise cannot_open(path, error) from error


def open_lock_file(path: Path) -> int:
    try:
        return _open_existing(path, os.O_RDWR)
    except FileNotFoundError:
        return open_private(path, os.O_RDWR)


def _open_existing(path: Path, access: int) -> int:
    path.stat()  # On a frozen file system, the open blocks unless the kernel has cached the name.
    return os.open(path, access | os.O_CLOEXEC)


def delete_unless_locked(path: Path) -> None:
    """Delete a file that has no lock. No process can lock the file between the check and the
    deletion."""
    with suppress(OSError):
        if lock := _lock_on(os.open(path, os.O_RDWR | os.O_CLOEXEC), fcntl.LOCK_EX | fcntl.LOCK_NB):
            try:
                path.unlink()
            finally:
                lock.release()


def is_locked(path: Path, kind: int) -> bool:
    """Whether this kind of lock would have to wait: ``LOCK_EX`` finds any lock, and ``LOCK_SH``
    only an exclusive one. The probe holds that lock for a moment, but creates nothing."""
    try:
        access = os.O_RDWR if kind == fcntl.LOCK_EX else os.O_RDONLY  # as NFS requires
        lock = _lock_on(_open_existing(path, access), kind | fcntl.LOCK_NB)
    except OSError:
        return False
    release_all(lock)
    return lock is None


def _lock_on(descriptor: int, kind: int) -> FileLock | None:
    lock = FileLock(descriptor)  # before the call, during which another thread may fork
    if try_flock(descriptor, kind):
        return lock
    lock.release()
    return None


def cannot_open(path: Path, error: OSError) -> StorageError:
    kind = DiskFull if error.errno in FULL else StorageError
    return kind(f"{path} cannot be opened and locked: {error.strerror}{whose(error)}")
