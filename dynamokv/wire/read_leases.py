"""Read leases: their messages, and the encoding of a copy (``protocol/read_leases``).

::

    copy of an ordinary key = checksum of the context, 8 bytes | record, nothing if there is none
    copy of an atomic key   = the outcome of a read (``wire.atomic``)

Rules: those of ``wire.messages``. The messages are sent only to members with
``Feature.READ_LEASES``. A ``run`` tells the runs of one member apart.
"""

from __future__ import annotations

from enum import IntEnum
from typing import TypeAlias

from dynamokv.classes import NamedTuple
from dynamokv.types import NodeId


class LeaseRequest(NamedTuple):
    """Grant or renew a lease, under the topology of this epoch. ``number`` rises with each request
    of a run, and ``stamp`` whenever the holder stops trusting earlier reads."""

    run: int
    number: int
    epoch: int
    stamp: int
    term_ms: int


class PartialLeaseRequest(NamedTuple):
    """A ``LeaseRequest`` of a holder that goes ``without`` the leases of these owners. It needs
    ``Feature.PARTIAL_LEASES``."""

    run: int
    number: int
    epoch: int
    stamp: int
    term_ms: int
    without: list[NodeId]


class LeaseGranted(NamedTuple):
    """The request with this ``run`` and ``number`` is granted. If ``grantor_run`` and
    ``generation`` are those of the last grant, the holder has missed nothing in between."""

    run: int
    number: int
    term_ms: int
    grantor_run: int
    generation: int


class RefusalReason(IntEnum):
    """Why a member grants no lease. Append only."""

    SWITCHED_OFF = 0
    SHORT_TIMEOUT = 1
    SLOW_HOLDER = 2


class LeaseRefused(NamedTuple):
    """The sender grants no lease to the receiver for so long; ``reason`` is a ``RefusalReason``."""

    reason: int
    pause_ms: int


class LeaseReturned(NamedTuple):
    """The sender uses no lease any more that it has asked for up to this ``number``."""

    run: int
    number: int


class DropCopies(NamedTuple):
    """Drop the copies of these keys, unless the records match the digests; without keys, drop all
    copies. Answered by ``CopiesDropped``."""

    id: int
    keys: list[bytes]
    record_digests: list[int]


class CopiesDropped(NamedTuple):
    """The sender has no older copy, and will make none."""

    id: int


class Invalidate(NamedTuple):
    """From a former owner, with ``Feature.INVALIDATION``: a quorum has stored these records.
    Answered by ``Replicated`` when no holder of the receiver's leases can show an older one."""

    id: int
    epoch: int
    budget_ms: int
    keys: list[bytes]
    records: list[bytes]


class WritesSettled(NamedTuple):
    """These records were acknowledged to their writers, and their writes began after the sender had
    learned of this ``stamp``."""

    run: int
    stamp: int
    keys: list[bytes]
    record_digests: list[int]


LeaseMessage: TypeAlias = (
    LeaseRequest
    | PartialLeaseRequest
    | LeaseGranted
    | LeaseRefused
    | LeaseReturned
    | DropCopies
    | CopiesDropped
    | Invalidate
    | WritesSettled
)
