"""The messages between a coordinator and the replicas of a key: writes, reads and hints.

A request begins with its ``id``, which the answer repeats, the ``version`` of the ring that its
sender knows, and ``budget_ms``, the time that it has left. ``keys`` are row keys, and ``records``
has an encoded record for each. A *digest* is a 64-bit hash of a record, and 0 for a missing one.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Parallel, ParallelOrEmpty, Trait, message
from dynamokv.wire.fields import Duration, MemberId, RowKeys
from dynamokv.wire.messages.causes import NO_CAUSE, Cause


class Purpose(IntEnum):
    """Why records are sent to an owner, or fetched from it. Append only."""

    CALL = 1
    """The sender relies on the answer. It counts the answer towards a quorum, or drops a hint
    because of it, or deletes rows whose tombstones it has missed."""
    REPAIR = 2
    """Anti-entropy or read repair. A member serves it even if it is full, or is in doubt (may have
    lost writes)."""
    REGIONAL = 3
    """As ``CALL``, for a write that need not be visible to ``QUORUM`` reads. So the write is
    acknowledged without waiting for the processes that cache the key under a read lease or a loan,
    which may be in another region."""
    EXPIRY = 4
    """As ``CALL``, for a write that keeps or extends an expiry. If the owner's record has a version
    with another expiry, the owner returns that record in a ``Siblings`` answer."""


CALL: Final = Purpose.CALL


REPAIR: Final = Purpose.REPAIR


EXPIRY: Final = Purpose.EXPIRY


@message(1, Trait.TO_REPLICA | Trait.WRITE)
class Replicate(NamedTuple):
    """Merge these records into the store; answered by ``Replicated`` or ``Siblings`` when they are
    durable. A request with the ``id`` 0 is not answered."""

    id: int
    version: int
    budget_ms: Duration
    keys: RowKeys
    records: Parallel[list[bytes]]
    purpose: Purpose = CALL


@message(2, Trait.REPLICA_ANSWER)
class Replicated(NamedTuple):
    """The records are durable."""

    id: int


@message(42, Trait.REPLICA_ANSWER)
class Siblings(NamedTuple):
    """The records are durable, but for some keys the replica also has concurrent versions, which
    the records do not replace. ``contexts`` has one item for each key of the request. That item is
    ``b""`` if there is nothing to report, and otherwise the context of all versions that the
    replica holds. In two cases, the item is a whole record instead:

    - For an increment that may have the wrong expiry, it is the counter's record.
    - For a write with the purpose ``EXPIRY``, it is the record that the replica had before."""

    id: int
    contexts: list[bytes]


@message(3, Trait.TO_REPLICA)
class Fetch(NamedTuple):
    """Request for the records of these keys. ``digests`` are those of the sender's own records;
    empty if it has no copies. Answered by ``DigestMatch`` if all match, else by ``Fetched``."""

    id: int
    version: int
    budget_ms: Duration
    keys: RowKeys
    digests: ParallelOrEmpty[list[int]]
    purpose: Purpose = CALL


@message(4, Trait.REPLICA_ANSWER | Trait.HEAVY)
class Fetched(NamedTuple):
    """The requested records, ``b""`` for a missing one. If they do not fit in one answer, only the
    first ones. ``record.SAME`` stands for a record that matches the reader's digest."""

    id: int
    records: list[bytes]


@message(5, Trait.REPLICA_ANSWER)
class DigestMatch(NamedTuple):
    """Answer to ``Fetch``: the replica's digests equal those in the request."""

    id: int


class RefusedReason(IntEnum):
    """Why a replica refused a request. Append only; 6 is retired."""

    STORAGE = 1
    """Its store is full or cannot be read or written, or a record is damaged."""
    CLOCK_DRIFT = 2
    """A record's timestamp is too far ahead of the replica's clock."""
    NOT_READY = 3
    """The replica cannot serve this now: for example, it is starting or stopping, or may have lost
    writes."""
    EXPIRED = 4
    """The request's budget was spent before its turn came."""
    OUTDATED = 5
    """A version is older than the *horizon*, the time below which tombstones may be dropped. So the
    version may have been deleted, and storing it could bring it back."""
    DIFFERS = 7
    """A ``PrepareAll`` or ``AcceptAll`` does not match what the replica has promised or stored."""


@message(6)
class Refused(NamedTuple):
    """The request was refused and not applied. ``reason`` is a ``RefusedReason``; with
    ``OUTDATED``, only the outdated records were left out. ``detail`` is a text for people, and
    ``cause`` has flags for code."""

    id: int
    reason: int
    detail: str
    cause: Cause = NO_CAUSE

    @classmethod
    def closing(cls, id: int) -> Refused:
        """The refusal by a member that stops. With the id 0, it answers no request, but announces
        the stop in advance."""
        return cls(id, RefusedReason.NOT_READY, CLOSING, Cause.CLOSING)


CLOSING: Final = "closing"
"""How error texts describe a member that stops."""


@message(7)
class Refresh(NamedTuple):
    """The request was refused, because its sender's topology is outdated for its keys. The sender
    has to fetch a newer one; ``epoch`` is the epoch of the refusing member's topology."""

    id: int
    epoch: int


@message(38)
class Stamp(NamedTuple):
    """The sender's clock when the frame was sent. Only stamps with the same ``run_id``, a random id
    of the process, can be compared. From them the receiver tells how long requests have queued."""

    run_id: int
    sent_ms: int


@message(34, Trait.TO_REPLICA | Trait.WRITE)
class Hint(NamedTuple):
    """Store these records as hints for the unreachable member ``target``; answered by
    ``Replicated`` when they are durable. If ``target`` is the receiver itself, the records are
    hints that a member of another region has kept for it. The receiver then merges them into its
    store, as it does with repairs."""

    id: int
    version: int
    budget_ms: Duration
    target: MemberId
    keys: RowKeys
    records: Parallel[list[bytes]]


@message(147, Trait.TO_REPLICA | Trait.WRITE)
class Renewal(NamedTuple):
    """A ``Hint`` of records whose expiry is extended. Their versions may be of any age, because an
    owner has seen at ``read_at`` that they were not deleted. So the receiver counts the age of the
    hint from ``read_at``, which is a time of the hybrid clock."""

    id: int
    version: int
    budget_ms: Duration
    target: MemberId
    keys: RowKeys
    records: Parallel[list[bytes]]
    read_at: int


@message(142, Trait.TO_REPLICA)
class FetchHints(NamedTuple):
    """Request for what a fallback member's hints hold of these keys; answered by ``Fetched``."""

    id: int
    version: int
    budget_ms: Duration
    keys: RowKeys
