"""Rings of one member, in applications that have several processes or hosts.

A member without seeds, without a data directory and not shared has a store that only its process
sees. If each worker of a server had such a member, what one worker wrote would be missing in the
others. So only one worker may have such a member. Several hosts have the same problem, but a member
cannot detect other hosts, so it only logs a notice.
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
"""The descriptor of the lock file, once it is open. It stays open, because its locks end when it is
closed."""


def has_log(config: NodeConfig) -> bool:
    """Whether a warning goes to a log, and not to the user of a script."""
    return log.hasHandlers() or detect(config.server).role is Role.SERVER


def tell_alone(config: NodeConfig, notice: str) -> None:
    """Log that a member is a ring of its own. The notice is a warning for the shared member of an
    application, because that application may run on many hosts. For other members, and in a script
    that has not set up logging, it has the level INFO."""
    # ``FREE_PORT`` is any port on the loopback, at which no other host reaches the member.
    is_of_application = config.shared and config.address == FREE_PORT
    (log.warning if is_of_application and has_log(config) else log.info)(notice)


def refuse_second_store(config: NodeConfig) -> None:
    """Raise ``ConfigError`` if another worker of the same server has a ring of one, too."""
    if config.seeds or config.shared or config.data_dir is not None:
        return
    server = detect(config.server)
    if server.role is not Role.SERVER:
        return
    # ``observe`` looks for the server's master process, whose id ``shared_process_id`` then returns
    # in a worker. It finds no master for mod_wsgi, but all its processes are children of Apache.
    server.observe()
    master = os.getppid() if server.name == "mod_wsgi" else server.shared_process_id()
    if master is None:
        return
    try:
        if not _locks:
            path = folder_of_user(IN_MEMORY) / "alone"  # as a rule /dev/shm/dynamokv-UID/alone
            _locks.append(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
    except OSError, ConfigError:
        return  # the member itself needs no file
    try:
        # Lock the one byte whose offset is the master's process id. So only workers of the same
        # master conflict. A process that holds the lock may take it again.
        fcntl.lockf(_locks[0], fcntl.LOCK_EX | fcntl.LOCK_NB, 1, master)
    except BlockingIOError, PermissionError:
        raise ConfigError(
            f"another process of this {server.name} has a store of its own, so the two would not "
            "see each other's writes: pass shared=True and a data_dir, so that they share one "
            "member"
        ) from None
