"""The encoding of a write *intent*: what an atomic key contains while a transaction holds it.

A transaction is a two-phase commit. It first replaces the content of each key that it writes by an
intent, which has the old and the new content. After the commit or the abort, it *releases* the key,
which leaves either the new or the old content::

    intent = 5 u8 | 0xFF | CBOR array of the fields of ``WriteIntent``

The second byte starts no CBOR item, so an intent is never decoded as a value.

An *atomic* key is one that is written by Paxos. Its stored record holds a *register*, whose
``content`` is the key's value or an intent. One of a transaction's keys is its *primary*: the
transaction has committed once the intent of that key says so.
"""

from __future__ import annotations

from contextlib import suppress
from enum import IntEnum
from types import NoneType
from typing import Final

import cbor2

from dynamokv.causality.hlc import WALL_MS_MAX
from dynamokv.records.keys import is_atomic_name, is_atomic_row
from dynamokv.records.receipts import is_left_by_delete
from dynamokv.records.record import last_expiry_ms
from dynamokv.records.registers import latest
from dynamokv.util.classes import NamedTuple, constructor
from dynamokv.wire.declaration import U64_MAX

INTENT: Final = b"\x05\xff"

HELD_MS: Final = WALL_MS_MAX - 1
"""The expiry that marks the record of an intent. A listing sees expiries but no values, and learns
from this special expiry that it has to read the key."""


class Release(IntEnum):
    """What a release does with the intent that it names. New values are only appended."""

    APPLY = 0
    UNDO = 1
    UNDO_IF_LATE = 2
    """Undoes the intent only if its ``patience_ms`` is over. It also returns what the key contains
    afterwards, and is the only request whose answer can show an intent."""
    UNDO_AFTER_CONFLICT = 3
    """Differs from ``UNDO`` only in the metrics."""


class WriteIntent(NamedTuple):
    """A change that takes effect if its transaction commits. Until then, the key keeps its version.

    Attributes:
        id: identifies one attempt of the transaction.
        primary: the name of the key whose intent decides the outcome.
        others: in the primary's intent, the names of the other held keys.
        patience_ms: this long after ``began_ms``, anyone may abort the transaction.
        new: the content after a commit; None if content and version stay.
        new_expires_ms, old_expires_ms: when the new and the old content expire; 0 for never.
        old, new_version, began_ms: the content before the transaction, the key's version after a
            commit, and when the hold began. The member that takes the hold sets them.
        is_committed: in the primary's intent, the transaction has committed.
        catalog_version: the version of the bucket's *catalog* (the list of its stored indexes and
            feeds) that the writer knows; 0 for none. This field is sent in requests, but is not
            stored.
    """

    id: bytes
    primary: bytes
    others: list[bytes]
    patience_ms: int
    new: bytes | None = None
    new_expires_ms: int = 0
    old_expires_ms: int = 0
    old: bytes = b""
    new_version: int = 0
    began_ms: int = 0
    is_committed: bool = False
    catalog_version: int = 0

    def encode(self) -> bytes:
        # The last field, ``catalog_version``, is left out if it is 0.
        return INTENT + cbor2.dumps([*self] if self.catalog_version else [*self[:-1]])


_FIELD_TYPES: Final = [
    (bytes, bytes, list, int, new, int, int, bytes, int, int, bool, int)
    for new in (bytes, NoneType)
]
"""The types that the fields of a ``WriteIntent`` may have, in their order."""

_new_intent = constructor(WriteIntent)  # a quicker constructor, for each hold and release


def intent_in(content: bytes) -> WriteIntent | None:
    """The intent; None for any other content. Raises ``ValueError`` if it is malformed."""
    if content[:2] != INTENT:
        return None
    try:
        intent = _new_intent(*cbor2.loads(content[2:]))
    except (cbor2.CBORDecodeError, TypeError, ValueError) as error:
        raise ValueError(f"the intent of a transaction is malformed: {error}") from None
    if not _is_valid(intent):
        raise ValueError("the intent of a transaction has an invalid field")
    return intent


def is_held_record(record: bytes) -> bool:
    """Whether this record of an atomic key has an intent. The record may come without its values,
    because its expiry tells. The record of a key that was never written is empty."""
    return bool(record) and last_expiry_ms(record) == HELD_MS


def without_values(content: bytes) -> bytes:
    """What remains of a key's content if its value is removed without waiting for a transaction.

    An intent remains, because the other keys of its transaction may depend on it. It loses its old
    and its new value, so the key is empty after either outcome.
    """
    if (intent := intent_in(content)) is None:
        return b""
    new = None if intent.new is None else b""
    return intent._replace(old=b"", old_expires_ms=0, new=new, new_expires_ms=0).encode()


def grows_only_briefly(key: bytes, record: bytes) -> bool:
    """Whether the space that this row adds is freed again without a delete, so that a full member
    may accept it. That holds for an intent whose new value is no longer than its old one, because
    its release drops one of the two. It also holds for the receipt or the feed record that a delete
    leaves (``receipts.py``)."""
    with suppress(ValueError):
        register = latest(record) if is_atomic_row(key) else None
        if register and (intent := intent_in(register.content)):
            new = intent.new or b""
            return len(new) <= len(intent.old) or is_left_by_delete(key, new)
        return register is not None and is_left_by_delete(key, register.content)
    return False


def _is_valid(intent: WriteIntent) -> bool:
    if (*map(type, intent),) not in _FIELD_TYPES:
        return False
    # One test covers all numbers: their bitwise OR is negative or too large if any of them is.
    bits = intent.patience_ms | intent.new_expires_ms | intent.old_expires_ms | intent.began_ms
    bits |= intent.new_version | intent.catalog_version
    if not (0 <= bits <= U64_MAX and is_atomic_name(intent.primary)):
        return False
    others = intent.others
    if others and not all(type(name) is bytes and is_atomic_name(name) for name in others):
        return False
    is_nested = intent.new and intent.new.startswith(INTENT)
    return not is_nested
