"""A simulated disk: ``ports.FileSystem`` in memory. At a chosen call, it can fail, run full, or
crash the process that uses it. It then shows which data a restart may find.

    disk = SimulatedDisk()
    disk.crash_at = 17
    with pytest.raises(Crash):
        work(disk)
    for loss, found in disk.survivors(10):
        ...  # open the store again, and check it

``disk_image`` holds the files, and knows which of their changes are synced. ``disk_loss`` decides
what survives a crash, and ``disk_faults`` describes the calls that fail.

Rules:

- Without faults, every call behaves and raises as ``RealFiles`` does on Linux.
- A mistake of the test is not a fault. Using a closed file or a relative path is a ``ValueError``,
  which no handler of disk errors catches.
- The disk uses no random numbers and no time, so the same calls have the same results.
- Calls from several threads run one at a time.
"""

from __future__ import annotations

import errno
import threading
import weakref
from collections.abc import Callable, Iterator
from itertools import islice
from pathlib import Path
from typing import Any, Final

from dynamokv.testing.disk_faults import SECTOR_BYTES, Call, Crash, Fault, Operation, os_error
from dynamokv.testing.disk_image import (
    Directory,
    FileWrite,
    Image,
    Inode,
    NameChange,
    Resize,
    distinct,
)
from dynamokv.testing.disk_loss import Loss, first_part, losses, survivor

_PARTIAL: Final = frozenset({Operation.APPEND, Operation.SYNC})
"""Calls that can fail halfway."""


