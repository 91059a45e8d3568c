"""Access to a member without a secret: who may connect, and what the log says if anyone may.

Without a secret, whoever can connect to a member can read and write all data. So such a member is
*private*, unless ``insecure=True`` is set: it admits only a few users of its own machine.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path

from dynamokv.config import NodeConfig, is_private
from dynamokv.storage.files import owner_of
from dynamokv.transport.socket_users import are_users_known
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.util.addresses import is_loopback, split_address
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.runtime")


def admitted_users(config: NodeConfig) -> set[int] | None:
    """The only users who may connect; None if the user does not matter, or cannot be known.
    Where the user of a connection cannot be known, the member is protected by a secret that belongs
    to its own user (``runtime/process/user_secret.py``)."""
    if not is_private(config) or not are_users_known():
        return None
    owner = owner_of(config.data_dir) if config.data_dir else None
    # Root, the user of this process, and the owner of the data directory.
    return {0, os.geteuid(), owner or 0}


def tell_if_open(config: NodeConfig, transport: ZeroMQTransport) -> None:
    """Log to whom ``insecure=True`` has opened the port."""
    if config.has_keys or not config.insecure:
        return
    is_local = is_loopback(split_address(transport.address)[0])
    log.info(
        "%s has no secret, so %s can read and write all data: set secret_file to a file with the "
        "output of 'python -m dynamokv keygen'",
        transport.address,
        "every user of this machine" if is_local else "everyone who can reach that address",
    )


def close_to_others(directory: Path) -> None:
    """Deny other users access to the directory of a custom engine, whose files may be readable by
    all. A directory that is meant for all users, such as ``/tmp``, stays as it is."""
    with suppress(OSError):  # the engine has none, or this process does not own it
        mode = directory.stat().st_mode
        if mode & stat.S_IRWXO and not mode & stat.S_ISVTX:
            directory.chmod(stat.S_IMODE(mode) & ~stat.S_IRWXO)
