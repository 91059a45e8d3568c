"""The directory of a shared member: its locks and its socket, by which the processes of a host
elect the process that runs the member, and find it.

Rules:
    - The processes find each other by the data directory or, without one, by the address, which
      must then be fixed.
    - The process that holds the lock runs the member. The kernel releases the lock however the
      process ends.
    - Processes with a fixed address go first. Otherwise a shell that names only the directory would
      keep the member at a random port, where no peer or client looks for it.
    - Among equals in that, a server goes before a script, and a script before a shell, which may be
      suspended at any time. Each process claims its rank with a shared lock.
    - Without a data directory, the data is in memory, in a folder of a file system that has no
      disk. It outlives single processes, and is deleted by the first one that finds no other.
    - Each process that may run it holds a shared lock on the file of its application. Of those that
      close at the same time, exactly one finds that it is the last.
    - A file says that the member has left, so that the process that runs it next forwards calls.
      Those that have seen the file lock it. A process that starts and finds no lock deletes it.
    - A process that attaches creates nothing and locks nothing. So it may be of another user, such
      as root, and leaves no file that the service could not open.
    - To close changes no file on a disk, because that would block on a frozen file system.
    - Locks are lost with their files. Each process takes its own again in the new directory.
    - The path of a socket has a limit, which depends on the system. A longer one is replaced by a
      short one of this user.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from xxhash import xxh3_64_hexdigest

from dynamokv.config import BOUND_WITH_DIRECTORY, NodeConfig, has_files
from dynamokv.config.engines import name_of
from dynamokv.errors import ConfigError, DiskFull, StorageError
from dynamokv.runtime.engines.ownership import check_mark
from dynamokv.runtime.read_table.files import STAMP
from dynamokv.runtime.servers import processes
from dynamokv.runtime.servers.base import Role
from dynamokv.runtime.servers.detection import detect
from dynamokv.runtime.shared.settings import is_fixed
from dynamokv.runtime.shutdown.drained import DrainMark
from dynamokv.runtime.shutdown.leaving import may_hand_over
from dynamokv.runtime.system.path_lock import is_path_locked
from dynamokv.runtime.system.user_folder import IN_MEMORY, folder_of_user
from dynamokv.storage.files import FULL, LOCK_NAME, RealFiles, open_private, owner_of, whose
from dynamokv.types import Durability
from dynamokv.util.classes import NamedTuple
from dynamokv.util.real_time import monotonic
from dynamokv.util.system import fcntl, require_posix

SOCKET_BYTES_MAX: Final = 107 if sys.platform == "linux" else 103
"""``sun_path`` without its final NUL. It has 108 bytes on Linux, and 104 on macOS and the BSDs."""

SOCKET: Final = "MEMBER.sock"
DATA_DIR_BYTES_MAX: Final = SOCKET_BYTES_MAX - len(f"/{SOCKET}")
DIRECT_SOCKET: Final = "CALLS.sock"
LOCK: Final = "MEMBER.lock"
PRESENCE: Final = "WORKERS.lock"
CLAIM: Final = "ADDRESS.lock"
RANK: Final = "RANK-{}.lock"
USERS: Final = "USERS{}.lock"
LAST: Final = "LAST.lock"
LEFT: Final = "LEFT.lock"

RENEW_SECONDS: Final = 1.0
"""Lost lock files are made again after this time. A command that is still deleting the directory
would fail on them."""

WATCH_SECONDS: Final = 0.03
"""Before a takeover, no file may vanish for this long."""

HINT_SHARE: Final = 1 / 8
"""Share of that file system for hints. Another member that is down must not fill it."""

descriptors: Final[set[int]] = set()
"""The open locks of this process. A forked child closes its copies."""


class Start(NamedTuple):
    """Progress of the member's start. ``progress`` differs whenever it has copied more, and is
    empty before that."""

    progress: str
    waits_for: str


class SharedDirectory:
    """The directory of one shared member.

    Attributes:
        config: the settings of the member, with the directory of its data.
        socket: the path of its local socket.
        direct_socket: the path of the socket for direct calls, in the same folder.
        in_memory: the data is lost with the host.
        attaches: this process never runs the member.
        is_closing: this process has asked whether it is the last one.
        may_hand_over: the ring may need the member when this process stops.
        program: what runs this process.
        drained: says that the member has handed over, and its host is about to stop.

    Raises:
        ConfigError: the settings name neither a directory nor a fixed address, or they bound the
            memory of a member with a directory.
        StorageError: the files cannot be made, or belong to another user or another engine.
    """

    def __init__(self, config: NodeConfig) -> None:
        require_posix()
        self.in_memory = config.data_dir is None
        self.attaches = config.shared == "attach"
        self.may_hand_over = may_hand_over(config)
        if config.data_dir is not None:
            if config.memory_bytes_max is not None and has_files(config):
                raise ConfigError(BOUND_WITH_DIRECTORY)
            if not self.attaches:  # now, and not when it is this process's turn to run the member
                check_mark(config.data_dir, name_of(config.engine))
            folder = Path(os.path.realpath(config.data_dir))
        elif is_fixed(config.address):
            ours = folder_of_user(IN_MEMORY, create=not self.attaches)
            folder = ours / _digest(f"{config.cluster} {config.address}")
            config = _in_memory(config, folder)
        else:
            raise ConfigError(
                "shared needs a data_dir, or an address with a fixed port, so that the processes "
                "of this host can find each other"
            )
        self.config = config
        self._folder = folder
        self._lock: _Lock | None = None
        self._left: _Lock | None = None
        self._claims: list[_Lock | None] = []
        self._last: _Lock | None = None
        self._use: _Lock | None = None
        self._is_exiting = self.is_closing = self._is_stopping = False
        self._renews_at: float | None = None
        self.program = detect(config.server)
        self.program.observe()
        application = self.program.application()
        self.drained = DrainMark(folder, application, config.grace_period)
        self._users = folder / USERS.format(f"-{application}")
        self._rank = len(Role) * is_fixed(config.address) + self.program.role
        if not self.attaches:
            self._create(folder)
            _delete_unless_locked(folder / LEFT)
            self._claim_rank()
            self._begin_use()
        self.socket = self.find_socket()
        name = DIRECT_SOCKET if self.socket.name == SOCKET else f"{self.socket.name}.calls"
        self.direct_socket = self.socket.with_name(name)
        self._check_access()
        self._presence = self._join_others()

    def __str__(self) -> str:
        return f"at {self.config.address}" if self.in_memory else f"of {self._folder}"

    def find_socket(self) -> Path:
        """The path of the socket. Its folder is created, unless this process attaches."""
        socket = self._folder / SOCKET
        if len(os.fsencode(socket)) <= SOCKET_BYTES_MAX:
            return socket
        user = None
        if os.geteuid() == 0:  # it may use the member of any user
            owners = map(owner_of, (self._folder / LOCK, self._folder))
            user = next((owner for owner in owners if owner is not None), None)
        cure = f"use a data_dir of at most {DATA_DIR_BYTES_MAX} bytes, which then holds the socket"
        short = folder_of_user(Path("/tmp"), user, create=not self.attaches, otherwise=cure)
        socket = short / _digest(str(self._folder))
        if len(os.fsencode(f"{socket}.calls")) > SOCKET_BYTES_MAX:
            raise ConfigError(f"{socket} is too long for a socket: set a shorter TMPDIR, or {cure}")
        return socket

    def has_socket(self) -> bool:
        """Whether this process sees the file of the socket."""
        return owner_of(self.socket) is not None

    def _check_access(self) -> None:
        """Refuse the member of another user at once: its socket would just never answer."""
        path = self._folder / LOCK
        try:
            os.close(os.open(path, os.O_RDONLY | os.O_CLOEXEC))
        except FileNotFoundError:
            pass
        except OSError as error:
            raise _cannot_open(path, error) from error

    def _claim_rank(self) -> None:
        names = [RANK.format(self._rank)]
        if is_fixed(self.config.address) and not self.in_memory:
            names.append(CLAIM)
        self._claims = [_locked(self._folder / name, fcntl.LOCK_SH) for name in names]

    def is_open(self) -> bool:
        """Whether a member runs at this path, even if its directory is gone."""
        return is_path_locked(self._folder)

    def renew_locks(self) -> bool:
        """Take this process's locks again if their files are gone. Returns False while the member
        runs and no process has opened the new directory: the old one may be put back."""
        folder = self._folder
        if self._use is None or not self._use.is_displaced(self._users):
            self._renews_at = None
            return True
        self._renews_at = self._renews_at or monotonic() + RENEW_SECONDS
        if monotonic() < self._renews_at:
            return False
        if self.in_memory:
            folder_of_user(IN_MEMORY)
        elif owner_of(folder / LOCK_NAME) is None and self.is_open():
            return False
        self._create(folder)
        if self._lock is not None:
            self._lock = _locked(folder / LOCK, fcntl.LOCK_EX | fcntl.LOCK_NB) or self._lock
        if self._presence is not None:
            self._presence = _locked(folder / PRESENCE, fcntl.LOCK_SH)
        self._claim_rank()
        self._use = _locked(self._users, fcntl.LOCK_SH)
        return True

    async def is_vacant(self) -> bool:
        """Whether no process runs the member, and none is deleting its files. Programs often delete
        a directory just after closing it, and a takeover would then open half a store."""
        if self.attaches or _is_locked(self._folder / LOCK, fcntl.LOCK_SH):
            return False
        files = _names_in(self._folder)
        await asyncio.sleep(WATCH_SECONDS)
        return files <= _names_in(self._folder)

    def take(self) -> bool:
        """Take the lock. Returns whether this process may run the member now."""
        if self._lock is None and not self.attaches:
            self._lock = _locked(self._folder / LOCK, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if self.must_yield():
                self.give_back()
        return self._lock is not None

    def must_yield(self) -> bool:
        """Whether this process has the lock, and another process goes first."""
        if self._lock is None:
            return False
        claims = [RANK.format(rank) for rank in range(self._rank + 1, 2 * len(Role))]
        if not is_fixed(self.config.address):
            claims.append(CLAIM)  # the only one that release 0.2 knows
        # Only the holder of the lock asks, so two that ask never take each other for a claim.
        return any(_is_locked(self._folder / claim, fcntl.LOCK_EX) for claim in claims)

    def give_back(self) -> None:
        """Let another process run the member."""
        if self._lock is not None:
            self.publish(None)
            self._lock.release()
            self._lock = None

    @property
    def is_ours(self) -> bool:
        """Whether this process has the lock."""
        return self._lock is not None

    def is_taken(self) -> bool:
        """Whether any process has the lock."""
        return _is_locked(self._folder / LOCK, fcntl.LOCK_SH)

    def has_left(self, *, knows: bool = False) -> bool:
        """Whether the member has left the ring. ``knows``: this process has seen that happen."""
        path = self._folder / LEFT
        knows &= not (self._is_exiting and self.config.leave_on_exit)  # the next start joins again
        while self._left is None and not self.attaches and (knows or owner_of(path) is not None):
            self._left = _locked(path, fcntl.LOCK_SH)
            if self._left is not None and owner_of(path) is None:
                self._left.release()  # a process that starts has deleted it before it was locked
                self._left = None
        return self._left is not None

    def was_used(self) -> bool:
        """Whether any process has ever run the member."""
        return owner_of(self._folder / LOCK) is not None

    def publish(self, start: Start | None) -> None:
        """Publish the progress of the start to waiting processes; None: the start is over."""
        if self._lock is not None:
            text = "" if start is None else f"{start.progress}\n{start.waits_for}"
            self._lock.label(text.encode(errors="replace"))

    def start(self) -> Start | None:
        """What the process that starts the member has published last."""
        try:
            text = (self._folder / LOCK).read_bytes().decode(errors="replace")
        except OSError:
            return None
        progress, is_published, waits_for = text.partition("\n")
        return Start(progress, waits_for) if is_published else None

    def is_last(self) -> bool:
        """Whether no other process shares a member in memory, or its data is gone."""
        if not self.in_memory:
            return False
        if not self._folder.is_dir():
            return True
        self._leave_others()
        alone = _locked(self._folder / PRESENCE, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if alone is None:
            self._presence = _locked(self._folder / PRESENCE, fcntl.LOCK_SH)
            return False
        self._presence = alone
        return True

    def _begin_use(self) -> None:
        for path in self._folder.glob(USERS.format("-*")):
            _delete_unless_locked(path)
        with suppress(OSError):  # the close tries again
            os.close(_open_lock(self._folder / LAST))
        # Another process may delete the file before it is locked.
        while self._use is None or self._use.is_deleted():
            self._use = _locked(self._users, fcntl.LOCK_SH)

    def note_stop(self, *, is_due: bool) -> None:
        """A process that is told to stop is no user, though its last requests may take long. But
        it keeps the place of a successor that is known to come."""
        is_due = is_due and self.program.is_stopping() is not False
        if self.attaches or self.is_closing or is_due == self._is_stopping:
            return
        self._is_stopping = is_due
        if is_due:
            _release(self._use)
        else:
            self._use = None
            self._begin_use()

    @contextmanager
    def reserving_last(self) -> Iterator[None]:
        """This process closes. No other one becomes the last meanwhile."""
        self.is_closing = True
        self._last = _locked(self._folder / LAST, fcntl.LOCK_EX | fcntl.LOCK_NB)
        _release(self._use)
        yield
        if not self._is_exiting:
            _release(self._last)
            self._last = None

    def close_as_last(self) -> bool:
        """This process closes. Returns whether it is the last one."""
        self.is_closing = True
        _release(self._use)
        if not self.attaches and not self.is_used():
            self._last = self._last or _locked(self._folder / LAST, fcntl.LOCK_EX | fcntl.LOCK_NB)
            self._is_exiting = self._last is not None
        return self._is_exiting

    def is_used(self, *, by_others: bool = False) -> bool:
        """Whether a process that may run the member has it open, and is not closing.
        ``by_others``: only those of other applications count."""
        with suppress(OSError):
            paths = set(self._folder.glob(USERS.format("*")))
            return any(map(_has_users, paths - {self._users} if by_others else paths))
        return False

    def is_abandoned(self) -> bool:
        """Whether nothing is left to run the member, as after a crash: no process has it open,
        and no master lives that would replace its worker."""
        if self.is_open() or self.is_taken() or self.is_used():
            return False
        applications = (it.stem.partition("-")[2] for it in self._folder.glob(USERS.format("-*")))
        return not any(map(processes.is_running, applications))

    def leave(self) -> None:
        _release(*self._claims, self._use, self._last)
        self.give_back()
        _release(self._left)
        if self._presence is not None:
            self._leave_others()
            if self._folder.is_dir():
                self._wipe_if_alone()

    def _leave_others(self) -> None:
        _release(self._presence)
        self._presence = None

    def wipe(self) -> None:
        """Delete the data of a member in memory that has lost its place in the ring."""
        for path in self._folder.glob("*"):
            stays = path.name == STAMP or (path.suffix == ".lock" and path.name != LEFT)
            if not stays and not path.is_dir():
                path.unlink()

    def _create(self, folder: Path) -> None:
        try:
            if not folder.is_dir():
                with closing(RealFiles()) as files:
                    files.make_dir(folder)
        except OSError as error:
            text = f"{folder} cannot be created: {error.strerror}{whose(error)}"
            raise StorageError(text) from error

    def _join_others(self) -> _Lock | None:
        """Show that this process is there. Without others, the data in memory is deleted."""
        if not self.in_memory or self.attaches:
            return None
        self._wipe_if_alone()
        return _locked(self._folder / PRESENCE, fcntl.LOCK_SH)

    def _wipe_if_alone(self) -> None:
        alone = _locked(self._folder / PRESENCE, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if alone is not None:
            self.wipe()
            alone.release()


def _in_memory(config: NodeConfig, folder: Path) -> NodeConfig:
    """The settings of a member whose files are in this folder, which has no disk."""
    space_bytes = shutil.disk_usage(folder.parent.parent).total
    hint_bytes = min(config.hint_bytes, int(space_bytes * HINT_SHARE) or config.hint_bytes)
    return replace(
        config, data_dir=folder, engine=None, durability=Durability.OS, hint_bytes=hint_bytes
    )


def _digest(text: str) -> str:
    return xxh3_64_hexdigest(text.encode("utf-8", "surrogateescape"))


class _Lock:
    """A lock on an open file. It ends with this object, so that a handle which was never closed
    does not keep the lock."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        descriptors.add(descriptor)

    def label(self, text: bytes) -> None:
        """Replace the content of the file, if there is room for it."""
        with suppress(OSError):
            if text or os.fstat(self._descriptor).st_size:
                os.ftruncate(self._descriptor, os.pwrite(self._descriptor, text, 0))

    def is_deleted(self) -> bool:
        return not os.fstat(self._descriptor).st_nlink

    def is_displaced(self, path: Path) -> bool:
        """Whether it is held, and the path does not lead to its file any more."""
        try:
            held = self._descriptor
            return held >= 0 and not os.path.samestat(os.fstat(held), path.stat())
        except OSError as error:
            return isinstance(error, FileNotFoundError)

    def release(self) -> None:
        if self._descriptor >= 0:
            descriptors.discard(self._descriptor)
            os.close(self._descriptor)
            self._descriptor = -1

    __del__ = release


