"""The requests that an application's calls become, and their replies.

A client sends them to a member. A member that does not own the key forwards them to an owner.

A request begins with its ``id``, which the reply repeats, the ``version`` of the ring that its
sender knows, and ``budget_ms``, the time that it has left. ``level`` is its consistency level.
Each topology of the ring is numbered by an *epoch*. The version is the latest epoch that has
changed which members count in some partition's quorums.

``@message`` gives a class its tag on the wire, and its *traits*, which say how the layers treat it.
A ``Parallel`` list is as long as the last list before it that is not parallel itself.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, Final

from dynamokv.records.keys import partition_of
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Parallel, ParallelOrEmpty, Trait, message
from dynamokv.wire.fields import (
    Cursor,
    Duration,
    Label,
    Level,
    MemberId,
    Name,
    Names,
    PartitionNumber,
    Position,
    RowKeys,
    Value,
)
from dynamokv.wire.messages.atomic import AtomicBatch, AtomicRequest
from dynamokv.wire.messages.causes import NO_CAUSE, NO_ROOM, Cause
from dynamokv.wire.messages.channels import Publish
from dynamokv.wire.messages.clears import ClearRequest
from dynamokv.wire.messages.features import RaiseLevel
from dynamokv.wire.messages.fences import FenceRequest
from dynamokv.wire.messages.inspection import Inspect
from dynamokv.wire.messages.membership import ManageRequest
from dynamokv.wire.messages.pages import ReadPage
from dynamokv.wire.messages.polls import Poll
from dynamokv.wire.messages.ranges import ListRange
from dynamokv.wire.messages.snapshots import SnapshotRequest


@message(8, Trait.OWNER_WRITE)
class PutRequest(NamedTuple):
    """Write these names, which all have the same owners. ``delete`` writes tombstones; the values
    are then empty. Fallback members stand in for owners that cannot be reached. They count towards
    a sloppy consistency level only if ``sloppy`` is set. At other levels they never count.
    ``sloppy`` is then sent as False, because members of the previous release would otherwise count
    them.

    ``contexts`` has, for each name, the token from an earlier read or put, which says what this
    write replaces. ``b""`` stands for none, and the list is empty if no name has one. The values
    expire ``ttl_ms`` after the put by the coordinator's wall clock, or at ``expires_ms``, which
    keeps the expiry of an earlier write. 0 means no expiry. For a counter, the item of ``contexts``
    identifies the change to the counter instead (``records/counters.py``).

    If ``keeps_expiry`` is set, ``expires_ms`` is the expiry that the writer has read. If the key's
    expiry has been extended since that read, the later expiry counts.

    A name with a context may be repeated. Its writes are applied in their order.
    """

    id: int
    version: int
    budget_ms: Duration
    level: Level
    sloppy: bool
    delete: bool
    ttl_ms: Duration
    names: Annotated[list[Name], Bounds(least=1)]
    values: Parallel[list[Value]]
    contexts: ParallelOrEmpty[list[Label]]
    expires_ms: int = 0
    keeps_expiry: bool = False

    @property
    def repeats_a_name(self) -> bool:
        """Whether it has several writes of one name."""
        # ``contexts`` is as long as ``names``, or else empty, and then no name may be repeated.
        return len({*self.names}) < len(self.contexts)

    def validate(self) -> None:
        """A tombstone with a value would be a record that cannot be decoded."""
        if self.delete and any(self.values):
            raise ValueError("malformed message: PutRequest.values must be empty for a delete")
        if not self.contexts and len({*self.names}) < len(self.names):
            raise ValueError("malformed message: PutRequest.names must have no item twice")


class PutError(IntEnum):
    """Why one name of a write was refused while others were written. Append only."""

    CONTEXT = 1
    """Its context is invalid, or does not suit the key."""
    SIBLINGS = 2
    """The key would have too many siblings, or too large ones."""
    ELSEWHERE = 3
    """This is no refusal: it says that the name's result is in another reply to the same request.
    This code is used only within a process, and is never sent."""
    SET = 4
    """The key holds a set, and the value is an ordinary one."""


ONE_BY_ONE: Final = "the coordinator takes only one write of a key in a request"
"""The ``detail`` of the failure with which a coordinator refuses a request that writes one name
several times. The sender then sends those writes one by one."""


@message(9, Trait.CALL_ANSWER)
class PutDone(NamedTuple):
    """The write has reached its consistency level.

    Attributes:
        epoch: that of the coordinator's topology.
        needed: the number of acknowledgements that the level required.
        replicas: the members that have acknowledged.
        sloppy: fallback members have stood in for owners.
        hinted: the owners for which a hint was stored.
        contexts: for each name, the token by which a later put replaces this write.
        errors: empty, or one ``PutError`` for each name, 0 for a written one.
    """

    id: int
    epoch: int
    needed: int
    replicas: list[MemberId]
    sloppy: bool
    hinted: list[MemberId]
    contexts: list[Label]
    errors: list[int]


@message(10, Trait.KEY_CALL | Trait.HEDGED | Trait.BY_NAMES)
class GetRequest(NamedTuple):
    """Read these names, which all have the same owners. ``sealed`` also asks for the *seals*, the
    checksums that make the contexts of the records valid for a later put. A plain ``get`` does not
    need them."""

    id: int
    version: int
    budget_ms: Duration
    level: Level
    sealed: bool
    names: Names


@message(11, Trait.CALL_ANSWER | Trait.HEAVY)
class GetDone(NamedTuple):
    """The read has reached its consistency level.

    Attributes:
        epoch: that of the coordinator's topology.
        needed: the number of answers that the level required.
        replicas: the members that have answered.
        records: the merged record of each name, ``b""`` for none. If they do not fit in one answer,
            only the first ones; the client asks again for the rest.
        seals: the keyed checksum of each record's context, if the request was ``sealed``.
        sloppy: too few owners have answered for a strict quorum.
        has_owner: an owner has answered. If not, the records come only from *hints*: writes that
            fallback members keep for unreachable owners.
    """

    id: int
    epoch: int
    needed: int
    replicas: list[MemberId]
    records: list[bytes]
    seals: ParallelOrEmpty[list[bytes]]
    sloppy: bool = False
    has_owner: bool = True


class FailedCode(IntEnum):
    """The error with which a request ended. Append only."""

    UNAVAILABLE = 1
    """Not applied: too few members can be reached."""
    INDETERMINATE = 2
    """A write may or may not have been applied."""
    READ_FAILED = 3
    """A read has not got enough answers."""
    OVERLOADED = 4
    USAGE = 5
    REGROUP = 6
    """Not applied: the sender groups the names again, because they have other owners now."""
    REPEAT = 7
    """Perhaps applied. Sent again, the request is recognised by its token."""
    RATE_LIMITED = 8
    """Not applied. ``retry_after_us`` says when to try again."""
    UNSUPPORTED = 9
    """Not applied: a member of the ring is of a release that does not know the request."""
    NO_COPY = 10
    """Not applied, because of one of the names. The other names may succeed, so the sender repeats
    each name alone. This happens in two cases. At a sloppy level, no owner may answer while the
    fallback members know too little of the name. In a batch of writes, the siblings that the writes
    keep may be too large."""

    @property
    def if_uncertain(self) -> FailedCode:
        """The code to report in place of this one, if an earlier attempt of the request may have
        been applied."""
        can_repeat = self in (FailedCode.REGROUP, FailedCode.REPEAT)
        return FailedCode.REPEAT if can_repeat else FailedCode.INDETERMINATE


@message(12, Trait.CALL_ANSWER)
class Failed(NamedTuple):
    """The request did not reach its consistency level, or was refused as a whole.

    Attributes:
        code: a ``FailedCode``. It alone says whether the request may have been applied.
        needed, got: the answers that the level required, and those that were counted.
        failed: a text for each member that has failed, with its address and the reason.
        detail, cause: what went wrong: a text for people, and flags for code.
        retry_after_us: with ``RATE_LIMITED``, the microseconds until the call is allowed.
    """

    id: int
    code: int
    needed: int
    got: int
    failed: list[str]
    detail: str
    cause: Cause = NO_CAUSE
    retry_after_us: int = 0

    @classmethod
    def because(cls, id: int, code: int, detail: str, cause: Cause = NO_CAUSE) -> Failed:
        """The failure of a request for which no replica was counted."""
        return cls(id, code, needed=0, got=0, failed=[], detail=detail, cause=cause)

    @property
    def retry_after_seconds(self) -> float:
        return self.retry_after_us / 1_000_000

    @property
    def no_room(self) -> bool:
        """Whether a member is full, or its disk has refused the write."""
        return NO_ROOM in self.cause


@message(59, Trait.KEY_CALL | Trait.WRITE | Trait.FOR_ANY_MEMBER | Trait.HEDGED)
class Touch(NamedTuple):
    """Extend the expiry of this name's values to ``ttl_ms`` from now, by the coordinator's wall
    clock. Answered by ``GetDone`` with the record, without its values."""

    id: int
    version: int
    budget_ms: Duration
    level: Level
    ttl_ms: Duration
    name: Name

    @property
    def names(self) -> tuple[bytes, ...]:
        """Empty despite ``name``, because a touch is never batched, and any member takes it."""
        return ()


@message(57, Trait.DATA_CALL | Trait.FOR_ANY_MEMBER | Trait.HEDGED)
class Scan(NamedTuple):
    """List the rows from the row key ``start`` on, in partitions below ``until``, whose names begin
    with ``prefix``. With ``own``, the receiver shows its own copies. Otherwise it coordinates, and
    asks a quorum of the owners. Answered by ``Scanned``."""

    id: int
    version: int
    budget_ms: Duration
    own: bool
    start: Position
    until: PartitionNumber
    prefix: Cursor

    @property
    def names(self) -> tuple[bytes, ...]:
        """It names no keys, unlike the other requests of applications."""
        return ()

    @property
    def partitions(self) -> range:
        """The partitions on whose owners sender and receiver must agree: all partitions of the
        range if ``own`` is set, and otherwise none."""
        return range(partition_of(self.start) if self.own else self.until, self.until)


@message(58, Trait.CALL_ANSWER)
class Scanned(NamedTuple):
    """The first rows of a ``Scan``, in order: their row keys, and their records without values.
    ``following`` is the ``start`` of the next page. After the last page, it is the beginning of the
    partition ``until``."""

    id: int
    following: Position
    keys: RowKeys
    records: Parallel[list[bytes]]


def scan_of(request: Scan | ReadPage) -> Scan:
    """The ``Scan`` that lists the same rows as this request."""
    if isinstance(request, Scan):
        return request
    return Scan(
        id=request.id,
        version=request.version,
        budget_ms=request.budget_ms,
        own=False,
        start=request.start,
        until=request.until,
        prefix=request.prefix,
    )


@message(22, Trait.ANY_CALL | Trait.OPEN_TO_CLIENTS | Trait.FOR_ANY_MEMBER | Trait.HEDGED)
class StatusRequest(NamedTuple):
    """Request for the status of a member; answered at any epoch."""

    id: int
    version: int
    budget_ms: Duration


@message(23, Trait.CALL_ANSWER | Trait.HEAVY)
class StatusReply(NamedTuple):
    """A CBOR map with the contents of ``status()`` and ``metrics()``."""

    id: int
    document: bytes


CallRequest = (
    PutRequest
    | GetRequest
    | ListRange
    | Scan
    | ReadPage
    | ClearRequest
    | Touch
    | StatusRequest
    | Inspect
    | SnapshotRequest
    | ManageRequest
    | RaiseLevel
    | FenceRequest
    | AtomicRequest
    | AtomicBatch
    | Poll
    | Publish
)
"""The requests that applications make."""
