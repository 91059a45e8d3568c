"""The manifest file: appends edits to the tree of SSTables, and switches between manifests.

The manifest tells a restarted store which SSTables are its own, and in which levels. To rewrite the
whole list after each flush would be slow, so each change is appended as an *edit*. When the file
has grown too long, a new manifest replaces it. The small file ``CURRENT`` names the one in use.

Invariants:

- A manifest begins with the whole *tree*, the list of all SSTables by level. ``CURRENT`` only ever
  names a manifest that is complete and synced. So a crash during the switch leaves a usable
  manifest.
- An edit is durable before ``append`` returns. Only then may the files that the edit removed be
  deleted. Otherwise a crash could leave a manifest that names deleted files.
- The file ``RESERVE`` holds only zeros, and is deleted when an edit finds the disk full. So a full
  disk does not stop the compactions that free space.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from dynamokv.errors import DiskFull
from dynamokv.limits import KiB, MiB
from dynamokv.ports import FileSystem
from dynamokv.storage.files import FULL
from dynamokv.storage.lsm.atomic_files import create_file, write_file
from dynamokv.storage.lsm.file_names import CURRENT, RESERVE, FileType, file_name
from dynamokv.storage.lsm.framing import (
    FileKind,
    RecordType,
    encode_header,
    encode_record,
    salt_seed,
)
from dynamokv.storage.lsm.manifest.codec import encode_edit
from dynamokv.storage.lsm.record_writer import RecordWriter
from dynamokv.storage.lsm.tree import LevelTree, TreeEdit
from dynamokv.util.logs import get_logger
from dynamokv.util.resources import NO_DESCRIPTOR

MANIFEST_BYTES_MAX: Final = 4 * MiB
"""A manifest larger than this, and larger than twice the size of its tree, is rewritten."""

RESERVE_BYTES: Final = 256 * KiB
"""The size of the file ``RESERVE``: enough for a few thousand edits."""

LENT_BYTES: Final = 16 * KiB
"""The part of the reserve that is freed for the first writes of a member that starts on a full
disk. Other programs may take the freed space that those writes do not use, so only a small part is
freed, and the rest stays for later starts."""

_logger = get_logger("dynamokv.storage")


class Manifest:
    """The manifest of an open store. Not thread-safe: the caller serialises all calls."""

    def __init__(
        self,
        files: FileSystem,
        directory: Path,
        salt: Callable[[], bytes],
        bytes_max: int = MANIFEST_BYTES_MAX,
    ) -> None:
        self._files = files
        self._directory = directory
        self._salt = salt
        self._bytes_max = bytes_max
        self._rewrite_above = bytes_max
        self._has_reserve = False
        self.writer = RecordWriter(directory, RecordType.EDIT)

    def resume(self, number: int, salt: bytes, size_bytes: int, sequence: int) -> None:
        """Append to an existing manifest, after its last valid record.

        Raises:
            OSError: the file cannot be opened, truncated or synced.
        """
        path = self._directory / file_name(FileType.MANIFEST, number)
        file = self._files.open_append(path)
        self.writer.switch_to(file, number, salt, size_bytes, sequence)
        if file.size() > size_bytes:
            file.truncate(size_bytes)
        # Sync even if nothing was truncated: edits of a killed process may be in the page cache
        # only.
        file.sync()
        self._files.sync_dir(self._directory)
        self._rewrite_above = max(self._bytes_max, 2 * size_bytes)

    def begin(self, number: int, tree: LevelTree) -> None:
        """Write a new manifest that contains this whole tree, and switch to it.

        Raises:
            OSError: the switch failed. An earlier manifest stays in use.
            StorageError: it is unknown which manifest is in use. The store must be reopened.
        """
        salt = self._salt()
        pieces = manifest_pieces(tree, salt)
        path = self._directory / file_name(FileType.MANIFEST, number)
        file = create_file(self._files, path, pieces)
        try:
            self._files.sync_dir(self._directory)
            set_current(self._files, self._directory, number)
        except OSError as error:
            file.close()
            # ``CURRENT`` is replaced by a rename, which may have happened despite the error. But if
            # the process had no free descriptor, the rename was not even attempted.
            if error.errno not in NO_DESCRIPTOR and self._may_name(number):
                # ``fail`` makes the writer refuse all further edits, and returns the error.
                raise self.writer.fail("switching to a new manifest file", error) from error
            with suppress(OSError):  # recovery must not take this older tree for the newest
                self._files.remove(path)
            raise
        except BaseException:
            file.close()
            raise
        previous = self.writer.number
        size_bytes = sum(map(len, pieces))
        self.writer.switch_to(file, number, salt, size_bytes, sequence=1)  # the tree is record 0
        self._rewrite_above = max(self._bytes_max, 2 * size_bytes)
        if previous:
            with suppress(OSError):  # the next opening deletes it
                self._files.remove(self._directory / file_name(FileType.MANIFEST, previous))

    def _may_name(self, number: int) -> bool:
        """Whether ``CURRENT`` may name this manifest. A rename can take effect although it reported
        an error (facebook/rocksdb#8192)."""
        try:
            current = self._files.read(self._directory / CURRENT)
        except FileNotFoundError:
            return False
        except OSError:
            return True
        return current == current_text(number)

    @property
    def wants_rewrite(self) -> bool:
        """Whether the manifest has grown enough for a rewrite (``begin``)."""
        return self.writer.size_bytes > self._rewrite_above

    def append(self, edit: TreeEdit) -> None:
        """Append an edit and sync it.

        Raises:
            DiskFull: the edit was not written, and the reserve is used up.
            StorageError: it is unknown whether the edit is on the disk. The store must be reopened.
        """
        payload = encode_edit(edit)
        try:
            self.writer.append(payload)
        except DiskFull:
            if not self.spend_reserve():
                raise
            self.writer.append(payload)
        self.writer.sync()

    def keep_reserve(self) -> None:
        """Create the reserve file if it is missing and the disk has room. Never raises."""
        if self._has_reserve:
            return
        try:
            if RESERVE not in self._files.list_dir(self._directory):
                write_file(self._files, self._directory / RESERVE, [bytes(RESERVE_BYTES)])
            self._has_reserve = True
        except OSError as error:
            if error.errno not in FULL:
                _logger.warning(
                    "%s: cannot create the RESERVE file, which keeps disk space free for the "
                    "manifest: %s",
                    self._directory,
                    error,
                )

    def lend_reserve(self) -> None:
        """Shorten the reserve file, to make room for the write-ahead log. Never raises."""
        with suppress(OSError), closing(self._files.open_append(self._directory / RESERVE)) as file:
            file.truncate(max(file.size() - LENT_BYTES, 0))
            file.sync()  # some file systems free the blocks only then

    def refill_reserve(self) -> None:
        """Undo the ``lend_reserve`` of earlier runs, as far as the disk has room. Never raises."""
        with suppress(OSError), closing(self._files.open_append(self._directory / RESERVE)) as file:
            file.append(bytes(max(RESERVE_BYTES - file.size(), 0)))

    def spend_reserve(self) -> bool:
        """Delete the reserve file to make room. False if there is none."""
        self._has_reserve = False
        try:
            self._files.remove(self._directory / RESERVE)
        except OSError:
            return False
        _logger.warning(
            "%s: the disk is full, so the RESERVE file is deleted to make room for the manifest; "
            "free some disk space",
            self._directory,
        )
        return True

    def close(self) -> None:
        """Close the file without syncing."""
        self.writer.close()


def manifest_pieces(tree: LevelTree, salt: bytes) -> list[bytes]:
    """The content of a new manifest: a header, and the whole tree as record 0."""
    payload = encode_edit(tree.as_edit())
    record = encode_record(salt_seed(salt), RecordType.EDIT, 0, payload)
    return [encode_header(FileKind.MANIFEST, salt, 0), record]


def set_current(files: FileSystem, directory: Path, number: int) -> None:
    """Make ``CURRENT`` name this manifest, durably."""
    write_file(files, directory / CURRENT, [current_text(number)])


def current_text(number: int) -> bytes:
    """The content of ``CURRENT``."""
    return file_name(FileType.MANIFEST, number).encode() + b"\n"
