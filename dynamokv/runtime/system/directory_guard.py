"""Stops the writes to a store whose directory was deleted, emptied, moved, or hidden by a mount.
Writes to its open files would still succeed, but the next start would not find them. So the
commit queue calls ``check`` before each batch of writes, and refuses the batch after a ``loss``.

Rules:
    - The directory is lost if a path of the store leads to no file, or to another one than before.
      Any other error may be temporary, and proves nothing.
    - A batch of writes begins only if the paths were checked within the last ``TRUST_SECONDS``.
      They are not checked for each batch, because each check releases the GIL, and every write
      would have to wait to get it back.
    - The loss is final, and stops flushes and compactions too. These open and delete files by their
      paths, which may lead to the files of another store by now.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Final

from dynamokv.ports import StorageEngine
from dynamokv.storage.engine_mark import ENGINE_MARK
from dynamokv.storage.files import LOCK_NAME
from dynamokv.storage.lsm.engine import LSMEngine

TRUST_SECONDS: Final = 0.1

_NO_SUCH_NAME: Final = ".dynamokv-probe"

_GONE: Final = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ESTALE})


def _inode(path: Path) -> object:
    file_stat = path.stat()
    return file_stat.st_dev, file_stat.st_ino


class DirectoryGuard:
    """Watches the directory of a store that has just been opened.

    Args:
        identify: returns a value that distinguishes the file at a path from all other files. If
            there is no such file, it returns None or raises ``OSError``.

    Attributes:
        loss: why the directory is not the store's any more; empty while it is.
        on_check: called with each check, on a thread that may wait for the disk.
    """

    def __init__(
        self,
        engine: StorageEngine,
        directory: Path,
        clock: Callable[[], float],
        identify: Callable[[Path], object] = _inode,
    ) -> None:
        self.loss = ""
        self.on_check: Callable[[], None] = lambda: None
        self.directory = directory
        self._clock = clock
        self._identify = identify
        self._built_in = engine if isinstance(engine, LSMEngine) else None
        self._known: dict[Path, object] = {}  # by path, what ``identify`` has first returned
        self._trusted_until = -inf
        if self._built_in is None:
            # The files of a custom engine come and go. So watch what stays: the directory, the file
            # that names its engine, and the lock file that most engines have.
            for path in (directory, directory / LOCK_NAME, directory / ENGINE_MARK):
                with suppress(OSError):
                    self._known[path] = identify(path)
        self.check()

    def check(self) -> str:
        """Check the paths, unless that was done within ``TRUST_SECONDS``. Returns ``loss``."""
        if not self.loss and (now := self._clock()) >= self._trusted_until:
            self._trusted_until = now + TRUST_SECONDS
            self.on_check()
            paths = self._paths()
            self._known = {path: self._known[path] for path in paths if path in self._known}
            # A path that seems lost is looked up in ``_paths`` again, because the store itself may
            # just have replaced that file.
            if any(self._is_lost(path) and path in self._paths() for path in paths):
                self._fence()
        return self.loss

    def probe(self) -> None:
        """Run ``check``, and then block for as long as the file system is frozen. For that, it
        tries to remove a name that does not exist. On a frozen file system this waits like a write,
        but it causes no write on an idle disk."""
        if not self.check():
            with suppress(OSError):
                (self.directory / _NO_SUCH_NAME).rmdir()

    def is_back(self) -> bool:
        """Whether the very files of a lost store are at their paths again. If only one path is
        known, that proves nothing: the path is then a directory, and a new directory may get the
        same inode."""
        with suppress(OSError):
            return len(self._known) > 1 and all(
                self._identify(path) == known for path, known in self._known.items()
            )
        return False

    def _paths(self) -> list[Path]:
        return [*self._known] if self._built_in is None else self._built_in.written_paths()

    def _is_lost(self, path: Path) -> bool:
        try:
            identity = self._identify(path)
        except OSError as error:
            return error.errno in _GONE
        return identity is None or self._known.setdefault(path, identity) != identity

    def _fence(self) -> None:
        self.loss = (
            "the data directory was deleted, emptied, moved or mounted over. If this member has no "
            f"peer to copy from, put back {self.directory} if you can, and restart the application"
        )
        if self._built_in is not None:
            self._built_in.fence(self.loss)
