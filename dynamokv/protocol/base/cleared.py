"""Hides the atomic keys of a cache that was cleared, until a background sweep has deleted them.

Clearing a cache adds a ``ClearMark`` to the topology: the keys that it covers, and the topology's
epoch. An atomic key is stored as a Paxos *register*: its value, its ballot, and the requests that
were applied to it. A ballot begins with the epoch under which it was taken, and ends with the actor
id of its proposer. So a register is cleared if its ballot is older than a mark that covers its key.
No clock takes part.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from dynamokv.causality.vector_clock import KeyState, Version
from dynamokv.ring.record import ClearMark
from dynamokv.types import Actor, NodeId
from dynamokv.wire.messages.clears import CLEARED_MS
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored import registers
from dynamokv.wire.stored.keys import ROW_PREFIX_BYTES
from dynamokv.wire.stored.registers import Register, latest


def _clearing(marks: Sequence[ClearMark], key: bytes, ballot: bytes) -> list[ClearMark]:
    """The marks that clear what was written to a row under this ballot."""
    name, version = key[ROW_PREFIX_BYTES:], int.from_bytes(ballot[:8])
    return [mark for mark in marks if version < mark.epoch and mark.covers(name)]


def has_cleared_value(marks: Sequence[ClearMark], key: bytes, record: bytes) -> bool:
    """Whether a record would have a value but for these marks."""
    register = latest(record)
    return bool(register and register.content and _clearing(marks, key, register.ballot))


def emptied(
    marks: Sequence[ClearMark], key: bytes, register: Register, node_id: NodeId, actor: Actor
) -> Register:
    """A register as this coordinator has to see it: without its value, if that is cleared."""
    clearing = _clearing(marks, key, register.ballot)
    if not clearing:
        return register
    register = register._replace(content=b"", expires_ms=0)
    # The list of applied requests, which answers retries, holds only for the member that wrote it,
    # and only if the clear has waited for that member.
    if register.ballot.endswith(actor) and not any(node_id in mark.absent for mark in clearing):
        return register
    # Any other writer may have missed the mark, and taken a request after the clear had returned.
    # So the outcome of all requests up to the youngest becomes unknown.
    return register._replace(applied=b"", crowded_ms=register.youngest_ms())


def as_listed(marks: Sequence[ClearMark], key: bytes, record: bytes) -> bytes:
    """A record for a listing. Its cleared versions have expired, which every release understands.
    The row stays, because a partition-wide Prepare compares its context."""
    if not _clearing(marks, key, b""):
        return record
    versions, context = records.decode(record)
    return records.encode(KeyState(tuple([_listed(marks, key, it) for it in versions]), context))


def _listed(marks: Sequence[ClearMark], key: bytes, version: Version) -> Version:
    with suppress(ValueError):
        if _clearing(marks, key, registers.decode(version.value).ballot):
            return version._replace(value=b"", expires_ms=CLEARED_MS)
    return version
