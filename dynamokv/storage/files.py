"""POSIX file system access: durable writes, the lock on a data directory, and file ownership.

A write that has returned is not on the disk yet, and neither is the name of a new file. The calls
that make them durable differ between systems, and fail in surprising ways. So the engines use files
only through ``RealFiles``, which tests can replace by a simulated disk. ``DirectoryLock`` keeps a
second engine out of a data directory, and ``open_private`` creates files for the right owner.

Rules:

- No other module syncs, so that "is it on the disk?" has one answer.
- A failed sync is never retried. Linux marks the lost pages clean, so a second call would claim
  success (Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020).
- ``OSError`` passes through unchanged: only the engine knows which of its promises broke. Only
  ``DirectoryLock`` and ``resolved`` raise dynamokv's own errors, because their messages are for the
  operator.
- A missing feature of the file system is recognised by ``errno``, never by the message, which is in
  the language of the process.
- A file that root creates goes to the owner of its directory, as SQLite's journals go to the owner
  of the database. Otherwise one command under ``sudo`` would lock the service out.
- Only a file that was just created changes its owner. An existing name may be a link to any file of
  the system, which root must not give away.
- POSIX only: ``flock`` and syncing a directory have no Windows counterpart.
"""

from __future__ import annotations

import errno
import os
import sys
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final

from dynamokv.errors import DataDirLocked, DiskFull, StorageError
from dynamokv.ports import WouldBlock
from dynamokv.storage.page_cache import IN_MEMORY, LOCAL, open_cached, read_cached, this_thread
from dynamokv.util import forks
from dynamokv.util.flock import try_flock
from dynamokv.util.libc import write_through
from dynamokv.util.resources import NO_DESCRIPTOR
from dynamokv.util.system import fcntl, pwd

LOCK_NAME: Final = "LOCK"

LABEL_BYTES: Final = 64
"""The most that is read of the lock file. Its content, the *label*, is the holder's pid and boot
id, for the error message of the next process."""

locked_directories: set[str] = set()
"""Data directories that engines of this process use or have used. A forked child closes its copies
of their files (``runtime.system.forked``)."""

_held: Final[dict[DirectoryLock, str]] = {}
"""The directory of each lock that this process holds. The pid in a lock file cannot tell whether
this process is the holder, because a process in another container may have the same pid."""

FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT})
"""The disk, or this user's quota on it, has no room."""

NOT_SUPPORTED: Final = frozenset({errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP})
"""The file system has no such operation. Some network and FUSE file systems cannot sync a
directory."""


WRITES_THROUGH: Final = frozenset({"ext2", "ext3", "ext4", "f2fs", "overlay", "tmpfs", "xfs"})
"""Linux file systems where a write with ``RWF_DSYNC`` does all that ``fdatasync`` does. For others,
above all those behind a network or a virtual machine, the flag is not relied on."""


