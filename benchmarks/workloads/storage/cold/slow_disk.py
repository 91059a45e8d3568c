"""A simulated network disk: each read takes 5 ms, and any number of reads may overlap."""

from __future__ import annotations

import contextlib
import mmap
import os
import time
from collections.abc import Iterator
from typing import Final

READ_SECONDS: Final = 0.005


@contextlib.contextmanager
def slow_disk() -> Iterator[None]:
    """Delay the positioned reads of this process, beginning with an empty page cache."""
    from dynamokv.util import libc  # a compared revision may lack it

    pread, read_nowait, fadvise = os.pread, libc.read_nowait, os.posix_fadvise
    arrivals: dict[tuple[int, int], float] = {}

    def fetch(file: int, offset: int, size: int) -> float:
        """Begin to read the missing pages, and return the seconds until all are there."""
        inode, now = os.fstat(file).st_ino, time.monotonic()
        pages = range(offset // mmap.PAGESIZE, (offset + size - 1) // mmap.PAGESIZE + 1)
        times = [arrivals.setdefault((inode, page), now + READ_SECONDS) for page in pages]
        return max([now, *times]) - now

    def read(file: int, size: int, offset: int) -> bytes:
        if seconds := fetch(file, offset, size):
            time.sleep(seconds)
        return pread(file, size, offset)

    def read_into(file: int, buffer: bytearray, offset: int) -> int:
        size = len(buffer)
        if fetch(file, offset, size):
            fadvise(file, offset, size, os.POSIX_FADV_WILLNEED)  # The real disk reads meanwhile.
            raise BlockingIOError
        return read_nowait(file, buffer, offset)

    def advise(file: int, offset: int, size: int, advice: int) -> None:
        if advice == os.POSIX_FADV_WILLNEED:
            fetch(file, offset, size)
        fadvise(file, offset, size, advice)

    vars(os).update(pread=read, posix_fadvise=advise)
    vars(libc).update(read_nowait=read_into)
    try:
        yield
    finally:
        vars(os).update(pread=pread, posix_fadvise=fadvise)
        vars(libc).update(read_nowait=read_nowait)