class SimulatedDisk:
    """A ``ports.FileSystem`` in memory. Set its attributes to inject faults.

    Attributes:
        crash_at: number of the call at which the process ends. All later calls raise ``Crash`` too,
            so that no clean-up code has an effect.
        crash_share: if the call ``crash_at`` is an append, the share of its bytes that is written.
        faults: other failures.
        capacity_bytes: limit of all files together; ``None`` for no limit. An append beyond the
            limit writes what fits, and then fails.
        full_error: the error of such an append: ``ENOSPC`` or ``EDQUOT``.
        sector_bytes: size of an atomic write. A smaller size can tear shorter files.
        on_call: called before each call, for example to count it, or to inspect the disk.
        calls: number of calls so far.
        trace: all calls so far, unless the disk was created with ``tracing=False``.
        crashed: whether the process has ended.
    """

    def __init__(
        self,
        *,
        sector_bytes: int = SECTOR_BYTES,
        image: Image | None = None,
        tracing: bool = True,
    ) -> None:
        self.crash_at: int | None = None
        self.crash_share = 0.0
        self.faults: list[Fault] = []
        self.capacity_bytes: int | None = None
        self.full_error = errno.ENOSPC
        self.sector_bytes = sector_bytes
        self.on_call: Callable[[Call], None] = ignore
        self.calls = 0
        self.trace: list[Call] = []
        self.tracing = tracing
        self.crashed = False
        # The tree of directories and files. Their ``visible`` content is what the process sees,
        # synced or not. ``image.step`` changes names atomically, and ``image.sync_dir`` makes such
        # changes durable.
        self.image = Image() if image is None else image
        self.open_files: weakref.WeakSet[_File] = weakref.WeakSet()
        self._turn = threading.RLock()  # held during each call

    # The methods of ``ports.FileSystem``.

    def make_dir(self, path: Path) -> None:
        """Create a directory and its parents. On return they are all durable, including those that
        existed before."""
        with self._turn:
            for at in (*reversed(path.parents), path):
                node = self.image.find(at)
                if node is None:
                    with _TrackedCall(self, Operation.MAKE_DIR, at):
                        self.image.step(NameChange(self.image.parent(at), at.name, Directory()))
                elif not isinstance(node, Directory):
                    raise os_error(errno.ENOTDIR, path)
                if not self.image.is_durable(at):
                    self.sync_dir(at.parent)

    def list_dir(self, path: Path) -> list[str]:
        """Names in a directory, sorted."""
        with _TrackedCall(self, Operation.LIST_DIR, path):
            return sorted(self.image.directory(path).visible)

    def read(self, path: Path) -> bytes:
        """Return the content of a file."""
        with _TrackedCall(self, Operation.READ, path, _size_of(self.image, path)):
            return bytes(self.image.file(path).visible)

    def open_read(self, path: Path) -> SimulatedReadFile:
        """Open for reading. If the path is a directory, this call fails at once."""
        with _TrackedCall(self, Operation.OPEN_READ, path):
            return SimulatedReadFile(self, path, self.image.file(path))

    def open_append(self, path: Path) -> SimulatedAppendFile:
        """Open for appending at the end, created when absent."""
        with _TrackedCall(self, Operation.OPEN_APPEND, path):
            if self.image.find(path) is None:
                directory = self.image.parent(path)
                self.image.step(NameChange(directory, path.name, Inode()))
            return SimulatedAppendFile(self, path, self.image.file(path))

    def replace(self, source: Path, target: Path) -> None:
        """Atomic rename over the target."""
        with _TrackedCall(self, Operation.REPLACE, target):
            before = self.image.parent(source)
            after = self.image.parent(target)
            moved = before.visible.get(source.name)
            replaced = after.visible.get(target.name)
            if moved is None:
                raise os_error(errno.ENOENT, source)
            if isinstance(moved, Directory) and source in target.parents:
                raise os_error(errno.EINVAL, source)
            if moved is replaced:
                # As in POSIX, if both names belong to the same file, both stay.
                return
            if isinstance(moved, Directory) and isinstance(replaced, Inode):
                raise os_error(errno.ENOTDIR, source)
            if isinstance(replaced, Directory):
                if not isinstance(moved, Directory) and target not in source.parents:
                    raise os_error(errno.EISDIR, source)
                if replaced.visible:
                    raise os_error(errno.ENOTEMPTY, source)
            self.image.step(
                NameChange(before, source.name, None), NameChange(after, target.name, moved)
            )

    def remove(self, path: Path) -> None:
        """Delete a file."""
        with _TrackedCall(self, Operation.REMOVE, path):
            self.image.file(path)  # raises unless it is a file
            directory = self.image.parent(path)
            self.image.step(NameChange(directory, path.name, None))

    def sync_dir(self, path: Path) -> None:
        """Make the directory's entries durable."""
        with _TrackedCall(self, Operation.SYNC_DIR, path):
            self.image.sync_dir(self.image.directory(path))

    def link(self, source: Path, target: Path) -> None:
        """Create ``target`` as a hard link to ``source``."""
        with _TrackedCall(self, Operation.LINK, target):
            linked = self.image.find(source)
            if linked is None:
                raise os_error(errno.ENOENT, source)
            directory = self.image.parent(target)
            if target.name in directory.visible:
                raise os_error(errno.EEXIST, target)
            if isinstance(linked, Directory):
                raise os_error(errno.EPERM, target)
            self.image.step(NameChange(directory, target.name, linked))

    # Methods for the test itself. They do not count as disk calls, and no fault affects them.

    @property
    def is_watched(self) -> bool:
        """Whether a call may fail, or has to be recorded or reported."""
        fails = self.faults or self.crashed or self.crash_at is not None
        return bool(fails or self.tracing or self.on_call is not ignore)

    def survivor(self, loss: Loss) -> SimulatedDisk:
        """Return the disk that the next process finds after ``loss``. The new disk has the same
        capacity, and no faults."""
        image = survivor(self.image, loss, self.sector_bytes)
        disk = SimulatedDisk(sector_bytes=self.sector_bytes, image=image, tracing=self.tracing)
        disk.capacity_bytes = self.capacity_bytes
        disk.full_error = self.full_error
        return disk

    def survivors(self, limit: int) -> Iterator[tuple[Loss, SimulatedDisk]]:
        """Yield ``limit`` pairs of a loss and the disk that survives it, beginning with the losses
        that are most likely to reveal a bug."""
        for loss in islice(losses(), limit):
            yield loss, self.survivor(loss)

    def contents(self) -> dict[Path, bytes]:
        """Return the content of each file by its path, including unsynced changes."""
        return {path: bytes(inode.visible) for path, inode in self.image.files()}

    def used_bytes(self) -> int:
        """Size of all files, including open files whose name was removed."""
        inodes = [inode for _, inode in self.image.files()]
        inodes += [file.inode for file in self.open_files if not file.closed]
        return sum(len(inode.visible) for inode in distinct(inodes))

    # Damage to stored files. Their unsynced changes become durable first.

    def put(self, path: Path, content: bytes) -> None:
        """Set the content of a file, and create it if necessary."""
        directory = self.image.parent(path)
        if path.name not in directory.visible:
            self.image.step(NameChange(directory, path.name, Inode()))
        self.image.sync_dir(directory)
        self.image.file(path).settle(content)

    def flip(self, path: Path, bit: int) -> None:
        """Flip one bit of a file."""
        content = bytearray(self.image.file(path).visible)
        content[bit // 8] ^= 1 << bit % 8
        self.put(path, bytes(content))

    def cut(self, path: Path, size_bytes: int) -> None:
        """Truncate a file."""
        self.put(path, bytes(self.image.file(path).visible[:size_bytes]))

    def lose(self, path: Path) -> None:
        """Remove a file durably."""
        self.image.file(path)  # raises unless it is a file
        directory = self.image.parent(path)
        self.image.step(NameChange(directory, path.name, None))
        self.image.sync_dir(directory)

    def _what_fails(self, call: Call) -> Fault | None:
        if self.crash_at is not None and call.number >= self.crash_at:
            self.crashed = True
            if call.operation is not Operation.APPEND or not self.crash_share:
                raise Crash(call)
            return Fault(operations={Operation.APPEND}, done=self.crash_share)
        # Ask every fault, because each counts the calls that it applies to.
        strikes = [fault for fault in self.faults if fault.strikes(call)]
        return strikes[0] if strikes else None


class _TrackedCall:
    """The context manager around every call of the disk. It counts the call, and raises its fault.

    The ``with`` body does the call's work. The body is skipped if the whole call fails. If the call
    fails halfway, ``with`` gives the body the ``Fault``, which says how much of the work to do. The
    error is raised after the body.

    Args:
        what: the operation, the path, and perhaps size and offset, as for ``Call``.
    """

    __slots__ = ("_call", "_disk", "_fault", "_what")

    def __init__(self, disk: SimulatedDisk, *what: Any) -> None:
        self._disk = disk
        self._what = what

    def __enter__(self) -> Fault | None:
        disk = self._disk
        disk._turn.acquire()
        if not disk.is_watched:
            disk.calls += 1
            self._fault = None
            return None
        try:
            self._call = call = Call(disk.calls + 1, *self._what)
            if disk.crashed:
                raise Crash(call)
            disk.calls += 1
            if disk.tracing:
                disk.trace.append(call)
            if disk.on_call is not ignore:
                disk.on_call(call)
            self._fault = fault = disk._what_fails(call)
            # ``done`` is the share of the call that takes effect. A call that cannot fail halfway
            # has no effect if ``done`` is below 1.0. If ``done`` is 1.0, the call does its work,
            # and ``__exit__`` then raises the error.
            if fault is not None and call.operation not in _PARTIAL and fault.done < 1.0:
                raise os_error(fault.error, call.path)
        except BaseException:
            disk._turn.release()
            raise
        return fault

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        disk = self._disk
        fault = self._fault
        try:
            if fault is not None and disk.crashed:
                raise Crash(self._call)
            if fault is not None and kind is None:
                raise os_error(fault.error, self._call.path)
        finally:
            disk._turn.release()


class _File:
    """Base of open files. A file is open either for reading or for appending, and each has a
    subclass."""

    def __init__(self, disk: SimulatedDisk, path: Path, inode: Inode) -> None:
        self.path = path
        self.inode = inode
        self.closed = False
        self._disk = disk
        disk.open_files.add(self)

    def _check(self) -> None:
        # After a crash, clean-up code may use a closed file, and gets ``Crash`` instead.
        if self.closed and not self._disk.crashed:
            raise ValueError(f"{self.path} is used after it was closed")

    def size(self) -> int:
        """Length in bytes."""
        self._check()
        with _TrackedCall(self._disk, Operation.SIZE, self.path):
            return len(self.inode.visible)

    def _close(self) -> None:
        # As in the kernel, the file is closed even if the call fails.
        self.closed = True
        self._disk.open_files.discard(self)
        with _TrackedCall(self._disk, Operation.CLOSE, self.path):
            pass


class SimulatedReadFile(_File):
    """``ports.ReadFile``. It stays readable when its name is removed."""

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        """Read ``size_bytes`` bytes at ``offset``, or fewer at the end of the file."""
        self._check()
        if not self._disk.is_watched:  # a fast path: two of three calls are such reads
            self._disk.calls += 1
            return bytes(self.inode.visible[offset : offset + size_bytes])
        with _TrackedCall(self._disk, Operation.READ_AT, self.path, size_bytes, offset):
            return bytes(self.inode.visible[offset : offset + size_bytes])

    def close(self) -> None:
        """Close the file. A second call does nothing."""
        if not self.closed:
            self._close()


class SimulatedAppendFile(_File):
    """``ports.AppendFile``."""

    def append(self, data: bytes) -> None:
        """Write at the present end of the file, even if another handle has changed its length."""
        self._check()
        with _TrackedCall(self._disk, Operation.APPEND, self.path, len(data)) as fault:
            room = len(data) if fault is None else int(fault.done * len(data))
            capacity = self._disk.capacity_bytes
            full = False
            if capacity is not None:
                free = max(capacity - self._disk.used_bytes(), 0)
                full = free < room
                room = min(room, free)
            if room:
                self.inode.change(FileWrite(len(self.inode.visible), bytes(data[:room])))
            if full:
                raise os_error(self._disk.full_error, self.path)

    def truncate(self, size_bytes: int) -> None:
        """Truncate the file. The next append continues there."""
        self._check()
        with _TrackedCall(self._disk, Operation.TRUNCATE, self.path, size_bytes):
            self.inode.change(Resize(size_bytes))

    def sync(self) -> None:
        """Make the file's content durable. Its name needs ``sync_dir``."""
        self._check()
        with _TrackedCall(self._disk, Operation.SYNC, self.path) as fault:
            if fault is None:
                self.inode.sync()
            else:
                written = first_part(self.inode, fault.done, self._disk.sector_bytes)
                self.inode.fail_sync(bytearray(written), reverts=fault.reverts)

    def close(self) -> None:
        """Close without syncing. A second call is an error: on a real system, the descriptor might
        belong to another file by then."""
        self._check()
        self._close()


def ignore(call: Call) -> None:
    """The default of ``on_call``."""


def _size_of(image: Image, path: Path) -> int:
    try:
        return len(image.file(path).visible)
    except OSError:
        # The call itself raises the error.
        return 0
