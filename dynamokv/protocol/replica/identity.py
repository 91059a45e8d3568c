"""Keeps a member's identity across restarts: its node id, and the *actor* id that stands for it in
vector clocks. At each start, ``next_identity`` turns the stored row into the identity of the new
run::

    identity row = CBOR [version = 1, node id, actor, clean, clock ceiling]

The actor id is kept only after a clean shutdown, because a crash may have lost writes that were
made under it.

Sources: riak_kv issues 679, 1094 and 1643 (actor epochs after amnesia).
"""

from __future__ import annotations

import re

from dynamokv.ports import Rng
from dynamokv.types import ACTOR_BYTES, NODE_ID_BYTES, Actor, NodeId
from dynamokv.util.classes import NamedTuple
from dynamokv.wire import codec
from dynamokv.wire.declaration import U64_MAX

IDENTITY_VERSION = 1

_CLEAN_AT = len(codec.encode([IDENTITY_VERSION, bytes(NODE_ID_BYTES), bytes(ACTOR_BYTES)]))
"""The offset of ``clean`` in the row."""

_OVERFLOW = re.compile(rb"[\xf4\xf5]\xc2(\x49.{9}|\x4a.{10})", re.DOTALL)
"""The end of a row whose ceiling does not fit into 64 bits: the flag ``clean``, and a CBOR bignum.
Releases up to 0.5.0 stored that if the wall clock showed a date after 2527."""

FALLBACK_PREFIX = b"\xff\xfb"
"""Begins the actor ids under which a *fallback member*, which stands in for an unreachable owner,
creates versions of keys that it does not own. A context (the vector clock that a read returns) with
only such ids shows that its reader has seen only hints. So a fallback member refuses a delete with
that context, which would miss the owners' versions. If an owner's random id has this prefix by
chance, the only harm is that some deletes are refused while no owner can be reached."""


class Identity(NamedTuple):
    """The content of the identity row.

    Attributes:
        node_id: names the member in the ring, and is created once for each store. The address is no
            part of it, so a member can move.
        clean: the last run ended with a clean shutdown. This is durably reset before the first
            write of the next run.
        ceiling: an upper bound of the wall clock at all stored writes. The next run's logical clock
            starts there, so it does not go back even if the wall clock does.
        actor: names the member in vector clocks. It changes whenever writes may have been lost.
    """

    node_id: NodeId
    actor: Actor
    clean: bool
    ceiling: int

    def encode(self) -> bytes:
        return codec.encode([IDENTITY_VERSION, *self])

    @classmethod
    def decode(cls, data: bytes) -> Identity:
        """Read the row. Raises ``ValueError`` for anything that no release has written."""
        if _OVERFLOW.fullmatch(data, _CLEAN_AT):
            # While the clock showed such a date, no version or ballot could be stored. But the
            # valid ceiling from before is lost. So treat that run as if it had crashed, and the
            # next run takes a new actor id.
            data = data[:_CLEAN_AT] + codec.encode(False) + codec.encode(0)
        fields = codec.decode(data)
        if type(fields) is not list or len(fields) != 5 or fields[0] != IDENTITY_VERSION:
            raise ValueError(
                "the stored node identity is damaged, or is not of format version "
                f"{IDENTITY_VERSION}"
            )
        _, node_id, actor, clean, ceiling = fields
        if type(node_id) is not bytes or len(node_id) != NODE_ID_BYTES:
            raise ValueError("the stored node identity is damaged: its node id is invalid")
        if type(actor) is not bytes or len(actor) != ACTOR_BYTES:
            raise ValueError("the stored node identity is damaged: its actor id is invalid")
        if type(clean) is not bool or type(ceiling) is not int or not 0 <= ceiling <= U64_MAX:
            raise ValueError(
                "the stored node identity is damaged: its shutdown flag or clock ceiling is invalid"
            )
        return cls(NodeId(node_id), Actor(actor), clean, ceiling)


def new_actor(rng: Rng) -> Actor:
    """An actor id that was never used before, by this or any other store."""
    # Random, because a counter could be lost with the data.
    return Actor(rng.randbytes(ACTOR_BYTES))


def new_fallback_actor(rng: Rng) -> Actor:
    """An actor id for writes of keys that this member does not own."""
    return Actor(FALLBACK_PREFIX + new_actor(rng)[len(FALLBACK_PREFIX) :])


def next_identity(stored: bytes | None, *, forgot: bool, rng: Rng) -> Identity:
    """The identity for a new run on a store with this identity row; ``forgot``: the engine found
    data missing.

    Raises:
        ValueError: the row is damaged. The node must not start under a new identity, because the
            store belongs to an earlier identity, which is now unknown.
    """
    if stored is None:
        return Identity(
            node_id=NodeId(rng.randbytes(NODE_ID_BYTES)),
            actor=new_actor(rng),
            clean=False,
            ceiling=0,
        )
    before = Identity.decode(stored)
    # A store that may have lost writes takes a new actor id. Under the old one, the vector clock of
    # its next write would cover the lost writes, and erase them on other replicas.
    keep = before.clean and not forgot
    return before._replace(actor=before.actor if keep else new_actor(rng), clean=False)