def _release(*locks: _Lock | None) -> None:
    for lock in locks:
        if lock is not None:
            lock.release()


def _has_users(path: Path) -> bool:
    """Whether a file has shared locks. An exclusive one is only that of another who asks."""
    taken = partial(_is_locked, path, fcntl.LOCK_EX)
    return taken() and not _is_locked(path, fcntl.LOCK_SH) and taken()


def _locked(path: Path, kind: int) -> _Lock | None:
    """A lock on this file; None if another process has one."""
    try:
        return _lock_on(_open_lock(path), kind)
    except OSError as error:
        raise _cannot_open(path, error) from error


def _open_lock(path: Path) -> int:
    try:
        return _open_existing(path, os.O_RDWR)
    except FileNotFoundError:
        return open_private(path, os.O_RDWR)


def _open_existing(path: Path, access: int) -> int:
    path.stat()  # On a frozen file system, the open blocks unless the kernel has cached the name.
    return os.open(path, access | os.O_CLOEXEC)


def _delete_unless_locked(path: Path) -> None:
    """No process can lock the file between the check and the deletion."""
    with suppress(OSError):
        if lock := _lock_on(os.open(path, os.O_RDWR | os.O_CLOEXEC), fcntl.LOCK_EX | fcntl.LOCK_NB):
            try:
                path.unlink()
            finally:
                lock.release()


def _names_in(folder: Path) -> set[str]:
    try:
        return {path.name for path in folder.iterdir()}
    except OSError:
        return set()  # the attempt to open it says what is wrong


def _is_locked(path: Path, kind: int) -> bool:
    """Whether this kind of lock would have to wait. Nothing is created."""
    try:
        access = os.O_RDWR if kind == fcntl.LOCK_EX else os.O_RDONLY  # as NFS requires
        lock = _lock_on(_open_existing(path, access), kind | fcntl.LOCK_NB)
    except OSError:
        return False
    _release(lock)
    return lock is None


def _lock_on(descriptor: int, kind: int) -> _Lock | None:
    lock = _Lock(descriptor)  # before the call, during which another thread may fork
    try:
        fcntl.flock(descriptor, kind)
    except BlockingIOError:
        lock.release()
        return None
    return lock


def _cannot_open(path: Path, error: OSError) -> StorageError:
    kind = DiskFull if error.errno in FULL else StorageError
    return kind(f"{path} cannot be opened and locked: {error.strerror}{whose(error)}")
