"""A lock on the path of a data directory. The lock file inside a directory is moved or deleted with
that directory. Without a lock on the path, a second member could then start at the same path while
the first still serves.

Rules:
    - Each path is hashed to one byte of a single file in the user's private folder, and that byte
      is locked. So locks leave no files behind. The kernel releases the lock however the process
      ends (an open file description lock of Linux).
    - The same path in another mount namespace gets another byte. Two containers may share
      ``/dev/shm``, where the file is, and yet have different directories at the same path.
    - Where this lock is not available, the member starts with only the lock inside its directory.
"""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import Final

from xxhash import xxh3_64_intdigest

from dynamokv.errors import ConfigError, DataDirLocked
from dynamokv.runtime.system.user_folder import IN_MEMORY, folder_of_user
from dynamokv.storage.files import DirectoryLock, open_private, owner_of
from dynamokv.util import forks
from dynamokv.util.system import fcntl

_FLOCK: Final = Struct("hhqqi4x")
"""C's ``struct flock``: the type of the lock, whence, start, length, and a process id."""

_F_OFD_GETLK = 36
_F_OFD_SETLK = 37

_descriptors: Final[dict[PathLock, int]] = {}
"""The open files of this process's locks. A forked child closes its copies, which would keep a lock
after the parent has ended."""


class PathLock:
    """The lock file inside a data directory, and the lock on its real path. Raises
    ``DataDirLocked`` if another member has either."""

    def __init__(self, directory: Path) -> None:
        self._inner = DirectoryLock(directory)
        try:
            _descriptors[self] = _open(directory)
            fcntl.fcntl(_descriptors[self], _F_OFD_SETLK, _byte_of(directory))
        except BlockingIOError:
            self.release()
            raise DataDirLocked(
                f"data directory {directory} was deleted, emptied, moved or mounted over, and its "
                "member still runs: stop that process first"
            ) from None
        except OSError, ConfigError:
            pass

    def release(self) -> None:
        if (descriptor := _descriptors.pop(self, None)) is not None:
            with suppress(OSError):  # explicitly, because a child may just have got a copy
                fcntl.fcntl(descriptor, _F_OFD_SETLK, _FLOCK.pack(fcntl.F_UNLCK, 0, 0, 0, 0))
            os.close(descriptor)
        self._inner.release()


def is_path_locked(directory: Path) -> bool:
    """Whether a running member is known to have opened a directory at this real path."""
    with suppress(OSError, ConfigError), os.fdopen(_open(directory), "rb", 0) as file:
        found = fcntl.fcntl(file, _F_OFD_GETLK, _byte_of(directory))
        lock_type, *_ = _FLOCK.unpack(found)
        return bool(lock_type != fcntl.F_UNLCK)
    return False


def _open(directory: Path) -> int:
    """Open this user's file of path locks. Root uses that of the user who owns the nearest existing
    parent of the data directory."""
    if sys.platform != "linux":
        raise OSError("only Linux has these locks")
    owners = (owner for owner in map(owner_of, directory.parents) if owner is not None)
    folder = folder_of_user(IN_MEMORY, os.geteuid() or next(owners, 0))
    return open_private(folder / "paths", os.O_RDWR | os.O_NOFOLLOW)


def _byte_of(directory: Path) -> bytes:
    """A write lock on the byte that stands for this path, as a ``struct flock``."""
    namespace = Path("/proc/self/ns/mnt").stat().st_ino
    # The hash is cut to 62 bits, because a file offset is a signed 64-bit number.
    offset = xxh3_64_intdigest(os.fsencode(directory), namespace) >> 2
    return _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, offset, 1, 0)


@forks.in_child
def _close_copies() -> None:
    while _descriptors:
        os.close(_descriptors.popitem()[1])
