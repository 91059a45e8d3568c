"""Descriptions of file damage, and the disk errors that count as damage."""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Final

from dynamokv.ports import FileSystem
from dynamokv.util.classes import NamedTuple

UNREADABLE: Final = frozenset({errno.EIO, errno.EBADMSG, getattr(errno, "EUCLEAN", errno.EIO)})
"""Errors for bytes that a disk or file system has lost. Any other error (permissions, no memory)
may be temporary, and must not make the store set a good file aside."""


class FileFault(NamedTuple):
    """Where and how a file is damaged. ``unreadable``: the disk did not return its bytes at all."""

    file: str
    offset: int
    reason: str
    unreadable: bool = False


def read_or_fault(files: FileSystem, directory: Path, name: str) -> tuple[bytes, FileFault | None]:
    """The content of a file, or its fault.

    Raises:
        OSError: an error that may be temporary; the file may be readable later.
    """
    try:
        return files.read(directory / name), None
    except OSError as error:
        return b"", FileFault(name, 0, damage_of(error), unreadable=error.errno in UNREADABLE)


def damage_of(error: OSError) -> str:
    """Describe a lost or unreadable file. Raises the error again if it may be temporary."""
    if isinstance(error, FileNotFoundError):
        return "the file is missing"
    if error.errno in UNREADABLE:
        return f"the file cannot be read: {error.strerror}"
    raise error