def boot_id() -> str:
    """The id of this boot of this machine, or ``""`` where the kernel has none."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_bytes().decode().strip()
    except OSError, ValueError:
        return ""


class RealFiles:
    """``ports.FileSystem`` over the operating system.

    The last synced directory stays open until ``close``. So a store that has renamed a file can
    still sync the rename after the application has used up all descriptors.
    """

    def __init__(self) -> None:
        self._last_synced: _Directory | None = None
        # The directory of the last file that was opened for reading, and its file system's type.
        self._last_read = "", ""

    def make_dir(self, path: Path) -> None:
        """Create a directory that only its owner can access, and any missing parents. The name of
        each new directory is synced."""
        path = path.absolute()
        missing = [at for at in (path, *path.parents) if not at.exists()]
        for directory in reversed(missing):
            directory.mkdir(0o700 if directory == path else 0o755, exist_ok=True)
            self._sync_name(directory)
        if not missing:
            # The directory exists, but its creator may have been killed before it synced the name.
            self._sync_name(path)
        if not path.is_dir():
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), str(path))

    def _sync_name(self, directory: Path) -> None:
        """Sync a new directory's entry in its parent."""
        try:
            self.sync_dir(directory.parent)
        except PermissionError:
            # A parent of mode 0711 can be traversed but not read, and a sync needs read access. So
            # sync the directory itself: journaling file systems then write its name too.
            self.sync_dir(directory)

    def list_dir(self, path: Path) -> list[str]:
        """Names in a directory, sorted."""
        return sorted(os.listdir(path))

    def read(self, path: Path) -> bytes:
        """The content of the whole file."""
        return path.read_bytes()

    def open_read(self, path: Path) -> RealReadFile:
        """Open for reading at any offset. A thread that may not wait for the disk gets
        ``WouldBlock``, unless the kernel can open the file from its caches."""
        directory = str(path).rpartition(os.sep)[0]
        if this_thread.may_wait:
            file = RealReadFile(os.open(path, os.O_RDONLY | os.O_CLOEXEC))
            self._last_read = directory, file.kind
            return file
        # Only the file system types in ``LOCAL`` open a cached path without I/O. Finding out the
        # type may need I/O too. So use the type in ``_last_read``, which a thread that may wait has
        # noted, if that is for the same directory.
        last_directory, kind = self._last_read
        if directory != last_directory or kind not in LOCAL:
            raise WouldBlock
        return RealReadFile(open_cached(str(path)), kind)

    def open_append(self, path: Path) -> RealAppendFile:
        """Open for appending at the end, created when absent."""
        return RealAppendFile(path)

    def replace(self, source: Path, target: Path) -> None:
        """Atomic rename over the target."""
        os.replace(source, target)

    def remove(self, path: Path) -> None:
        """Delete a file."""
        os.remove(path)

    def sync_dir(self, path: Path) -> None:
        """Make the directory's entries durable."""
        directory = self._last_synced
        if directory is None or not directory.is_at(path):
            directory = self._last_synced = None  # frees its descriptor, perhaps the only one left
            directory = self._last_synced = _Directory(path)
        directory.sync()

    def close(self) -> None:
        """Close the cached directory. A later ``sync_dir`` opens it again."""
        self._last_synced = None

    def link(self, source: Path, target: Path) -> None:
        """Hard link: a second name for the same file."""
        os.link(source, target)


class _Directory:
    """An open directory. Threads that are syncing it keep a reference; the last one closes it."""

    _descriptor = -1

    def __init__(self, path: Path) -> None:
        self._descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        self._identity = os.fstat(self._descriptor)

    def is_at(self, path: Path) -> bool:
        """Whether the path still names this directory, and not a new one in its place."""
        return os.path.samestat(os.stat(path), self._identity)

    def sync(self) -> None:
        try:
            os.fsync(self._descriptor)
        except OSError as error:
            if error.errno not in NOT_SUPPORTED:
                raise

    def __del__(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)


class RealReadFile:
    """``ports.ReadFile`` over a descriptor, not over ``mmap``. A page that the disk has lost raises
    ``OSError`` here, whereas in a mapping it would kill the process. ``kind`` is the type of the
    file system that holds the file.
    """

    _descriptor = -1

    def __init__(self, descriptor: int, kind: str = "") -> None:
        self._descriptor = descriptor
        self.kind = kind or _cached_kind_of(os.fstat(descriptor).st_dev)
        self._is_in_memory = self.kind in IN_MEMORY

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        """Up to ``size_bytes`` bytes; fewer at the end of the file."""
        if this_thread.may_wait or self._is_in_memory:
            return os.pread(self._descriptor, size_bytes, offset)
        return read_cached(self._descriptor, offset, size_bytes)

    def size(self) -> int:
        """Length in bytes."""
        return os.fstat(self._descriptor).st_size

    def close(self) -> None:
        """Close the descriptor. A second call does nothing."""
        descriptor = self._descriptor
        self._descriptor = -1
        if descriptor >= 0:
            os.close(descriptor)

    def __del__(self) -> None:
        # A reader of a replaced SSTable keeps the file open. The last reference closes it.
        self.close()


def sync_data(descriptor: int) -> None:
    """Sync a file's data and length. Timestamps are not synced, because nothing reads them."""
    if sys.platform == "darwin":
        # On macOS, fsync stops at the drive's cache.
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in NOT_SUPPORTED:
                raise
            os.fsync(descriptor)
    else:
        os.fdatasync(descriptor)


