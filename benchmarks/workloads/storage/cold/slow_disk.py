"""A simulated network disk: each read takes 5 ms, and any number of reads may overlap."""

from __future__ import annotations

import contextlib
import mmap
import os
import time
from collections.abc import Iterator
from typing import Any, Final

READ_SECONDS: Final = 0.005


@contextlib.contextmanager
def slow_disk() -> Iterator[None]:
    """Delay the positioned reads of this process, beginning with an empty page cache."""
    pread, preadv, fadvise = os.pread, os.preadv, os.posix_fadvise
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

    def read_into(file: int, buffers: Any, offset: int, flags: int = 0) -> int:
        size = sum(map(len, buffers))
        if seconds := fetch(file, offset, size):
            fadvise(file, offset, size, os.POSIX_FADV_WILLNEED)  # The real disk reads meanwhile.
            if flags & os.RWF_NOWAIT:
                raise BlockingIOError
            time.sleep(seconds)
        return preadv(file, buffers, offset, flags)

    def advise(file: int, offset: int, size: int, advice: int) -> None:
        if advice == os.POSIX_FADV_WILLNEED:
            fetch(file, offset, size)
        fadvise(file, offset, size, advice)

    vars(os).update(pread=read, preadv=read_into, posix_fadvise=advise)
    try:
        yield
    finally:
        vars(os).update(pread=pread, preadv=preadv, posix_fadvise=fadvise)
