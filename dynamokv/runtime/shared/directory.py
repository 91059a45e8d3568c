"""The directory of a shared member: the file locks by which the processes of a host elect the one
that runs the member, and the socket at which the others find it.

A web server runs the application in several processes, but a data directory can be open in only
one. No process can be chosen in advance, because the server starts and kills its workers as it
likes. So all compete for a file lock. The winner runs the member, the others call it, and one of
them takes over when the winner ends. Further locks tell a process that closes whether it is the
last. The last one *hands over*: it gives the member's data to the other members.

Each process has one ``SharedDirectory``. The processes find each other by the data directory or,
without one, by the member's address, which must then be fixed. The data is then *in memory*: in a
folder on a file system that lives in RAM. An *application* is a server with its workers, or a lone
process. A *user* is a process that has the member open, and is not about to end.

All locks are ``flock``, which the kernel releases however a process ends. During a deploy,
processes of two releases use these files together, so neither the names of the files nor the way
they are locked may change.

================  ==================================  =========  ===========================
file              who locks it                        how        the lock proves that
================  ==================================  =========  ===========================
MEMBER.lock       the process that runs the member    exclusive  no other one runs it
RANK-<n>.lock     each process of rank n              shared     lower ranks have to yield
USERS-<app>.lock  each process of that application,   shared     the member is still in use
                  while it is ``USING``
LAST.lock         a closing process that claims to    exclusive  no other process hands the
                  be the last user                               data over as well
LEFT.lock         each process that knows that the    shared     the file is not outdated
                  member has left the ring
WORKERS.lock      each process of a member in memory  shared     the data is still needed
                  one that finds no other there       exclusive  the data may be deleted
================  ==================================  =========  ===========================

Rules:
    - A process of the highest *rank* runs the member. A process whose settings name a fixed address
      has a higher rank than any without one. Otherwise a shell that names only the directory would
      keep the member at a random port, where no peer or client looks for it. Among the rest, a
      server ranks above a script, and a script above a shell, which may be suspended at any time.
    - Data in memory is kept as long as any process has the member open. A process deletes the data
      if it finds no other such process when it opens or closes.
    - While ``LEFT.lock`` exists, a process that takes the member over forwards calls, and does not
      join the ring again. A process that starts deletes the file, unless it is locked.
    - A process that *attaches* (``shared="attach"``) never runs the member. It creates nothing and
      holds no lock. So it may be of another user, such as root, and leaves no file that the service
      could not open.
    - Closing changes no file on a disk, because that would block on a frozen file system.
    - If the directory is deleted, its locks are lost. Each process then takes its locks again in
      the new directory.
    - The length of a socket's path is limited. If the path in the directory would be too long, the
      socket is put in a private folder of this Unix user.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from enum import IntEnum
from pathlib import Path
from typing import Final

from xxhash import xxh3_64_hexdigest

from dynamokv.config import BOUND_WITH_DIRECTORY, NodeConfig, has_files, require_chosen_storage
from dynamokv.config.engines import name_of
from dynamokv.errors import ConfigError, StorageError
from dynamokv.runtime.engines.ownership import check_mark, names_in
from dynamokv.runtime.read_table.files import STAMP
from dynamokv.runtime.servers import processes
from dynamokv.runtime.servers.base import Role
from dynamokv.runtime.servers.detection import detect
from dynamokv.runtime.shared.file_locks import (
    FileLock,
    cannot_open,
    delete_unless_locked,
    has_shared_locks,
    is_locked,
    open_lock_file,
    release_all,
    take_lock,
    try_exclusive,
)
from dynamokv.runtime.shared.settings import is_fixed
from dynamokv.runtime.shutdown.drained import DrainMark
from dynamokv.runtime.shutdown.leaving import may_hand_over
from dynamokv.runtime.system.path_lock import is_path_locked
from dynamokv.runtime.system.user_folder import IN_MEMORY, folder_of_user
from dynamokv.storage.files import LOCK_NAME, RealFiles, owner_of, whose
from dynamokv.types import Durability
from dynamokv.util.classes import NamedTuple
from dynamokv.util.real_time import monotonic
from dynamokv.util.system import fcntl, require_posix

SOCKET_BYTES_MAX: Final = 107 if sys.platform == "linux" else 103
"""``sun_path`` without its final NUL. It has 108 bytes on Linux, and 104 on macOS and the BSDs."""

SOCKET: Final = "MEMBER.sock"
DATA_DIR_BYTES_MAX: Final = SOCKET_BYTES_MAX - len(f"/{SOCKET}")
DIRECT_SOCKET: Final = "CALLS.sock"
MEMBER_LOCK: Final = "MEMBER.lock"
WORKERS_LOCK: Final = "WORKERS.lock"
RANK_LOCK: Final = "RANK-{}.lock"
USERS_LOCK: Final = "USERS{}.lock"
LAST_LOCK: Final = "LAST.lock"
LEFT_LOCK: Final = "LEFT.lock"

RENEW_SECONDS: Final = 1.0
"""Deleted lock files are created again only after this time. If they came back at once, a command
that is still deleting the directory would fail, because the directory is not empty."""

WATCH_SECONDS: Final = 0.03
"""Before a takeover, the directory is watched for this long. If a file vanishes meanwhile, somebody
is deleting the directory, and the takeover waits."""

HINT_SHARE: Final = 1 / 8
"""The share of the file system in memory that hints may take. Hints are writes kept for a member
that is down, and a long outage must not fill the file system."""


class UseState(IntEnum):
    """How far one process is on its way from using the member to its exit.

    ==========================  ========  =====================================================
    from                        to        by
    ==========================  ========  =====================================================
    ATTACHED, STOPPING          USING     ``_begin_use``: it opens, or does not stop after all
    USING                       STOPPING  ``_suspend_use``: it is told to stop
    any earlier state           CLOSING   ``_begin_close``: its handle closes
    CLOSING                     LAST      ``close_and_claim_last``: no other user is left
    ==========================  ========  =====================================================
    """

    ATTACHED = 0  # no user yet: every process begins here, not only one that attaches
    USING = 1
    STOPPING = 2
    CLOSING = 3
    LAST = 4


class Start(NamedTuple):
    """The progress of the member's start, which its process writes into ``MEMBER.lock``.

    Attributes:
        progress: changes whenever the member has copied more data; empty before that.
        waits_for: a text for the operator.
    """

    progress: str
    waits_for: str


class SharedDirectory:
    """The directory of one shared member.

    Attributes:
        config: the settings of the member, with the directory of its data.
        socket: the path of its local socket.
        direct_socket: the path of a second socket in the same folder. There a worker's thread calls
            the member directly, without the worker's event loop.
        in_memory: the data is lost with the host.
        attaches: this process never runs the member.
        state: whether this process still counts as a user of the member.
        may_hand_over: the ring may need the member when this process stops.
        program: what runs this process.
        drained: the marker file which says that the member has handed over, and that its host is
            about to stop.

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
            # Refuse another engine's directory now, and not only at this process's turn to run it.
            if not self.attaches:
                check_mark(config.data_dir, name_of(config.engine))
            folder = Path(os.path.realpath(config.data_dir))
        elif is_fixed(config.address):
            if not self.attaches:
                require_chosen_storage(config)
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
        self._member_lock: FileLock | None = None
        self._left_lock: FileLock | None = None
        self._rank_lock: FileLock | None = None
        self._last_lock: FileLock | None = None
        self._users_lock: FileLock | None = None
        self.state = UseState.ATTACHED
        self._renews_at: float | None = None
        self.program = detect(config.server)
        self.program.observe()  # notes now what cannot be seen at the exit, such as its master
        application = self.program.application()
        self.drained = DrainMark(folder, application, config.grace_period)
        self._users_path = folder / USERS_LOCK.format(f"-{application}")
        # Roles are numbers: 0 for a command, 1 for an unknown program, 2 for a server. A fixed
        # address adds 3, and so outranks every role.
        self._rank = self.program.role + (len(Role) if is_fixed(config.address) else 0)
        if not self.attaches:
            self._create(folder)
            delete_unless_locked(folder / LEFT_LOCK)
            self._claim_rank()
            self._begin_use()
        self.socket = self.find_socket()
        name = DIRECT_SOCKET if self.socket.name == SOCKET else f"{self.socket.name}.calls"
        self.direct_socket = self.socket.with_name(name)
        self._check_access()
        self._workers_lock = self._take_workers_lock()

    def __str__(self) -> str:
        return f"at {self.config.address}" if self.in_memory else f"of {self._folder}"

    def find_socket(self) -> Path:
        """The path of the socket. Its folder is created, unless this process attaches."""
        socket = self._folder / SOCKET
        if len(os.fsencode(socket)) <= SOCKET_BYTES_MAX:
            return socket
        user = None
        if os.geteuid() == 0:  # it may use the member of any user
            owners = map(owner_of, (self._folder / MEMBER_LOCK, self._folder))
            user = next((owner for owner in owners if owner is not None), None)
        cure = f"use a data_dir of at most {DATA_DIR_BYTES_MAX} bytes, which then holds the socket"
        short = folder_of_user(Path("/tmp"), user, create=not self.attaches, otherwise=cure)
        socket = short / _digest(str(self._folder))
        if len(os.fsencode(f"{socket}.calls")) > SOCKET_BYTES_MAX:
            raise ConfigError(f"{socket} is too long for a socket: set a shorter TMPDIR, or {cure}")
        return socket

    def has_socket(self) -> bool:
        """Whether this process sees the file of the socket."""
        return owner_of(self.socket) is not None  # a file that cannot be seen has no owner

    def _check_access(self) -> None:
        """Refuse the member of another user at once: its socket would just never answer."""
        path = self._folder / MEMBER_LOCK
        try:
            os.close(os.open(path, os.O_RDONLY | os.O_CLOEXEC))
        except FileNotFoundError:
            pass
        except OSError as error:
            raise cannot_open(path, error) from error

    def _claim_rank(self) -> None:
        self._rank_lock = take_lock(self._folder / RANK_LOCK.format(self._rank), fcntl.LOCK_SH)

    # --- who runs the member ----------------------------------------------------------------------

    def is_open(self) -> bool:
        """Whether a member runs at this path, even if its directory is gone."""
        return is_path_locked(self._folder)

    def renew_locks(self) -> bool:
        """Take this process's locks again if their files are gone. Returns whether the locks are in
        place. They are not renewed while the member still runs and no process has opened a store in
        the new directory, because somebody may yet put the old directory back."""
        folder = self._folder
        if self._users_lock is None or not self._users_lock.is_displaced(self._users_path):
            self._renews_at = None
            return True
        self._renews_at = self._renews_at or monotonic() + RENEW_SECONDS
        if monotonic() < self._renews_at:
            return False
        if self.in_memory:
            folder_of_user(IN_MEMORY)
        elif owner_of(folder / LOCK_NAME) is None and self.is_open():  # the store's own lock file
            return False
        self._create(folder)
        if self._member_lock is not None:
            self._member_lock = try_exclusive(folder / MEMBER_LOCK) or self._member_lock
        if self._workers_lock is not None:
            self._workers_lock = take_lock(folder / WORKERS_LOCK, fcntl.LOCK_SH)
        self._claim_rank()
        self._users_lock = take_lock(self._users_path, fcntl.LOCK_SH)
        return True

    async def is_vacant(self) -> bool:
        """Whether no process runs the member, and none is deleting its files. Programs often delete
        a directory just after closing it, and a takeover would then open half a store."""
        if self.attaches or self.is_taken():
            return False
        files = set(names_in(self._folder))
        await asyncio.sleep(WATCH_SECONDS)
        return files.issubset(names_in(self._folder))

    def take(self) -> bool:
        """Try to take ``MEMBER.lock``. Returns whether this process may run the member now."""
        if self._member_lock is None and not self.attaches:
            self._member_lock = try_exclusive(self._folder / MEMBER_LOCK)
            if self.must_yield():
                self.give_back()
        return self._member_lock is not None

    def must_yield(self) -> bool:
        """Whether this process has ``MEMBER.lock``, although one of a higher rank is there."""
        if self._member_lock is None:
            return False
        claims = [RANK_LOCK.format(rank) for rank in range(self._rank + 1, 2 * len(Role))]
        # Only the holder of ``MEMBER.lock`` tests these files by locking them for a moment. So a
        # lock that it finds is a real claim to a rank, and not the test of another process.
        return any(is_locked(self._folder / claim, fcntl.LOCK_EX) for claim in claims)

    def give_back(self) -> None:
        """Let another process run the member."""
        if self._member_lock is not None:
            self.publish(None)
            self._member_lock.release()
            self._member_lock = None

    @property
    def is_ours(self) -> bool:
        """Whether this process has ``MEMBER.lock``."""
        return self._member_lock is not None

    def is_taken(self) -> bool:
        """Whether any process has ``MEMBER.lock``."""
        return is_locked(self._folder / MEMBER_LOCK, fcntl.LOCK_SH)

    def lock_if_left(self, *, knows: bool = False) -> bool:
        """Hold ``LEFT.lock`` if the member has left the ring, and return whether it has. With
        ``knows``, this process has itself seen the member leave, and creates the file."""
        path = self._folder / LEFT_LOCK
        if self.state is UseState.LAST and self.config.leave_on_exit:
            knows = False  # the next start joins again
        while (
            self._left_lock is None and not self.attaches and (knows or owner_of(path) is not None)
        ):
            self._left_lock = take_lock(path, fcntl.LOCK_SH)
            if self._left_lock is not None and owner_of(path) is None:
                self._left_lock.release()  # a starting process has deleted it before the lock
                self._left_lock = None
        return self._left_lock is not None

    def was_used(self) -> bool:
        """Whether any process has ever run the member."""
        return owner_of(self._folder / MEMBER_LOCK) is not None

    def publish(self, start: Start | None) -> None:
        """Publish the progress of the start to waiting processes; None: the start is over."""
        if self._member_lock is not None:
            text = "" if start is None else f"{start.progress}\n{start.waits_for}"
            self._member_lock.label(text.encode(errors="replace"))

    def start(self) -> Start | None:
        """What the process that starts the member has published last."""
        try:
            text = (self._folder / MEMBER_LOCK).read_bytes().decode(errors="replace")
        except OSError:
            return None
        progress, is_published, waits_for = text.partition("\n")
        return Start(progress, waits_for) if is_published else None

    def lock_memory_if_alone(self) -> bool:
        """Whether the data in memory ends with this process, because its folder is gone or no other
        process shares it. If no other process shares it, this one now holds ``WORKERS.lock``
        exclusively, so that no process can begin to share it."""
        if not self.in_memory:
            return False
        if not self._folder.is_dir():
            return True
        self._release_workers_lock()
        alone = try_exclusive(self._folder / WORKERS_LOCK)
        self._workers_lock = alone or take_lock(self._folder / WORKERS_LOCK, fcntl.LOCK_SH)
        return alone is not None

    # --- the transitions of ``state`` -------------------------------------------------------------

    def _begin_use(self) -> None:
        """Count as a user of the member, and delete the files of applications that have ended."""
        self.state = UseState.USING
        self._users_lock = None
        for path in self._folder.glob(USERS_LOCK.format("-*")):
            delete_unless_locked(path)
        # Create ``LAST.lock`` now, so that closing changes no file. If that fails, the file is
        # created at the close after all.
        with suppress(OSError):
            os.close(open_lock_file(self._folder / LAST_LOCK))
        # Another process may delete the file before it is locked.
        while self._users_lock is None or self._users_lock.is_deleted():
            self._users_lock = take_lock(self._users_path, fcntl.LOCK_SH)

    def _suspend_use(self) -> None:
        self.state = UseState.STOPPING
        release_all(self._users_lock)

    def note_stop(self, *, is_due: bool) -> None:
        """Record whether this process has been told to stop. If so, it stops counting as a user, so
        that no hand-over waits for its last requests. But if its server is known to go on, the
        process still counts as a user, on behalf of the worker that will replace it."""
        is_due = is_due and self.program.is_stopping() is not False  # None: it is not known
        if is_due and self.state is UseState.USING:
            self._suspend_use()
        elif not is_due and self.state is UseState.STOPPING:
            self._begin_use()

    def _begin_close(self) -> None:
        self.state = max(self.state, UseState.CLOSING)

    @contextmanager
    def closing_with_last_reserved(self) -> Iterator[None]:
        """Stop being a user, and try to hold ``LAST.lock`` during the block. So this process can
        wait for the other users to close, and none of them becomes the last."""
        self._begin_close()
        self._last_lock = try_exclusive(self._folder / LAST_LOCK)
        release_all(self._users_lock)
        yield
        if self.state is not UseState.LAST:
            release_all(self._last_lock)
            self._last_lock = None

    def close_and_claim_last(self) -> bool:
        """Stop being a user, and take ``LAST.lock`` if no other user is left. Returns whether this
        process is the last one. Of several that close at the same time, exactly one is."""
        self._begin_close()
        release_all(self._users_lock)
        if not self.attaches and not self.is_used():
            self._last_lock = self._last_lock or try_exclusive(self._folder / LAST_LOCK)
            self.state = UseState.LAST if self._last_lock else UseState.CLOSING
        return self.state is UseState.LAST

    # --- the other processes, and the exit --------------------------------------------------------

    def is_used(self, *, by_others: bool = False) -> bool:
        """Whether a process that may run the member has it open, and is not closing.
        ``by_others``: only those of other applications count."""
        with suppress(OSError):
            # The pattern also matches a plain ``USERS.lock``, which names no application.
            paths = set(self._folder.glob(USERS_LOCK.format("*")))
            if by_others:
                paths.discard(self._users_path)
            return any(map(has_shared_locks, paths))
        return False

    def is_abandoned(self) -> bool:
        """Whether nothing is left to run the member, as after a crash: no process has it open,
        and no master lives that would replace its worker."""
        if self.is_open() or self.is_taken() or self.is_used():
            return False
        paths = self._folder.glob(USERS_LOCK.format("-*"))
        applications = (path.stem.removeprefix("USERS-") for path in paths)
        return not any(map(processes.is_running, applications))

    def leave(self) -> None:
        """Release all locks, and delete the data in memory if no other process shares it."""
        release_all(self._rank_lock, self._users_lock, self._last_lock)
        self.give_back()
        release_all(self._left_lock)
        if self._workers_lock is not None:
            self._release_workers_lock()
            if self._folder.is_dir():
                self._wipe_if_alone()

    def _release_workers_lock(self) -> None:
        release_all(self._workers_lock)
        self._workers_lock = None

    def wipe(self) -> None:
        """Delete the data of a member in memory that has lost its place in the ring."""
        for path in self._folder.glob("*"):
            # Other processes still have the read table's stamp mapped, and the lock files locked.
            stays = path.name == STAMP or (path.suffix == ".lock" and path.name != LEFT_LOCK)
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

    def _take_workers_lock(self) -> FileLock | None:
        """Show that this process is there. Without others, the data in memory is deleted."""
        if not self.in_memory or self.attaches:
            return None
        self._wipe_if_alone()
        return take_lock(self._folder / WORKERS_LOCK, fcntl.LOCK_SH)

    def _wipe_if_alone(self) -> None:
        alone = try_exclusive(self._folder / WORKERS_LOCK)
        if alone is not None:
            self.wipe()
            alone.release()


def _in_memory(config: NodeConfig, folder: Path) -> NodeConfig:
    """The settings of a member whose files are in this folder, which has no disk."""
    # The folder is like /dev/shm/dynamokv-<user>/<digest>, and its last two parts may not exist.
    space_bytes = shutil.disk_usage(folder.parent.parent).total
    hint_bytes = min(config.hint_bytes, int(space_bytes * HINT_SHARE) or config.hint_bytes)
    return replace(
        config, data_dir=folder, engine=None, durability=Durability.OS, hint_bytes=hint_bytes
    )


def _digest(text: str) -> str:
    return xxh3_64_hexdigest(text.encode("utf-8", "surrogateescape"))