class RealAppendFile:
    """``ports.AppendFile`` over a descriptor. Unbuffered, because an engine writes whole
    records."""

    def __init__(self, path: Path) -> None:
        self._descriptor = open_private(path, os.O_WRONLY | os.O_APPEND)
        # Whether one system call can both write and sync; None until ``append_synced`` has checked.
        self._writes_through: bool | None = None

    def append(self, data: bytes) -> None:
        """Write all of the data. If a system call writes only a part, the rest is written by
        another one, which raises the kernel's error if there is one."""
        written = os.write(self._descriptor, data)
        if written != len(data):
            self._append_rest(data, written)

    def append_synced(self, data: bytes) -> None:
        """``append`` and ``sync``, in one system call where the file system supports that. This
        saves time, because a thread has to wait for the GIL after each system call."""
        if self._writes_through is None:
            kind = _kind_of(os.fstat(self._descriptor).st_dev)
            self._writes_through = kind in WRITES_THROUGH
        if self._writes_through:
            try:
                written = write_through(self._descriptor, data)
            except OSError as error:
                if error.errno not in NOT_SUPPORTED:
                    raise
                self._writes_through = False
            else:
                if written == len(data):
                    return
                self._append_rest(data, written)
                self.sync()
                return
        self.append(data)
        self.sync()

    def _append_rest(self, data: bytes, written: int) -> None:
        rest = memoryview(data)[written:]
        while rest:
            if not written:
                raise OSError(
                    errno.EIO, "the write system call wrote 0 bytes without reporting an error"
                )
            written = os.write(self._descriptor, rest)
            rest = rest[written:]

    def truncate(self, size_bytes: int) -> None:
        """Cut the file. ``O_APPEND`` makes the next write start at the new end."""
        os.ftruncate(self._descriptor, size_bytes)

    def sync(self) -> None:
        sync_data(self._descriptor)

    def size(self) -> int:
        """Length in bytes."""
        return os.fstat(self._descriptor).st_size

    def close(self) -> None:
        """Close without syncing."""
        os.close(self._descriptor)


@lru_cache(maxsize=16)
def _cached_kind_of(device: int) -> str:
    return _kind_of(device)


def _kind_of(device: int) -> str:
    """The file system type of this device, or ``""`` where the kernel does not tell."""
    number = f"{os.major(device)}:{os.minor(device)}"
    try:
        mounts = Path("/proc/self/mountinfo").read_text("utf-8", "replace").splitlines()
    except OSError:
        return ""
    # "36 35 98:0 / /mnt rw,noatime master:1 - ext3 /dev/root rw"
    kinds = (line.partition(" - ")[2].split()[0] for line in mounts if line.split()[2] == number)
    return next(kinds, "")


def resolved(directory: Path) -> Path:
    """The real path of a data directory, fixed while the store is open. Later changes of the
    working directory or of a symbolic link must not move the store.

    Raises:
        StorageError: a symbolic link on the path is broken. Creating its target would start an
            empty store beside a volume that is not mounted.
    """
    for at in (directory.absolute(), *directory.absolute().parents):
        if at.is_symlink() and not at.exists():
            raise StorageError(
                f"data directory {directory}: {at} is a link to {at.readlink()}, which does not "
                "exist: mount or create the target first"
            )
    return directory.resolve()


