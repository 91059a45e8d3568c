"""The file that an export writes. By default only its owner can read it, and it appears only when
it is complete.

Rules:
    - A new file is readable by its owner only, as the files of a data directory are.
    - A replaced file keeps its permissions, and a symbolic link keeps pointing to it.
    - The data is written to a temporary file with a hidden name, which only its owner can read.
      That file is synced and renamed when it is complete. So an export that fails or is killed
      overwrites nothing, and leaves no file that could be taken for a whole export.
    - A name such as ``/dev/stdout`` is a file that the shell has opened, perhaps to append to it.
      The export writes to that open file directly, and never replaces it.
"""

from __future__ import annotations

import os
import re
import stat
import sys
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from dynamokv.errors import BackupError, DynamoKVError
from dynamokv.storage.files import RealFiles

STANDARD: Final = "-"

NAME_CHARACTERS: Final = 50
"""How much of the file's name goes into the temporary name, which must fit into 255 bytes."""

_DESCRIPTOR: Final = re.compile(r"/dev/stdout|/(?:dev|proc/self)/fd/(\d{1,9})")


@contextmanager
def written(name: str) -> Iterator[BinaryIO]:
    """The file of this name, or standard output. Raises ``BackupError``."""
    if name == STANDARD:
        yield sys.stdout.buffer
        return
    try:
        with _opened(name) as file:
            yield file
    except DynamoKVError:
        raise  # some errors of the ring are timeouts, and so an OSError as well
    except OSError as error:
        raise BackupError(f"{name} cannot be written: {error.strerror}") from error


def _opened(name: str) -> AbstractContextManager[BinaryIO]:
    if found := _DESCRIPTOR.fullmatch(name):
        return os.fdopen(int(found[1] or 1), "wb", closefd=False)
    path = Path(name)
    if path.exists() and not path.is_file():
        return path.open("wb")
    return _replaced(Path(os.path.realpath(path)))


@contextmanager
def _replaced(path: Path) -> Iterator[BinaryIO]:
    """A new file, which takes this path when the block ends without an error."""
    descriptor, name = tempfile.mkstemp(".part", f".{path.name[:NAME_CHARACTERS]}.", path.parent)
    part = Path(name)
    try:
        with os.fdopen(descriptor, "wb") as file:
            yield file
            file.flush()
            # The store's own ``sync`` also flushes the drive's cache on macOS, unlike ``os.fsync``.
            with closing(RealFiles().open_append(part)) as same:
                same.sync()
            with suppress(FileNotFoundError):
                _copy_permissions(path.stat(), descriptor)
        part.replace(path)
    except BaseException:
        part.unlink(missing_ok=True)
        raise


def _copy_permissions(old: os.stat_result, descriptor: int) -> None:
    """Give the new file the owner, group and mode of the old file, as far as this user and the file
    system allow. If the group cannot be kept, the new file's group gets no rights."""
    # Set the group and the owner separately, because a user may be allowed to set only the group.
    # -1 leaves an id unchanged.
    for owner, group in ((-1, old.st_gid), (old.st_uid, -1)):
        with suppress(OSError):
            os.fchown(descriptor, owner, group)
    mode = stat.S_IMODE(old.st_mode)
    if os.fstat(descriptor).st_gid != old.st_gid:
        mode &= ~stat.S_IRWXG
    with suppress(OSError):
        os.fchmod(descriptor, mode)
