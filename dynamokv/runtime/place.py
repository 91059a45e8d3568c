"""The place of a shared member: what the processes of one host that share it have in common.

Rules:
    - The processes find each other by the data directory or, without one, by the address, which
      must then be fixed.
    - Who has the lock runs the member. The kernel releases it however the process ends.
    - Without a data directory, the data is in memory, in a folder of a file system that has no
      disk. It outlives single processes, and is deleted by the first one that finds no other.
    - A process that attaches creates nothing and locks nothing. So it may be of another user, such
      as root, and leaves no file that the service could not open.
    - The path of a socket has 107 bytes at most. A longer one is replaced by a short one of this
      user.
"""

from __future__ import annotations

import fcntl
import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from xxhash import xxh3_64_hexdigest

from dynamokv.addresses import split_address
from dynamokv.config import NodeConfig
from dynamokv.errors import ConfigError, StorageError
from dynamokv.types import Durability

SOCKET_BYTES_MAX: Final = 107
SOCKET: Final = "MEMBER.sock"
LOCK: Final = "MEMBER.lock"
PRESENCE: Final = "WORKERS.lock"

IN_MEMORY: Final = Path("/dev/shm")
"""A file system without a disk, on Linux."""

descriptors: Final[set[int]] = set()
"""The open locks of this process. A forked child closes its copies."""


class Place:
    """The place of one shared member.

    Attributes:
        config: the settings of the member, with the directory of its data.
        socket: the path of its local socket.
        in_memory: the data is lost with the host.
        attaches: this process never runs the member.
    """

    def __init__(self, config: NodeConfig) -> None:
        self.in_memory = config.data_dir is None
        self.attaches = config.shared == "attach"
        if config.data_dir is not None:
            folder = Path(os.path.realpath(config.data_dir))
        elif split_address(config.address)[1]:
            ours = folder_of_user(IN_MEMORY, create=not self.attaches)
            folder = ours / _digest(f"{config.cluster} {config.address}")
            config = replace(config, data_dir=folder, durability=Durability.OS)
        else:
            raise ConfigError(
                "shared needs a data_dir, or an address with a fixed port, by which the processes "
                "of this host find each other"
            )
        self.config = config
        self._folder = folder
        if not self.attaches:
            self._create(folder)
        self.socket = folder / SOCKET
        if len(os.fsencode(self.socket)) > SOCKET_BYTES_MAX:
            user = _owner(folder / LOCK) if self.attaches else None
            short = folder_of_user(Path("/tmp"), user, create=not self.attaches)
            self.socket = short / _digest(str(folder))
        self._lock: _Lock | None = None
        self._presence = self._join_others()

    def __str__(self) -> str:
        return f"at {self.config.address}" if self.in_memory else f"of {self._folder}"

    def take(self) -> bool:
        """Take the lock. Returns whether this process may run the member now."""
        if self._lock is None and not self.attaches:
            self._lock = _locked(self._folder / LOCK, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return self._lock is not None

    def give_back(self) -> None:
        """Let another process run the member."""
        if self._lock is not None:
            self._lock.release()
            self._lock = None

    def is_last(self) -> bool:
        """Whether no other process shares a member in memory."""
        if not self.in_memory:
            return False
        self._leave_others()
        alone = _locked(self._folder / PRESENCE, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if alone is None:
            self._presence = _locked(self._folder / PRESENCE, fcntl.LOCK_SH)
            return False
        self._presence = alone
        return True

    def leave(self) -> None:
        """This process shares the member no more."""
        self.give_back()
        if self._presence is not None:
            self._leave_others()
            self._wipe_if_alone()

    def _leave_others(self) -> None:
        if self._presence is not None:
            self._presence.release()
            self._presence = None

    def wipe(self) -> None:
        """Delete the data of a member in memory that has lost its place in the ring."""
        for path in self._folder.iterdir():
            if path.name not in (LOCK, PRESENCE) and not path.is_dir():
                path.unlink()

    def _create(self, folder: Path) -> None:
        try:
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise StorageError(f"{folder} cannot be created: {error.strerror}") from error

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


def folder_of_user(parent: Path, user: int | None = None, *, create: bool = True) -> Path:
    """A folder that only one user may enter: by default, the user of this process."""
    user = os.getuid() if user is None else user
    if not os.access(parent, os.W_OK):
        parent = Path(os.environ.get("TMPDIR") or "/tmp")
    folder = parent / f"dynamokv-{user}"
    if create:
        folder.mkdir(mode=0o700, exist_ok=True)
    with suppress(FileNotFoundError):
        state = folder.stat(follow_symlinks=False)
        if state.st_uid != user or state.st_mode & 0o077:
            raise ConfigError(f"{folder} is open to other users, or belongs to one: delete it")
    return folder


def _owner(path: Path) -> int | None:
    try:
        return path.stat().st_uid
    except OSError:
        return None


def _digest(text: str) -> str:
    return xxh3_64_hexdigest(text.encode("utf-8", "surrogateescape"))


class _Lock:
    """A lock on an open file. It ends with this object, so that a handle which was never closed
    does not keep the place."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        descriptors.add(descriptor)

    def release(self) -> None:
        """End it."""
        if self._descriptor >= 0:
            descriptors.discard(self._descriptor)
            os.close(self._descriptor)
            self._descriptor = -1

    __del__ = release


def _locked(path: Path, kind: int) -> _Lock | None:
    """A lock on this file; None if another process has one."""
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise StorageError(
            f"{path} cannot be opened: {error.strerror}. All processes that share a member have to "
            "run as the same user"
        ) from error
    lock = _Lock(descriptor)  # before the call, during which another thread may fork
    try:
        fcntl.flock(descriptor, kind)
    except BlockingIOError:
        lock.release()
        return None
    return lock
