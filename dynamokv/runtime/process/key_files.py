"""The keys of a process, read from its settings and their files, and read again while it runs.

A *secret* yields the key pair with which a process encrypts its connections. The optional file
``authorized_keys`` lists the public keys that may connect. A start calls ``open_keys``, and the
runtime calls ``follow``, so that keys can be rotated or revoked without a restart.

Rules:
    - A file of secrets that belongs to this user must be closed to all others, as for SSH. Files of
      another user, or on a read-only file system, come from a platform that sets their permissions.
    - If a changed file is invalid, the previous keys stay in use, and the log and ``status()``
      report the error. The member keeps running, because all members may read the same file.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.config.parsing import secrets_in
from dynamokv.config.sources import decoded
from dynamokv.errors import ConfigError
from dynamokv.runtime.process.user_secret import needs_user_secret, user_secret_file
from dynamokv.runtime.threads.blocking_jobs import in_thread
from dynamokv.runtime.threads.timers import Background
from dynamokv.security.keyring import KeyPair, Keyring, KeyRole, read_authorized, shown
from dynamokv.security.secret import Secret
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.util import resources
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.runtime")

POLL_SECONDS: Final = 1.0
"""Interval at which the files are read again."""

REMIND_SECONDS: Final = 60.0
"""The error about an invalid file is logged again at this interval."""

SECRETS_MAX: Final = 8
"""The most secrets that a process may have. It should never need more than two, and each secret is
tried at every connection."""

_FILE_BYTES_MAX: Final = 1 << 20


class ProcessKeys:
    """The key settings of one process, and the keyring that was made of them.

    Attributes:
        ring: the keyring, which the transport uses.
        error: why a changed file was rejected; empty if there is no error.
    """

    def __init__(self, config: NodeConfig | ClientConfig, secret_file: Path | None) -> None:
        self._config = config
        self._secret_file = secret_file
        self.error = ""
        self._remind_at = 0.0
        self._reloading: asyncio.Task[None] | None = None
        self._found = self._read()  # the keys in use, to notice when the files change
        secrets, authorized = self._found
        self.ring = Keyring(secrets, authorized)
        if (
            authorized is not None
            and isinstance(config, NodeConfig)
            and self.ring.serves_revoked_key
        ):
            raise ConfigError(
                f"authorized_keys {config.authorized_keys} does not name this member, so the "
                f"others would refuse it: add the line 'member {shown(self.ring.own.public)}'"
            )

    def follow(
        self, background: Background, transport: ZeroMQTransport, is_closed: Callable[[], bool]
    ) -> None:
        """Read the files again periodically, and tell the transport of each change."""

        def poll() -> None:
            if self._reloading is None or self._reloading.done():  # else the disk is slow
                self._reloading = background.loop.create_task(self._reload(transport, is_closed))

        if self._config.secret_file is not None or self._config.authorized_keys is not None:
            background.every("keys", POLL_SECONDS, poll)

    async def _reload(self, transport: ZeroMQTransport, is_closed: Callable[[], bool]) -> None:
        try:
            keys_read = await in_thread("dynamokv-keys", self._read)
        except ConfigError as error:
            now = transport.loop.time()
            if str(error) != self.error or now >= self._remind_at:
                log.error("a key file is invalid, so the keys stay as they are: %s", error)
                self._remind_at = now + REMIND_SECONDS
            self.error = str(error)
            return
        self.error = ""
        if keys_read == self._found or is_closed():
            return
        self._found = keys_read
        secrets, authorized = keys_read
        self.ring.adopt([KeyPair(secret) for secret in secrets], authorized)
        transport.keys_changed()
        log.warning("the key files have changed: %d keys may connect now", len(self.ring.roles))
        if isinstance(self._config, NodeConfig) and self.ring.serves_revoked_key:
            log.error(
                "this member's own key is no longer authorized: restart the member with a valid "
                "secret"
            )

    def _read(self) -> tuple[tuple[Secret, ...], dict[bytes, KeyRole] | None]:
        """The secrets, and the role of each authorized public key; ``None`` without that file."""
        config = self._config
        secrets = config.secret
        if self._secret_file is not None:
            secrets = read_secrets(self._secret_file)
        if config.authorized_keys is None:
            return secrets, None
        text = _text_of("authorized_keys", config.authorized_keys)
        try:
            return secrets, read_authorized(text)
        except ValueError as error:
            raise ConfigError(f"authorized_keys {config.authorized_keys}: {error}") from None


async def open_keys(config: NodeConfig | ClientConfig) -> ProcessKeys | None:
    """The keys of a process; None if it has none.

    Raises:
        ConfigError: a file cannot be read, is open to others, or has no valid keys.
    """
    if config.has_keys:
        return await in_thread("dynamokv-keys", lambda: ProcessKeys(config, config.secret_file))
    # The settings name no keys. Unless ``insecure`` is set, such a member admits only its own user,
    # root and the owner of its data directory. If the system cannot tell which user has connected,
    # a default secret in the user's home directory keeps the others out.
    # Probing the system opens a socket, so ``explained`` gives advice if no descriptor is free.
    with resources.explained():
        needs_secret = await needs_user_secret(config)
    if needs_secret:
        return await in_thread("dynamokv-keys", lambda: ProcessKeys(config, user_secret_file()))
    return None


def read_secrets(file: Path) -> tuple[Secret, ...]:
    """The secrets of a file, one a line. Raises ``ConfigError``."""
    text = _text_of("secret_file", file, private=True)
    secrets: list[Secret] = []
    for number, line in enumerate(text.splitlines(), 1):
        # Strip a leading ``NAME=`` or ``export NAME=``, as in a file of environment variables.
        word = re.sub(r"^\s*(export\s+)?\w+\s*=", "", line.partition("#")[0])
        try:
            secrets += secrets_in(word)
        except ValueError as error:
            raise ConfigError(f"secret_file {file}, line {number} {error}") from None
    if not 0 < len(secrets) <= SECRETS_MAX:
        raise ConfigError(
            f"secret_file {file} has {len(secrets)} secrets, but must have 1 to {SECRETS_MAX}: "
            "write the output of 'python -m dynamokv keygen' into the file"
        )
    return tuple(dict.fromkeys(secrets))


def _text_of(setting: str, file: Path, *, private: bool = False) -> str:
    try:
        with file.open("rb") as opened:
            state = os.fstat(opened.fileno())
            # A platform that mounts a file read-only has decided about its mode.
            is_mounted = os.fstatvfs(opened.fileno()).f_flag & os.ST_RDONLY
            is_ours = state.st_uid == os.getuid() and not is_mounted
            if private and is_ours and state.st_mode & 0o077:
                raise ConfigError(
                    f"{setting} {file} is open to other users (mode {state.st_mode & 0o777:o}): "
                    f"run 'chmod 600 {file}'"
                )
            data = opened.read(_FILE_BYTES_MAX)
        return decoded(data)
    except OSError as error:
        raise ConfigError(f"{setting} {file} cannot be read: {error.strerror}") from None
    except UnicodeDecodeError:
        raise ConfigError(f"{setting} {file} is not UTF-8 text") from None
