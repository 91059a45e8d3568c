"""Read leases: their messages, and the encoding of a copy (``protocol/extensions/leases``).

A read lease lets its *holder* answer reads from its own store: the *grantor*, another owner,
answers no write that the holder has not confirmed. A *copy* is a record as it is cached.

::

    copy of an ordinary key = checksum of the context, 8 bytes | record, nothing if there is none
    copy of an atomic key   = the outcome of a read (``wire.messages.atomic``)

Rules: those of ``wire.messages``. The messages are sent only to members with
``Feature.READ_LEASES``. A ``run`` tells the runs of one member apart.
"""

from __future__ import annotations

from enum import IntEnum

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Parallel, Trait, message
from dynamokv.wire.fields import Duration, MemberId, RowKeys
from dynamokv.wire.messages.atomic import Ballots


@message(86)
class LeaseRequest(NamedTuple):
    """Grant or renew a lease, under the topology of this epoch. ``number`` rises with each request
    of a run. ``stamp`` is 0; an earlier release names another, and gets no notices."""

    run: int
    number: int
    epoch: int
    stamp: int
    term_ms: Duration


@message(118)
class PartialLeaseRequest(NamedTuple):
    """A ``LeaseRequest`` of a holder that goes ``without`` the leases of these owners. It needs
    ``Feature.PARTIAL_LEASES``."""

    run: int
    number: int
    epoch: int
    stamp: int
    term_ms: Duration
    without: list[MemberId]


@message(87)
class LeaseGranted(NamedTuple):
    """The request with this ``run`` and ``number`` is granted. If ``grantor_run`` and
    ``generation`` are those of the last grant, the holder has missed nothing in between."""

    run: int
    number: int
    term_ms: Duration
    grantor_run: int
    generation: int


class RefusalReason(IntEnum):
    """Why a member grants no lease. Append only."""

    SWITCHED_OFF = 0
    SHORT_TIMEOUT = 1
    SLOW_HOLDER = 2


@message(88)
class LeaseRefused(NamedTuple):
    """The sender grants no lease to the receiver for ``pause_ms``; ``reason`` is a
    ``RefusalReason``."""

    reason: int
    pause_ms: Duration


@message(89)
class LeaseReturned(NamedTuple):
    """The sender uses no lease any more that it has asked for up to this ``number``."""

    run: int
    number: int


@message(90)
class DropCopies(NamedTuple):
    """Drop the copies of these keys, unless the records match the digests; without keys, drop all
    copies. Answered by ``CopiesDropped``."""

    id: int
    keys: RowKeys
    record_digests: Parallel[list[int]]


@message(91)
class CopiesDropped(NamedTuple):
    """The sender has no older copy, and will make none."""

    id: int


@message(103, Trait.TO_REPLICA)
class Invalidate(NamedTuple):
    """From a former owner, with ``Feature.INVALIDATION``: a quorum has stored these records.
    Answered by ``Replicated`` when no holder of the receiver's leases can show an older one."""

    id: int
    version: int
    budget_ms: Duration
    keys: RowKeys
    records: Parallel[list[bytes]]


@message(92)
class WritesSettled(NamedTuple):
    """These records were acknowledged to their writers. ``stamp`` is that of the lease."""

    run: int
    stamp: int
    keys: RowKeys
    record_digests: Parallel[list[int]]


@message(119)
class AskSummary(NamedTuple):
    """Answered by a ``StoreSummary``. This and the next messages need ``Feature.SUMMARIES``."""

    id: int
    epoch: int
    partitions: list[int]


class Promised(IntEnum):
    """How an owner has promised a ballot. Append only."""

    IN_MEMORY = 0
    DURABLE = 1
    IN_USE = 2
    """Durable, and the owner coordinates under it."""


@message(120)
class StoreSummary(NamedTuple):
    """An owner's partitions, in the order of the question.

    Attributes:
        branches: their hashes, from the Merkle tree; empty without one.
        busy, decided: a bit for each branch that proves nothing, and for each settled one.
        ballots, promised: the ballot that it has promised, if any, and a ``Promised``.
    """

    id: int
    branches: list[bytes]
    busy: Parallel[list[int]]
    decided: Parallel[list[int]]
    ballots: Parallel[list[bytes]]
    promised: Parallel[list[int]]


@message(121)
class TakeBallots(NamedTuple):
    """To the coordinator of these partitions: some owner has promised each of these ballots."""

    epoch: int
    partitions: list[int]
    ballots: Parallel[Ballots]


@message(122)
class PromiseBallots(NamedTuple):
    """From that coordinator: a Prepare without a key, which is not answered."""

    epoch: int
    partitions: list[int]
    ballots: Parallel[Ballots]
