"""Warnings for applications whose processes or hosts each have a store of their own.

A member without seeds, without a data directory and not shared is a ring of one. In the processes
of a web server it is a mistake: what one process writes, the others do not find.
"""

from __future__ import annotations

import os
from typing import Final

from dynamokv.config import NodeConfig
from dynamokv.errors import ConfigError
from dynamokv.runtime.servers.base import Role
from dynamokv.runtime.servers.detection import detect
from dynamokv.runtime.system.user_folder import IN_MEMORY, folder_of_user
from dynamokv.util.addresses import FREE_PORT
from dynamokv.util.logs import get_logger
from dynamokv.util.system import fcntl

log = get_logger("dynamokv.runtime")

_locks: Final[list[int]] = []
"""A file with locks, which last as long as it is open."""


def has_log(config: NodeConfig) -> bool:
    """Whether a warning goes to a log, and not to the user of a script."""
    return log.hasHandlers() or detect(config.server).role is Role.SERVER


def tell_alone(config: NodeConfig, notice: str) -> None:
    """Log that a member is a ring of its own. That is a warning for the shared member of an
    application, which may run on many hosts. A script without a log is not bothered."""
    # ``FREE_PORT`` is any port on the loopback, at which no other host reaches the member.
    is_of_application = config.shared and config.address == FREE_PORT
    (log.warning if is_of_application and has_log(config) else log.info)(notice)


def warn_of_others(config: NodeConfig) -> None:
    """Log a warning if another process of the same server has a ring of one, too. It is logged once
    for all of them."""
    if config.seeds or config.shared or config.data_dir is not None or _locks:
        return
    server = detect(config.server)
    # The program ``dynamokv`` is the command ``member``, which has no workers.
    if server.role is not Role.SERVER or server.name == "dynamokv":
        return
    try:
        path = folder_of_user(IN_MEMORY) / "alone"
        file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except (OSError, ConfigError):
        return  # the member itself needs no file
    _locks.append(file)
    # The workers of a server have one parent, and so share two bytes of the file. The first worker
    # locks the first byte. The one that finds it locked, and gets the second, logs the warning.
    offset = 2 * os.getppid()
    if not _takes(file, offset) and _takes(file, offset + 1):
        log.warning(
            "several processes of this %s each have a store of their own, and do not see each "
            "other's writes: pass shared=True and a data_dir, so that they share one member",
            server.name,
        )


def _takes(file: int, offset: int) -> bool:
    """Try to lock one byte of the file. Returns whether no other process had it."""
    try:
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, offset)
    except OSError:
        return False
    return True
