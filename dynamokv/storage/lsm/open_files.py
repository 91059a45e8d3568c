"""Table cache: bounds the number of SSTables that have a file descriptor.

Rules:

- Eviction closes nothing. It drops the cache's reference, and the last reference closes the file.
  So a descriptor is never closed while a thread reads from it. Otherwise that thread could read
  another file that has got the same descriptor number.
- No lock is taken, because a signal handler may read from the store, and would deadlock if it had
  interrupted the holder of the lock. Each change is one atomic dict operation. An ``OrderedDict``
  would not do, because its operations are not atomic: other threads run while a replaced file is
  closed.
- The file that was opened first is evicted first. Opening it again takes microseconds, which costs
  less than tracking which file was read least recently.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from dynamokv.ports import FileSystem, ReadFile
from dynamokv.util.resources import NO_DESCRIPTOR


class OpenFiles:
    """The open table files of one store or job, by their numbers; at most ``count_max``.

    Attributes:
        cached: files that may be evicted, oldest first.
        held: files that stay open, because they were deleted while a reader needs them.
    """

    def __init__(self, files: FileSystem, count_max: int) -> None:
        self._files = files
        self._count_max = count_max
        self.cached: dict[int, ReadFile] = {}
        self.held: dict[int, ReadFile] = {}

    def __len__(self) -> int:
        return len(self.cached) + len(self.held)

    def open(self, number: int, path: Path) -> ReadFile:
        """Open a file, and evict others to make room for it. Raises ``OSError``."""
        while self.cached and len(self) >= self._count_max:
            self._evict()
        while True:
            try:
                file = self.cached[number] = self._files.open_read(path)
            except OSError as error:
                if error.errno not in NO_DESCRIPTOR or not self.cached:
                    raise
                # The application has taken all descriptors. Free one of the cache's own, and try
                # again.
                self._evict()
            else:
                return file

    def hold(self, number: int) -> bool:
        """Keep a file open until ``forget``. False if it is not open, or too many are held."""
        file = self.cached.get(number)
        if file is None or len(self.held) >= self._count_max // 2:
            return False
        self.held[number] = file
        self.cached.pop(number, None)
        return True

    def forget(self, number: int) -> ReadFile | None:
        """Remove a file from the cache, and return it if it was open."""
        return self.held.pop(number, self.cached.pop(number, None))

    def _evict(self) -> None:
        with suppress(KeyError, RuntimeError, StopIteration):  # another thread has changed it
            del self.cached[next(iter(self.cached))]