class DirectoryLock:
    """An exclusive ``flock`` on a data directory, held until ``release`` or the end of the process.

    A storage engine takes it when it opens, and releases it in ``close``. The kernel releases it
    however the process ends, so a stale lock cannot exist. The pid in the file ``LOCK`` serves the
    error message only. The forked child of a member closes its copy.

    Args:
        directory: it must exist.
        labelled: write this process's pid into the lock file. Pass False where the file may belong
            to another program.

    Raises:
        DataDirLocked: another engine, of this process or another, holds the lock.
        StorageError: the directory cannot be written, or its file system has no locks.
        DiskFull: there is no space for the file ``LOCK``.
        OSError: no file descriptor is left.
    """

    def __init__(self, directory: Path, *, labelled: bool = True) -> None:
        path = directory / LOCK_NAME
        self._origin = forks.origin()  # its ``is_inherited`` is true in a forked child
        locked_directories.add(os.path.realpath(directory))
        try:
            self._descriptor = open_private(path, os.O_RDWR)
        except OSError as error:
            if error.errno in NO_DESCRIPTOR:
                raise  # a shortage of this process, not a fault of the directory
            kind = DiskFull if error.errno in FULL else StorageError
            raise kind(
                f"data directory {directory} cannot be written: {error.strerror}{whose(error)}; "
                "give this process a writable directory of its own"
            ) from error
        try:
            self._acquire(directory)
            if labelled:
                self._label(directory)
        except BaseException:
            os.close(self._descriptor)
            raise
        _held[self] = os.path.realpath(directory)

    def _acquire(self, directory: Path) -> None:
        try:
            if try_flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB):
                return
        except OSError as error:
            raise StorageError(
                f"data directory {directory} cannot be locked: {error.strerror}; use a file "
                "system that supports flock, such as a local disk"
            ) from error
        pid, holder_boot_id = self._holder()
        has_own_pid = pid == str(os.getpid())
        if has_own_pid and os.path.realpath(directory) in [*_held.values()]:
            raise DataDirLocked(
                f"data directory {directory} is already open in this process: use the member "
                "that has it, or close() that first (in a notebook, also by restarting the "
                "kernel); every member needs its own data directory"
            )
        process = f"process {pid}" if pid else "another process"
        # A different boot id means that the holder runs on another machine, or in another
        # container, and shares this file system.
        elsewhere = " on another machine" if holder_boot_id not in ("", boot_id()) else ""
        raise DataDirLocked(
            f"data directory {directory} is in use by {process}{elsewhere}; every member "
            "needs its own data directory: stop that process, or choose another data_dir"
        )

    def _holder(self) -> tuple[str, str]:
        """The pid and boot id in the lock file. Both are empty if the file belongs to another
        program, or cannot be read. On SMB, for example, a lock also blocks reads."""
        try:
            label = os.pread(self._descriptor, LABEL_BYTES, 0).decode("ascii", "replace")
        except OSError:
            return "", ""
        pid, *rest = label.split() or [""]
        return (pid, " ".join(rest)) if pid.isdigit() else ("", "")

    def _label(self, directory: Path) -> None:
        try:
            # The label has a fixed width and is written in place, so that only the first write
            # needs disk space.
            label = f"{os.getpid():10d} {boot_id():36s}\n"
            os.pwrite(self._descriptor, label.encode(), 0)
        except OSError as error:
            # The lock holds without its label, and a store on a full disk must stay readable.
            if error.errno not in FULL:
                raise StorageError(
                    f"data directory {directory} cannot be written: {error.strerror}"
                ) from error

    def release(self) -> None:
        """Release the lock. A forked child only closes its copy, so it cannot release the lock of
        its parent. The parent unlocks explicitly, so the lock ends even if children still have
        copies of the descriptor. A second call does nothing."""
        descriptor = self._descriptor
        self._descriptor = -1
        _held.pop(self, None)
        if descriptor >= 0:
            if not self._origin.is_inherited:
                fcntl.flock(descriptor, fcntl.LOCK_UN)
            os.close(descriptor)


PRIVATE: Final = 0o600
"""Mode of new files: stored data is readable by its owner only."""


def open_private(path: Path, flags: int) -> int:
    """Open a file, and create it if it is absent. Returns its descriptor."""
    flags |= os.O_CREAT | os.O_CLOEXEC
    if os.geteuid() == 0:
        with suppress(FileExistsError):
            descriptor = os.open(path, flags | os.O_EXCL, PRIVATE)
            with suppress(OSError):  # root of a container may lack the right
                os.fchown(descriptor, *_new_owner(path))
            return descriptor
    return os.open(path, flags, PRIVATE)


def give_to_directory_owner(socket: Path) -> None:
    """If root has just bound this socket, give it to the owner of its directory."""
    if os.geteuid() == 0:
        with suppress(OSError):
            os.lchown(socket, *_new_owner(socket))


def _new_owner(path: Path) -> tuple[int, int]:
    """The user and group that get a file which root has created. -1 changes nothing."""
    directory = path.parent.stat()
    return (directory.st_uid, directory.st_gid) if directory.st_uid else (-1, -1)


def whose(error: OSError) -> str:
    """An addition to an error message, if access was denied to a file of another user. It names the
    file, its owner and the cure. Empty for any other error."""
    if not isinstance(error, PermissionError) or not isinstance(error.filename, (str, Path)):
        return ""
    path = Path(error.filename).absolute()
    obstacle = next(at for at in (path, *path.parents) if owner_of(at) is not None)
    owner = owner_of(obstacle)
    if owner is None or owner == os.geteuid():
        return ""
    me = _name(os.geteuid())
    text = f" ({obstacle} belongs to {_name(owner)}, and this process runs as {me}: "
    text += "run it as that user"
    if obstacle == path and not path.is_dir():
        text += f", or apply 'chown -R {me}' to the directory"
    return text + ")"


def owner_of(path: Path) -> int | None:
    """The id of the user who owns a file; None if the file cannot be seen."""
    try:
        return path.stat().st_uid
    except OSError:
        return None


def _name(user: int) -> str:
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:
        return str(user)
