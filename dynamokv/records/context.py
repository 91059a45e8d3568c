"""Causal contexts for clients: opaque tokens, each bound to one key by a keyed checksum.

A context lists the writes that a client has seen, and a put replaces those writes. A forged context
could replace writes that no client has seen, even future ones. A context used for another key would
replace writes there. So each token carries a keyed checksum of key and context, its *seal*, and a
token with a wrong checksum is refused::

    of a read     kind u8 = 1 | checksum 8 bytes | context entries
    of a write    kind u8 = 2 | checksum 8 bytes | dot 16 bytes | context entries
    of a copy     kind u8 = 7 | the rest of the token of a read
    of a rewrite  kind u8 = 4 | the rest of the token of a read

The token of a write covers the context that the client sent, and the write itself. It does not
cover siblings that the coordinator kept, because the client has not seen them. The *dot* of the
write (its coordinator's actor id and its time) is stored separately: a context that covered it
would also cover every earlier write of the same actor.

A *copy* is a put of a restore or an import. It writes siblings that were already stored together in
some ring, so its token says that ``sibling_cap`` does not apply.

A *rewrite* stores a value again in another form. It must not hide a concurrent write, so its token
asks for a version that is older than any such write.

Members below feature level (protocol version) 20 refuse the tokens of copies and of rewrites.

The members share the secret key of the checksum, ``context_key``. It is part of the ring's topology
record, and never sent to clients. ``row_key`` is the key to which a token is bound.
"""

from __future__ import annotations

from functools import lru_cache
from hashlib import blake2b

from dynamokv.causality.vector_clock import Context, Dot
from dynamokv.records import record as records
from dynamokv.types import ACTOR_BYTES, Actor

READ_TOKEN = b"\x01"
WRITE_TOKEN = b"\x02"
# Each of the next two kinds differs from every other kind in at least two bits, so that one flipped
# bit does not change a token's kind.
COPY_TOKEN = b"\x07"
REWRITE_TOKEN = b"\x04"
SEAL_BYTES = 8
DOT_BYTES = ACTOR_BYTES + 8

NOTHING_SEEN = READ_TOKEN + bytes(SEAL_BYTES)
"""The token for a put that was superseded by a later put before it was sent. The token's context is
empty, so the put replaces nothing, and the token is valid for every key without a checksum."""

_HEAD_BYTES = len(READ_TOKEN) + SEAL_BYTES

_RINGS_MAX = 16
"""For how many rings a process caches the keyed hash object."""


@lru_cache(_RINGS_MAX)
def _keyed(context_key: bytes) -> blake2b:
    """A keyed hash object without any data yet. To copy it costs less than to make a new one."""
    return blake2b(digest_size=SEAL_BYTES, key=context_key)


def seal_of(body: bytes, row_key: bytes, context_key: bytes, kind: bytes = READ_TOKEN) -> bytes:
    """The keyed checksum that binds the body of a token to a key."""
    checksum = _keyed(context_key).copy()
    checksum.update(kind + len(row_key).to_bytes(4) + row_key + body)
    return checksum.digest()


def token_of(record: bytes, seal: bytes) -> bytes:
    """The token for a reader: the context of a record, with its checksum."""
    return READ_TOKEN + seal + records.context_bytes(record)


def for_copy(token: bytes) -> bytes:
    """Turn the token of a read into the token of a copy. Both replace the same writes."""
    return COPY_TOKEN + token[1:]


def for_rewrite(token: bytes) -> bytes:
    """Turn the token of a read into the token of a rewrite. Both replace the same writes."""
    return REWRITE_TOKEN + token[1:]


def context_in(token: bytes) -> Context:
    """The context of a token from ``token_of``. Its checksum is not verified."""
    return records.decode_context(token[_HEAD_BYTES:])


def sealed_context(context: bytes, row_key: bytes, context_key: bytes) -> bytes:
    """The token of an encoded context of this key. Unlike ``token_of``, it computes the seal."""
    return READ_TOKEN + seal_of(context, row_key, context_key) + context


def token_after(token: bytes, dot: Dot, row_key: bytes, context_key: bytes) -> bytes:
    """The token for a writer that sent ``token``: the context in it, and the new write."""
    seen = token[_HEAD_BYTES + (DOT_BYTES if token.startswith(WRITE_TOKEN) else 0) :]
    body = dot.actor + dot.time.to_bytes(8) + seen
    return WRITE_TOKEN + seal_of(body, row_key, context_key, WRITE_TOKEN) + body


def open_token(token: bytes, row_key: bytes, context_key: bytes) -> Context:
    """Verify a token and return its context. ``own_dot`` returns the write that it came from.

    Raises:
        ValueError: the token is damaged, forged, or belongs to another key or ring.
    """
    if token[:1] in (COPY_TOKEN, REWRITE_TOKEN):
        token = READ_TOKEN + token[1:]
    kind = token[:1]
    seal = token[1:_HEAD_BYTES]
    body = token[_HEAD_BYTES:]
    if kind not in (READ_TOKEN, WRITE_TOKEN):
        raise ValueError(
            "invalid context: pass the unchanged .context that read() or put() returned"
        )
    if seal_of(body, row_key, context_key, kind) != seal and token != NOTHING_SEEN:
        raise ValueError(
            "the context belongs to another key or ring, or is damaged: read() this key, and "
            "pass its .context"
        )
    return records.decode_context(body if kind == READ_TOKEN else body[DOT_BYTES:])


def has_context(token: bytes) -> bool:
    """Whether a token covers any version, apart from the write that returned it."""
    return len(token) > _HEAD_BYTES + (DOT_BYTES if token.startswith(WRITE_TOKEN) else 0)


def own_dot(token: bytes) -> Dot | None:
    """The write that returned this token; ``None`` for the token of a read. The caller has verified
    the token."""
    if not token.startswith(WRITE_TOKEN):
        return None
    actor = Actor(token[_HEAD_BYTES : _HEAD_BYTES + ACTOR_BYTES])
    return Dot(actor, int.from_bytes(token[_HEAD_BYTES + ACTOR_BYTES : _HEAD_BYTES + DOT_BYTES]))
