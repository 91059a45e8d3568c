"""The keys of one process: its own, those that may connect to it, and those that it connects to.

Each key pair is derived from a secret. There are two ways to set the keys up:

- Every member and client has the same secret, and whoever has that secret gets the rights of a
  member.
- Each process has a secret of its own, and a list of authorized keys gives each key the role of a
  member or a client.

Rules:
    - A process that connects proves its own key, and requires the other side to prove a member's
      key. So both sides know each other.
    - While the secret is being replaced, a process has two secrets. A member listens with the key
      of the first secret, admits the keys of both, and tries both when it connects.
    - Keys can be replaced while the process runs, except for the key pair with which it listens
      (``own``).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Final

from dynamokv.security.secret import PUBLIC_PREFIX, Secret, decoded, encoded
from dynamokv.util.classes import NamedTuple

_CURVE: Final = b"dynamokv curve"


class KeyRole(Enum):
    """What a key may be used for."""

    MEMBER = "member"
    """The key's holder may be a member, change who is a member, and do all that clients may do."""

    CLIENT = "client"
    """The key's holder may read and write data, and read the status."""


class KeyPair:
    """A pair of keys of CurveZMQ, in its text form Z85."""

    __slots__ = ("private", "public")

    def __init__(self, secret: Secret) -> None:
        import zmq
        from zmq.utils import z85

        self.private: bytes = z85.encode(secret.derived(_CURVE))
        self.public: bytes = zmq.curve_public(self.private)

    def __repr__(self) -> str:
        return f"KeyPair({shown(self.public)})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, KeyPair) and other.private == self.private

    def __hash__(self) -> int:
        return self.public.__hash__()


class ConnectionKeys(NamedTuple):
    """The keys of an outgoing connection: ``server`` is the public key that the peer has to prove,
    and ``own`` is the key pair that this process proves."""

    server: bytes
    own: KeyPair


class Keyring:
    """The keys of one process.

    Attributes:
        own: the key pair with which this process listens.
        roles: the public keys that may connect, each with its role.
        keys_to_try: the keys for connecting to a member, in the order in which they are tried.
    """

    def __init__(
        self, secrets: Sequence[Secret], authorized: Mapping[bytes, KeyRole] | None = None
    ) -> None:
        pairs = [KeyPair(secret) for secret in secrets]
        self.own = pairs[0]
        self.roles: dict[str, KeyRole] = {}
        self.keys_to_try: tuple[ConnectionKeys, ...] = ()
        self.adopt(pairs, authorized)

    def adopt(self, pairs: Sequence[KeyPair], authorized: Mapping[bytes, KeyRole] | None) -> None:
        """Replace the keys, except for ``own``, with which this process listens. ``authorized`` is
        None if all processes share their secret: the keys of ``pairs`` are then the members'."""
        if authorized is None:
            authorized = dict.fromkeys([pair.public for pair in pairs], KeyRole.MEMBER)
            self.keys_to_try = tuple(ConnectionKeys(pair.public, pair) for pair in pairs)
        else:
            members = [key for key, role in authorized.items() if role is KeyRole.MEMBER]
            self.keys_to_try = tuple(ConnectionKeys(key, pairs[0]) for key in members)
        self.roles = {key.decode(): role for key, role in authorized.items()}

    @property
    def serves_revoked_key(self) -> bool:
        """Whether this process listens with a key that no longer has the role of a member, so that
        other processes reject it."""
        return self.roles.get(self.own.public.decode()) is not KeyRole.MEMBER


def shown(public: bytes) -> str:
    """A public key, as ``keygen`` prints it."""
    from zmq.utils import z85

    return encoded(z85.decode(public), PUBLIC_PREFIX)


def read_authorized(text: str) -> dict[bytes, KeyRole]:
    """Parse a list of authorized keys. Each line has a role, a public key, and optionally a
    comment.

    Raises:
        ValueError: a line is invalid, and the message names it. Or the list has no member.
    """
    from zmq.utils import z85

    found: dict[bytes, KeyRole] = {}
    for number, line in enumerate(text.splitlines(), 1):
        words = line.partition("#")[0].split()
        if not words:
            continue
        try:
            role = KeyRole(words[0].lower())
        except ValueError:
            raise ValueError(f"line {number} begins with neither 'member' nor 'client'") from None
        if len(words) < 2 or not words[1].lower().startswith(PUBLIC_PREFIX):
            raise ValueError(
                f"line {number} has no public key after its role: a public key begins with "
                f"{PUBLIC_PREFIX!r}"
            )
        try:
            found[z85.encode(decoded(words[1], PUBLIC_PREFIX))] = role
        except ValueError as error:
            raise ValueError(f"line {number}: the public key {error}") from None
    if KeyRole.MEMBER not in found.values():
        raise ValueError(
            "the list names no member: add a line 'member <public key>' for each member"
        )
    return found
