"""``new_secret`` and ``public_key``, for applications and the command line.

A process derives from its *secret* the key pair that encrypts and authenticates its connections.
"""

from __future__ import annotations

from pathlib import Path

from dynamokv.errors import ConfigError
from dynamokv.runtime.process.key_files import read_secrets
from dynamokv.security.keyring import KeyPair, shown
from dynamokv.security.secret import SECRET_PREFIX, Secret


def new_secret() -> str:
    """Generate a random secret that encrypts and authenticates a ring's connections. Use the text
    as the ``secret`` setting or in a ``secret_file``, and protect it like a password."""
    return Secret.new().reveal()


def public_key(secret: str | Path) -> str:
    """Return the public key of a secret, for the ring's ``authorized_keys`` file.

    Args:
        secret: the text that ``new_secret`` returned, or the path of a file with that text. If the
            file has several secrets, the first is used.

    Raises:
        ConfigError: the secret is invalid, or other users can access its file.
    """
    if isinstance(secret, Path) or not secret.strip().lower().startswith(SECRET_PREFIX):
        [first, *_] = read_secrets(Path(secret))
    else:
        try:
            first = Secret.parse(secret)
        except ValueError as error:
            raise ConfigError(f"the secret {error}") from None
    return shown(KeyPair(first).public)
