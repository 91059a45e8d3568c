"""Makes the memory of a member's read table, and the two files by which its workers read it.

The *read table* has the values that may be read without a call, while the member's read leases
last. A *run* is one start of the member. A *shared* member serves all processes of its host, which
are its *workers*.

The table of a shared member is in an anonymous file, which is never written to a disk. It outlives
a member that is killed, and workers go on reading it until its leases end. If the next run
acknowledged a write meanwhile, those workers would still read the old value. And that run cannot
close the old table, because its process may never have seen it. So each run writes a random *stamp*
into a file of the data directory. Workers map that file too, and use a table only while the file
still has the stamp of the run that made the table.

Rules:
    - The table is not in ``/dev/shm``. In a container, that file system is no larger than the
      table, and whoever touches a new page of a full file system is killed by ``SIGBUS``.
    - The file of the stamp is overwritten in place, and never deleted or shortened.
    - A run that cannot overwrite the stamp of an earlier one waits until the earlier run's leases
      have expired. To spare the next run that wait, every shared member writes a stamp, even if it
      has no table.
    - If the two files cannot be made, the table is private to the member's process, and workers
      send it their reads. If there is no memory for a table, the member holds no leases.
"""

from __future__ import annotations

import asyncio
import mmap
import os
import sys
from pathlib import Path
from typing import Final
from weakref import WeakSet

from dynamokv import limits
from dynamokv.config import NodeConfig
from dynamokv.runtime.read_table.table import STAMP_BYTES, ReadTable, private_table
from dynamokv.storage.files import open_private, owner_of
from dynamokv.util import forks, libc
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.runtime")

STAMP: Final = "RUN.stamp"


class MemberReadTable:
    """The read table of one run of a member, and the files through which workers map it.

    Attributes:
        table: None if the member holds no leases.
        descriptors: the file descriptors of the table's file and the stamp's file; empty if the
            table is private.
    """

    def __init__(self) -> None:
        self.table: ReadTable | None = None
        self.descriptors: list[int] = []
        _tables.add(self)

    async def open(self, config: NodeConfig, size_bytes: int, *, follows_kill: bool) -> None:
        """End the table of the earlier run, and make a new one. The caller has locked the data
        directory. ``follows_kill``: the earlier run is known not to have closed its table."""
        stamp = os.urandom(STAMP_BYTES)
        path = None if config.data_dir is None else Path(config.data_dir) / STAMP
        if path is not None:
            # Workers may still read an earlier table if its run was killed, or has left a stamp.
            # ``owner_of`` is None if that file cannot be seen.
            may_be_read = follows_kill or owner_of(path) is not None
            if may_be_read and not _write_stamp(path, stamp, creates=False):
                # Wait out the longest lease. Leases are stretched if owners are many or far apart.
                lease_seconds = max(config.read_lease, limits.READ_LEASE_SECONDS)
                await asyncio.sleep(lease_seconds * limits.READ_LEASE_STRETCH_MAX)
        is_stamped = (
            path is not None and bool(config.shared) and _write_stamp(path, stamp, creates=True)
        )
        if not config.read_lease:
            return
        if path is not None and is_stamped:
            try:
                self.table = ReadTable(self._share(path, size_bytes), stamp)
                return
            except OSError as error:
                self._close_files()
                say = log.warning if sys.platform == "linux" else log.info
                say("workers will ask the member for each read: %s", error)
        try:
            self.table = private_table(size_bytes)
        except OSError as error:
            log.warning("no read leases, because read_table_bytes cannot be mapped: %s", error)

    def _share(self, stamp_path: Path, size_bytes: int) -> mmap.mmap:
        self.descriptors.append(table := libc.memfd_create("dynamokv-table"))
        self.descriptors.append(os.open(stamp_path, os.O_RDONLY | os.O_CLOEXEC))
        os.ftruncate(table, size_bytes)
        return mmap.mmap(table, size_bytes)

    def close(self) -> None:
        """Close the table and its files. The memory is freed when its last reader lets go of it."""
        if self.table is not None:
            self.table.close()
        self._close_files()

    def _close_files(self) -> None:
        while self.descriptors:
            os.close(self.descriptors.pop())

    __del__ = _close_files


_tables: Final[WeakSet[MemberReadTable]] = WeakSet()


@forks.in_child
def _forget_parent() -> None:
    for table in _tables:
        table._close_files()


def _write_stamp(path: Path, stamp: bytes, *, creates: bool) -> bool:
    """Write the stamp of a run. Returns whether that has worked."""
    try:
        descriptor = open_private(path, os.O_RDWR) if creates else os.open(path, os.O_RDWR)
        try:
            return os.pwrite(descriptor, stamp, 0) == len(stamp)
        finally:
            os.close(descriptor)
    except OSError:
        return False
