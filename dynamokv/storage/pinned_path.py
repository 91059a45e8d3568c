"""A path that stays with a directory, wherever that is moved, for an engine that works by path.

RocksDB opens each new file by its path. If its directory were moved or mounted over, it would write
a part of its store into whatever is there by then, and so ruin both directories. Linux has a path
for each open descriptor, such as ``/proc/self/fd/7``, which follows the directory. Other systems
get the directory's own path.

Rules:
    - A directory has one such path in a process, because RocksDB knows its own locks by path.
    - Only ``unpin`` closes the descriptor, and never the garbage collector. Otherwise the
      descriptor's number might be reused, and the path would lead to another directory while the
      store still writes.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

_DESCRIPTORS: Final = Path("/proc/self/fd")

_pinned: Final[dict[Path, int]] = {}


def pin(directory: Path) -> Path:
    """Return a path that follows this directory, which must exist. Raises ``OSError``."""
    if not _DESCRIPTORS.exists():
        return directory
    for path in [*_pinned]:
        if path.samefile(directory):
            return path
    descriptor = os.open(directory, os.O_RDONLY)
    _pinned[path := _DESCRIPTORS / str(descriptor)] = descriptor
    return path


def unpin(path: Path) -> None:
    """Give the path up, once no store uses it."""
    if path in _pinned:
        os.close(_pinned.pop(path))
