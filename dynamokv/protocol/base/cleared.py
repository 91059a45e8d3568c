"""Hides the atomic keys of a cache that was cleared, until a background sweep has deleted them.

To delete each atomic key takes a round of Paxos, which is too slow for ``clear()`` to wait for. So
clearing a cache only adds a ``ClearMark``, a range tombstone, to the topology (the agreed record of
the ring). The mark names a key prefix, and the *epoch* (version) of the topology that adds it.
Readers apply the marks: Paxos passes the registers that it reads through ``emptied``, and a listing
passes its rows through ``as_listed``.

``clear()`` returns once the members know the mark. If it has to return without hearing from some
members, the mark lists those members as ``absent``.

An atomic key is stored as a Paxos *register*: its value, its ballot, and the last requests that
were applied to it. A ballot begins with the epoch at which its proposer chose it, and ends with the
proposer's actor id. So a mark of epoch 7 hides a value that was written under a ballot of epoch 6,
but not a value of epoch 7. Clocks play no part in this.

A key that a transaction holds has an *intent* as its value: the old and the new value, and whether
the transaction has committed. A mark clears the two values, but never the intent itself. The intent
may be the only record of a commit, and without that record the transaction's writes to its other
keys would be undone.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from dynamokv.causality.vector_clock import KeyState, Version
from dynamokv.records import record as records
from dynamokv.records import registers
from dynamokv.records.intents import without_values
from dynamokv.records.keys import ROW_PREFIX_BYTES
from dynamokv.records.registers import Register, latest
from dynamokv.ring.record import ClearMark
from dynamokv.types import Actor, NodeId
from dynamokv.wire.messages.clears import CLEARED_MS

_EPOCH_BYTES = 8
"""The length of the epoch with which a ballot begins."""


def _clearing(marks: Sequence[ClearMark], key: bytes, ballot: bytes) -> list[ClearMark]:
    """The marks that clear what was written to a row under this ballot."""
    name = key[ROW_PREFIX_BYTES:]
    epoch = int.from_bytes(ballot[:_EPOCH_BYTES])
    return [mark for mark in marks if epoch < mark.epoch and mark.covers(name)]


def is_marked(marks: Sequence[ClearMark], key: bytes) -> bool:
    """Whether any mark covers a row. The empty ballot is older than every mark."""
    return bool(_clearing(marks, key, b""))


def has_cleared_value(marks: Sequence[ClearMark], key: bytes, record: bytes) -> bool:
    """Whether a stored record has a value that these marks hide."""
    register = latest(record)
    return bool(register and register.content and _clearing(marks, key, register.ballot))


def emptied(
    marks: Sequence[ClearMark], key: bytes, register: Register, node_id: NodeId, actor: Actor
) -> Register:
    """Return the register without its value, if a mark has cleared that. ``node_id`` and ``actor``
    are those of the coordinator that reads it."""
    clearing = _clearing(marks, key, register.ballot)
    if not clearing:
        return register
    # ``without_values`` empties a plain value. Of an intent, it removes only the two values.
    register = register._replace(content=without_values(register.content), expires_ms=0)
    # The register lists the requests that were applied to it, and a retry that is found in the list
    # is told that it has succeeded. That answer is still right if this member wrote the register,
    # and the clear waited for this member (so the mark does not list it as ``absent``).
    if register.ballot.endswith(actor) and not any(node_id in mark.absent for mark in clearing):
        return register
    # Any other writer may have missed the mark, and applied a request after the clear had returned.
    # The mark hides that write, so it must not be reported as a success: drop the list.
    # ``youngest_ms`` is the latest time at which any of the listed requests began. That time is
    # kept as ``crowded_ms``, so that a retry of a request that began by then is told that its
    # outcome is unknown.
    return register._replace(applied=b"", crowded_ms=register.youngest_ms())


def as_listed(marks: Sequence[ClearMark], key: bytes, record: bytes) -> bytes:
    """Return a record as a listing of keys shows it: cleared versions appear as expired long ago.
    The row is still listed, because a Paxos Prepare for a whole partition compares the vector
    clocks of its rows."""
    if not is_marked(marks, key):
        return record
    versions, context = records.decode(record)
    return records.encode(KeyState(tuple([_listed(marks, key, it) for it in versions]), context))


def as_saved(marks: Sequence[ClearMark], key: bytes, record: bytes) -> bytes:
    """Return a record as a backup reads it. This is like ``as_listed``, except that a cleared
    intent still says whether its transaction has committed. Keys in other buckets may depend on
    that."""
    if not is_marked(marks, key):
        return record
    versions, context = records.decode(record)
    return records.encode(KeyState(tuple([_saved(marks, key, it) for it in versions]), context))


def _saved(marks: Sequence[ClearMark], key: bytes, version: Version) -> Version:
    """Like ``_listed``, but a cleared intent stays in the version, without its two values."""
    if (listed := _listed(marks, key, version)) is version:
        return version
    register = registers.decode(version.value)
    intent = without_values(register.content)
    return listed._replace(value=register._replace(content=intent).encode()) if intent else listed


def _listed(marks: Sequence[ClearMark], key: bytes, version: Version) -> Version:
    """The version, empty and expired if a mark has cleared it; otherwise the same object."""
    with suppress(ValueError):  # a version that holds no register stays as it is
        if _clearing(marks, key, registers.decode(version.value).ballot):
            return version._replace(value=b"", expires_ms=CLEARED_MS)
    return version
