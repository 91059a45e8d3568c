"""A default secret for each user of a machine, on systems that do not say which user has opened a
connection.

On Linux, a member without a secret asks the kernel, and admits only its own user. Elsewhere it
would admit every user of the machine. So on those systems it takes its secret from a file that only
its user can read. The first process that needs the file creates it.

Rules:
    - The file is in the home directory. A temporary directory may be emptied while a member runs.
    - A client uses it only for members on loopback, and not if one of them accepts connections
      without keys, as with ``insecure=True``, or at a port that is forwarded from a container.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final

from dynamokv.config import ClientConfig, NodeConfig, is_private
from dynamokv.errors import ConfigError
from dynamokv.security.secret import Secret
from dynamokv.transport.socket_users import are_users_known
from dynamokv.transport.tcp_probes import mechanism_of
from dynamokv.util.addresses import is_loopback, split_address

FILE: Final = "~/.dynamokv-secret"


async def needs_user_secret(config: NodeConfig | ClientConfig) -> bool:
    """Whether a process whose settings have no secret uses its user's default secret."""
    if isinstance(config, NodeConfig):
        return is_private(config) and not are_users_known()
    members = [*map(split_address, config.nodes)]
    if not all(is_loopback(host) for host, _ in members) or are_users_known():
        return False
    # "NULL" is ZeroMQ's name for a connection without keys.
    return "NULL" not in [await mechanism_of(host, port) for host, port in members]


def user_secret_file() -> Path:
    """The file, which is created if it is missing. Raises ``ConfigError`` if that fails."""
    try:
        file = Path(FILE).expanduser()
        if not file.exists():
            # Write a temporary file and hard-link it, so that nobody sees a half-written secret. If
            # two processes do this at once, the first link wins.
            with NamedTemporaryFile("w", dir=file.parent, encoding="ascii") as new:
                print(Secret.new().reveal(), file=new, flush=True)
                with suppress(FileExistsError):
                    os.link(new.name, file)
    except (OSError, RuntimeError) as error:  # ``RuntimeError``: there is no home directory
        raise ConfigError(
            f"this system needs a secret to keep its other users out, but {FILE} cannot be "
            f"created ({error}): set secret_file to a file with the output of "
            "'python -m dynamokv keygen'"
        ) from None
    return file
