"""Secrets and public keys, as people store and pass them on.

A secret is 32 random bytes. Members and clients derive the key pair of their connections from it.

Rules:
    - Only the output of ``python -m dynamokv keygen`` is accepted. Otherwise a word that a person
      chose, or a mistyped file name, could become the secret, and an attacker could guess it from a
      recorded handshake. A checksum finds typing errors.
    - Parsing ignores letter case and surrounding blanks, and reads 0 as O and 1 as L.
    - No error, ``repr`` or log line contains a secret.
"""

from __future__ import annotations

import os
import re
from hashlib import blake2b
from typing import Final

SECRET_PREFIX: Final = "dynamokv-secret-"
PUBLIC_PREFIX: Final = "dynamokv-public-"

_SECRET_PATTERN: Final = rf"(?i){SECRET_PREFIX}\w+"

KEY_BYTES: Final = 32
CHECKSUM_BYTES: Final = 3
"""Key and checksum together have 35 bytes, which are 56 letters in Base32, without padding."""

_LETTERS: Final = 56


class NotASecret(ValueError):
    """The text does not even begin like a secret. It may be the name of a file."""


class Secret:
    """A secret key of a ring. Its ``repr`` hides the key; only ``reveal()`` returns the text."""

    __slots__ = ("_key",)

    def __init__(self, key: bytes) -> None:
        self._key = key

    @classmethod
    def new(cls) -> Secret:
        """A random secret."""
        return cls(os.urandom(KEY_BYTES))

    @classmethod
    def parse(cls, text: str) -> Secret:
        """Parse a secret as ``keygen`` prints it.

        Raises:
            ValueError: the text is not a valid secret. The message never contains the text, and has
                no subject: the caller puts the setting's name in front of it.
        """
        word = text.strip()
        if word.lower().startswith(PUBLIC_PREFIX):
            raise ValueError("is a public key: pass the secret that keygen printed before it")
        if not word.lower().startswith(SECRET_PREFIX):
            raise NotASecret("is not what 'python -m dynamokv keygen' prints")
        return cls(decoded(word, SECRET_PREFIX))

    def reveal(self) -> str:
        """The text that ``parse`` reads."""
        return encoded(self._key, SECRET_PREFIX)

    def derived(self, purpose: bytes) -> bytes:
        """Derive a key of 32 bytes for one purpose. The derived key reveals nothing about the
        secret."""
        return blake2b(self._key, digest_size=KEY_BYTES, person=purpose).digest()

    def __repr__(self) -> str:
        return "Secret(...)"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and other._key == self._key

    def __hash__(self) -> int:
        return self._key.__hash__()


def masked(text: str) -> str:
    """Hide all secrets in a message. An error may quote the value of a setting, and a user may have
    put a secret into that setting by mistake."""
    return re.sub(_SECRET_PATTERN, f"{SECRET_PREFIX}...", text)


def encoded(key: bytes, prefix: str) -> str:
    """The text of a key: the prefix, followed by the key and a checksum in Base32."""
    from base64 import b32encode

    return prefix + b32encode(key + _checksum(key, prefix)).decode().lower()


def decoded(text: str, prefix: str) -> bytes:
    """The key in a text that ``encoded`` made. An invalid text raises ``ValueError``, whose message
    does not repeat the text."""
    from base64 import b32decode

    word = text.strip()[len(prefix) :]
    if len(word) != _LETTERS:
        raise ValueError(f"has {len(word)} letters after {prefix!r}, not {_LETTERS}")
    if not re.fullmatch(r"[a-z0-7]+", word, re.ASCII | re.IGNORECASE):
        raise ValueError("has a character that keygen never prints")
    data = b32decode(word, casefold=True, map01="L")
    key = data[:KEY_BYTES]
    checksum = data[KEY_BYTES:]
    if checksum != _checksum(key, prefix):
        raise ValueError("has a typing error: copy it again")
    return key


def _checksum(key: bytes, prefix: str) -> bytes:
    return blake2b(key, digest_size=CHECKSUM_BYTES, person=prefix.encode()).digest()
