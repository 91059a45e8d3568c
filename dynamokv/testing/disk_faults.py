"""Faults of a simulated disk, as data: which calls fail, and how."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Collection
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import Final, NamedTuple

SECTOR_BYTES: Final = 512
"""A disk writes a sector completely or not at all."""


class Operation(Enum):
    """The calls of ``ports.FileSystem`` and of its open files."""

    MAKE_DIR = "make_dir"
    LIST_DIR = "list_dir"
    READ = "read"
    OPEN_READ = "open_read"
    READ_AT = "read_at"
    OPEN_APPEND = "open_append"
    APPEND = "append"
    TRUNCATE = "truncate"
    SYNC = "sync"
    SIZE = "size"
    CLOSE = "close"
    REPLACE = "replace"
    REMOVE = "remove"
    SYNC_DIR = "sync_dir"
    LINK = "link"


READS: Final = frozenset({Operation.READ, Operation.READ_AT})
"""Calls that return a file's bytes."""

WRITES: Final = frozenset(
    {
        Operation.MAKE_DIR,
        Operation.OPEN_APPEND,
        Operation.APPEND,
        Operation.TRUNCATE,
        Operation.SYNC,
        Operation.REPLACE,
        Operation.REMOVE,
        Operation.SYNC_DIR,
        Operation.LINK,
    }
)
"""Calls that change what a later process may find. Other calls leave the disk as it is, so a
test needs to try a crash only at these."""


class Call(NamedTuple):
    """One call to the disk."""

    number: int
    """Starts at 1."""
    operation: Operation
    path: Path
    """For ``replace`` and ``link``, the target. For an open file, the path that it was opened
    by."""
    size_bytes: int = 0
    """Bytes to append or to read, or the new size of the file."""
    offset: int = 0

    def __str__(self) -> str:
        return f"{self.number} {self.operation.value} {self.path} {self.size_bytes}@{self.offset}"


class Crash(BaseException):
    """The process ends here. This class does not derive from ``Exception``, so that no error
    handler can catch it."""


@dataclass(slots=True, kw_only=True)
class Fault:
    """A kind of call that fails: once, several times, or from some call on.

    Attributes:
        operations: the calls that fail.
        name: the file's name, or its beginning.
        where: a further condition on the call.
        skip: number of matching calls that succeed first.
        count: number of matching calls that fail after those; ``None`` for all of them.
        error: an ``errno`` value.
        done: how much of the failing call is done. For an append, the share of its bytes. For a
            sync, the share of the unsynced changes that were written before the disk failed. The
            rest is dropped, and no later sync restores it. Any other call takes full effect if
            ``done`` is 1.0, and otherwise has no effect.
        reverts: after a failed sync, the process no longer sees the dropped changes (btrfs).
            Otherwise it still sees them, though they are on no disk (ext4, xfs).
        struck: number of failures so far.
    """

    operations: Collection[Operation]
    name: str = ""
    where: Callable[[Call], bool] = lambda call: True
    skip: int = 0
    count: int | None = None
    error: int = errno.EIO
    done: float = 0.0
    reverts: bool = False
    struck: int = 0

    def strikes(self, call: Call) -> bool:
        """Whether this call fails. Call it once for each disk call."""
        if call.operation not in self.operations or not call.path.name.startswith(self.name):
            return False
        if not self.where(call):
            return False
        if self.skip:
            self.skip -= 1
            return False
        if self.count is not None and self.struck >= self.count:
            return False
        self.struck += 1
        return True


def os_error(number: int, path: Path) -> OSError:
    """The error of the operating system. Python chooses the subclass."""
    return OSError(number, os.strerror(number), str(path))
