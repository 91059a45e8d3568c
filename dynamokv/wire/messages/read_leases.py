"""Read leases: their messages, and the encoding of a copy (``protocol/extensions/leases``).

A read lease lets its *holder* answer reads from its own store: the *grantor*, another owner,
acknowledges a write only after the holder has confirmed it. A *copy* is a record as it is cached.

::

    copy of an ordinary key = checksum of the context, 8 bytes | record, nothing if there is none
    copy of an atomic key   = applied u8 | version u64 | expires_ms u64 | content

In all of the messages, ``run`` identifies the holder's process, and changes at each restart.
``number`` counts the lease requests of that process. ``keys`` are row keys, and ``record_digests``
has the hash of a record for each.
"""

from __future__ import annotations

from enum import IntEnum

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Parallel, Trait, message
from dynamokv.wire.fields import Duration, MemberId, RowKeys
from dynamokv.wire.messages.atomic import Ballots


@message(86)
class LeaseRequest(NamedTuple):
    """From a holder: grant or renew a lease for ``term_ms``, under the topology of this epoch.
    Answered by ``LeaseGranted`` or ``LeaseRefused``."""

    run: int
    number: int
    epoch: int
    term_ms: Duration


@message(118)
class PartialLeaseRequest(NamedTuple):
    """A ``LeaseRequest`` of a holder that needs no lease from the owners in ``without``, because
    they seem to be away. Such an owner would not wait for the holder's confirmation of a write that
    it coordinates. So the grantor waits for that confirmation before it answers that owner."""

    run: int
    number: int
    epoch: int
    term_ms: Duration
    without: list[MemberId]


@message(87)
class LeaseGranted(NamedTuple):
    """The request with this ``run`` and ``number`` is granted for ``term_ms``, which may be less
    than it asked for. ``grantor_run`` changes when the grantor restarts. ``generation`` stays the
    same for a lease and all its renewals. If both numbers are the same as in the last grant, the
    holder has missed no write since then."""

    run: int
    number: int
    term_ms: Duration
    grantor_run: int
    generation: int


class RefusalReason(IntEnum):
    """Why a member grants no lease. Append only."""

    SWITCHED_OFF = 0
    """It has the setting ``read_lease=0``."""
    SHORT_TIMEOUT = 1
    """Its ``request_timeout`` is less than twice its ``read_lease``, so a write could time out
    while it waits for the lease of a dead holder to expire."""
    SLOW_HOLDER = 2
    """Its writes have lately had to wait for this holder."""


@message(88)
class LeaseRefused(NamedTuple):
    """The sender grants no lease to the receiver for ``pause_ms``; ``reason`` is a
    ``RefusalReason``."""

    reason: int
    pause_ms: Duration


@message(89)
class LeaseReturned(NamedTuple):
    """The holder gives up every lease that it has asked for in its requests up to this
    ``number``."""

    run: int
    number: int


@message(90)
class DropCopies(NamedTuple):
    """Tells a holder to drop its copy of each of these keys, unless its record matches the digest.
    If ``keys`` is empty, it drops all its copies. Answered by ``CopiesDropped``."""

    id: int
    keys: RowKeys
    record_digests: Parallel[list[int]]


@message(91)
class CopiesDropped(NamedTuple):
    """Answers ``DropCopies``: the sender has no older copy of those keys, and will make none."""

    id: int


@message(103, Trait.TO_REPLICA)
class Invalidate(NamedTuple):
    """A former owner of these keys reports that a quorum has stored these records. Answered by
    ``Replicated`` once no member that holds a lease from the receiver can return an older record of
    these keys."""

    id: int
    version: int
    budget_ms: Duration
    keys: RowKeys
    records: Parallel[list[bytes]]


@message(92)
class WritesSettled(NamedTuple):
    """From a grantor to a holder: the atomic writes of these records have ended, and were
    acknowledged to their writers. So the holder may read the keys locally again."""

    run: int
    keys: RowKeys
    record_digests: Parallel[list[int]]


@message(119)
class AskSummary(NamedTuple):
    """From a holder: asks another owner for the state of these partitions, to find out which of its
    own rows are current. Answered by a ``StoreSummary``."""

    id: int
    epoch: int
    partitions: list[int]


class Promised(IntEnum):
    """How firmly an owner has promised a Paxos ballot: only in memory so far, or on its disk.
    Append only."""

    IN_MEMORY = 0
    DURABLE = 1
    IN_USE = 2
    """Durable, and the owner coordinates under it."""


@message(120)
class StoreSummary(NamedTuple):
    """The answer to ``AskSummary``. Each list has one item for each partition of the question.

    Attributes:
        branches: the hashes of the branches of the partition's Merkle tree, concatenated; empty if
            the owner has no tree, or its copy cannot be trusted now.
        busy: a bit for each branch whose hash proves nothing, because a key of it is changing.
        decided: a bit for each branch whose atomic values the owner knows to be chosen by Paxos.
        ballots: the Paxos ballot that the owner has promised; empty for none.
        promised: how firmly that ballot is promised, as a ``Promised``.
    """

    id: int
    branches: list[bytes]
    busy: Parallel[list[int]]
    decided: Parallel[list[int]]
    ballots: Parallel[list[bytes]]
    promised: Parallel[list[int]]


@message(121)
class TakeBallots(NamedTuple):
    """A holder sends this if it finds that the owners of these partitions have promised different
    Paxos ballots. It asks the partitions' proposer to make all owners promise one ballot of that
    proposer. ``ballots`` has, for each partition, the highest ballot that some owner has
    promised."""

    epoch: int
    partitions: list[int]
    ballots: Parallel[Ballots]


@message(122)
class PromiseBallots(NamedTuple):
    """After a ``TakeBallots``, the proposer asks the other owners to promise these ballots, one for
    each partition. It is a Paxos Prepare without a key, and is not answered."""

    epoch: int
    partitions: list[int]
    ballots: Parallel[Ballots]
