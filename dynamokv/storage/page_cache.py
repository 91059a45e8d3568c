"""Non-blocking file reads: a thread that may not wait gets only what the page cache has.

A read that waits for the disk would stall the event loop, but to hand every read to a thread costs
more than the read. So the event loop tries each read without waiting, and only a miss goes to a
thread.

On Linux, a read with ``RWF_NOWAIT`` fails unless its bytes are in the page cache. From Linux 5.9 to
6.11, such a miss does not make the kernel fetch them. So after repeated misses, a thread has to
make an ordinary read.

macOS, and file systems such as overlay and FUSE, lack that flag. There, every read counts as a
miss, and only the engine's own caches answer at once. A file system in memory never waits.

An SSTable that was closed for lack of descriptors is also reopened without waiting: since Linux
5.12, an open with ``RESOLVE_CACHED`` fails unless the kernel has the whole path in memory.
"""

from __future__ import annotations

import os
import threading
from typing import Final

from dynamokv.ports import WouldBlock
from dynamokv.util import libc
from dynamokv.util.busy_poll import busy_poll

IN_MEMORY: Final = frozenset({"ramfs", "tmpfs"})
LOCAL: Final = IN_MEMORY | {"ext2", "ext3", "ext4", "f2fs", "xfs"}
"""File systems that open a cached path without I/O. NFS and FUSE would still ask their server."""


class PageMiss(WouldBlock):
    """The page cache lacks some bytes, and may have begun to read them. The arguments are their
    offset and their size."""


class _ReadingThread(threading.local):
    may_wait = True


this_thread: Final = _ReadingThread()
"""While ``may_wait`` is false in a thread, its file access raises ``WouldBlock`` instead of waiting
for the disk."""


def open_cached(path: str) -> int:
    """Open a file of a ``LOCAL`` file system for reading, if the kernel has its path in memory.
    Every failure raises ``WouldBlock``. If the cause is a real error, the caller's ordinary open
    then reports it."""
    try:
        return libc.open_nowait(os.fsencode(path), os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        raise WouldBlock from None


def read_cached(descriptor: int, offset: int, size_bytes: int) -> bytes:
    """``os.pread`` of bytes that are all in the page cache. A cache miss, an error and the end of
    the file all raise ``WouldBlock``. The caller's ordinary read then tells them apart."""
    buffer = bytearray(size_bytes)
    # A miss may start a read from the disk, and a fast disk delivers within microseconds. So try
    # again for as long as ``busy_poll`` allows.
    if _try_read(descriptor, buffer, offset) or busy_poll.succeeds(
        _try_read, descriptor, buffer, offset
    ):
        return bytes(buffer)
    raise PageMiss(offset, size_bytes)


def _try_read(descriptor: int, buffer: bytearray, offset: int) -> bool:
    """Read into the buffer. Returns whether the page cache had all its bytes."""
    try:
        return libc.read_nowait(descriptor, buffer, offset) == len(buffer)
    except BlockingIOError:
        return False
    except OSError, AttributeError, NotImplementedError:
        raise WouldBlock from None
