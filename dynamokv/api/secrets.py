"""Secrets for applications and the command line."""

from __future__ import annotations

from pathlib import Path

from dynamokv.errors import ConfigError
from dynamokv.runtime.key_files import read_secrets
from dynamokv.security.keyring import KeyPair, shown
from dynamokv.security.secret import SECRET_PREFIX, Secret


def new_secret() -> str:
    """A new secret, for ``secret`` or a ``secret_file``. Keep it as you keep passwords."""
    return Secret.new().reveal()


def public_key(secret: str | Path) -> str:
    """The public key of a secret, for a list of authorized keys.

    Args:
        secret: the text of the secret, or the path of its file.

    Raises:
        ConfigError: it is none, or its file is open to other users.
    """
    if isinstance(secret, Path) or not secret.strip().lower().startswith(SECRET_PREFIX):
        [first, *_] = read_secrets(Path(secret))
    else:
        try:
            first = Secret.parse(secret)
        except ValueError as error:
            raise ConfigError(f"the secret {error}") from None
    return shown(KeyPair(first).public)
