"""Protocol messages: every message between processes is one named tuple with a tag.

Rules:
    - ONLY APPEND to the fields of a message, and to its enums. No position or number is reused,
      because members of different versions exchange these messages.
    - A message is the tuple of its fields, so it needs no conversion. A busy node creates 18
      million an hour; a frozen dataclass takes twice as long.
    - Every field of a decoded message has been validated against its declaration
      (``declaration.py``).
    - A request has an ``id`` (unique for the sender, repeated in the reply), a ``version`` (the
      latest version of any partition in the sender's topology) and a ``budget_ms`` (time left; work
      past it is dropped).
    - Related lists are parallel lists of the same length: the cheapest form to encode and check.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final, TypeAlias

from dynamokv.types import NODE_ID_BYTES
from dynamokv.util.classes import AnyNamedTuple, NamedTuple
from dynamokv.wire.declaration import Parallel, ParallelOrEmpty, Trait, message
from dynamokv.wire.fields import (
    Cursor,
    Duration,
    EncodedTopology,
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
from dynamokv.wire.messages.atomic import AtomicBatch as AtomicBatch
from dynamokv.wire.messages.atomic import AtomicBatchDone as AtomicBatchDone
from dynamokv.wire.messages.atomic import AtomicDone as AtomicDone
from dynamokv.wire.messages.atomic import AtomicRequest as AtomicRequest
from dynamokv.wire.messages.channels import Publish as Publish
from dynamokv.wire.messages.channels import Published as Published
from dynamokv.wire.messages.clears import ClearRequest
from dynamokv.wire.messages.features import Features as Features
from dynamokv.wire.messages.features import RaiseLevel
from dynamokv.wire.messages.inspection import Inspect as Inspect
from dynamokv.wire.messages.introductions import Introduction as Introduction
from dynamokv.wire.messages.pages import Page as Page
from dynamokv.wire.messages.pages import ReadPage as ReadPage
from dynamokv.wire.messages.polls import News as News
from dynamokv.wire.messages.polls import Poll as Poll
from dynamokv.wire.messages.ranges import FetchRange as FetchRange
from dynamokv.wire.messages.ranges import ListRange as ListRange
from dynamokv.wire.messages.rivals import Rival
from dynamokv.wire.messages.votes import VoteAnswer, VoteRequest
from dynamokv.wire.stored.keys import partition_of

VACANT: Final = "vacant:"
"""Before the address of a member. A link to that carries nothing. It is reported as working when
the member's host refuses connections, because no process listens there any more."""


@message(13, Trait.OPEN_TO_CLIENTS)
class TopologyRequest(NamedTuple):
    """Request for the topology; allowed before the sender knows the ring. Answered by
    ``TopologyReply`` or ``JoinAnswer``."""

    id: int
    cluster: str


@message(14)
class TopologyReply(NamedTuple):
    """The topology; only members get its secrets."""

    id: int
    topology: EncodedTopology


@message(15)
class JoinRequest(NamedTuple):
    """Request to join; allowed before the sender knows the ring. From a known node id, it reports a
    new address."""

    id: int
    cluster: str
    node_id: MemberId
    address: str
    zone: str
    weight: int
    partitions: int
    n: int
    durable: bool = True
    replace: str = ""

    @property
    def region(self) -> str:
        return ""


@message(137)
class JoinInRegion(NamedTuple):
    """A ``JoinRequest`` of a process that names a region, or joins a ring that has some. Earlier
    releases drop it, so they admit nobody to the wrong region."""

    id: int
    cluster: str
    node_id: MemberId
    address: str
    zone: str
    weight: int
    partitions: int
    n: int
    durable: bool
    replace: str
    region: str


AnyJoinRequest: TypeAlias = JoinRequest | JoinInRegion


@message(16)
class JoinAnswer(NamedTuple):
    """The join is refused or postponed. An accepted join is answered by ``TopologyReply``."""

    id: int
    reason: int
    detail: str


@message(17)
class Announce(NamedTuple):
    """A topology that the receiver may not have yet, sent between members; no answer."""

    topology: EncodedTopology


@message(43)
class KnownEpoch(NamedTuple):
    """The epoch of the sender's topology, sent between members when their link works and now and
    then. The one that is behind fetches the newer topology. ``greet``: the sender lacks the
    receiver's horizons."""

    epoch: int
    greet: bool = False


@message(44)
class CopyReport(NamedTuple):
    """A next owner's copies of these partitions have caught up, or are complete. ``marks`` are the
    epochs at which their moves began, or their versions."""

    id: int
    version: int
    partitions: list[int]
    marks: Parallel[list[int]]


@message(70)
class SlowDown(NamedTuple):
    """Requests of an owner take longer than usual, while the receiver copies from it."""


@message(45)
class ChangeRequest(NamedTuple):
    """Mark a member as leaving, as lost, or as staying after all. Answered by ``TopologyReply`` or
    ``JoinAnswer``. ``state`` is a ``ring.record.MemberState``, or ``LEAVING_IF_SPARE``."""

    id: int
    node_id: MemberId
    state: int


LEAVING_IF_SPARE: Final = 100
"""Leaving, but only if ``n`` other members stay. Earlier releases refuse it as an unknown state."""


@message(54)
class RecoverRequest(NamedTuple):
    """A member leads a forced recovery, and asks what this one knows."""

    id: int


@message(55)
class RecoverState(NamedTuple):
    """The sender's topology, and the encoded record that it has accepted as a voter since; ``b""``
    for none."""

    id: int
    topology: EncodedTopology
    accepted: bytes


@message(40)
class Identify(NamedTuple):
    """Request for the node id at the other end of the connection. Answered at any epoch, and before
    the ring is known."""

    id: int


@message(41)
class Identified(NamedTuple):
    """The node id of the sender, and the epoch of its newest topology; 0 for none."""

    id: int
    node_id: MemberId
    epoch: int


@message(56, Trait.ANY_CALL | Trait.FOR_ANY_MEMBER)
class ManageRequest(NamedTuple):
    """Change the members of the ring, or ask what that would move. ``members`` are addresses or
    ids; ``action`` is a ``Management``. Answered by ``StatusReply`` or ``Failed``."""

    id: int
    version: int
    budget_ms: Duration
    action: int
    members: list[str]
    newcomers: int = 0
    accept_loss: bool = False


class JoinReason(IntEnum):
    """Why a join was refused. Append only. NO_RING, BUSY, ASK, WAITING and ELECTED mean "try
    again"; BUSY and ASK come from members. A node that has heard of a ring from a member answers
    WAITING, never NO_RING. ELECTED names the seed that is to found the ring. REGIONS
    asks for a ``JoinInRegion``, which an earlier release cannot send."""

    NO_RING = 1
    BUSY = 2
    ASK = 3
    MISMATCH = 4
    FULL = 5
    DUPLICATE = 6
    REPLACED = 7
    WAITING = 8
    REFUSED = 9
    ELECTED = 10
    REGIONS = 11


class Management(IntEnum):
    """What a ``ManageRequest`` asks for. Append only."""

    LEAVE = 1
    REMOVE = 2
    RECOVER = 3
    PLAN = 4
    LIMIT = 5
    """Only from workers of the member. ``members`` are a rate limit, empty for none, its bucket,
    and a text if it is for each client."""
    LEAVE_IF_SPARE = 6
    """``LEAVE``, but refused unless ``n`` other members stay."""
    HAND_OVER = 7
    """The member that is asked stops permanently, and has only its grace period to leave."""
    STEP_ASIDE = 8
    """The member that is asked stops, and will return with its disk."""
    HAND_OVER_ON_GUESS = 9
    """``HAND_OVER``, although perhaps only a worker ends, and not its host."""
    DROP_REGION = 10
    """``members`` has the name of a region. With ``accept_loss``, its members count as lost."""
    PLAN_IN_REGION = 11
    """``PLAN`` for newcomers in the region that is the last of ``members``."""


class RefusedReason(IntEnum):
    """Why a replica refused a request. Append only."""

    STORAGE = 1
    CLOCK_DRIFT = 2
    NOT_READY = 3
    EXPIRED = 4
    OUTDATED = 5
    LATER = 6
    DIFFERS = 7


class FailedCode(IntEnum):
    """The error with which a request ended. Append only."""

    UNAVAILABLE = 1
    INDETERMINATE = 2
    READ_FAILED = 3
    OVERLOADED = 4
    USAGE = 5
    REGROUP = 6
    """Not applied: the sender groups the names again, because they have other owners now."""
    REPEAT = 7
    """Perhaps applied. Sent again, the request is recognised by its token."""
    RATE_LIMITED = 8
    """Not applied. ``detail`` is the time after which to try again, in seconds."""
    UNSUPPORTED = 9
    """Not applied: a member of the ring is of a release that does not know the request."""
    NO_COPY = 10
    """Not applied: no owner answers, and fallback members do not know enough of one of the names.
    Other names may succeed alone. Only calls at sloppy levels end like this, and batches of writes
    that keep too large siblings. The sender repeats each name alone."""

    @property
    def if_uncertain(self) -> FailedCode:
        """The code instead of one that means "not applied", if that is not certain."""
        can_repeat = self in (FailedCode.REGROUP, FailedCode.REPEAT)
        return FailedCode.REPEAT if can_repeat else FailedCode.INDETERMINATE


class PutError(IntEnum):
    """Why one name of a write was refused while others were written. Append only."""

    CONTEXT = 1
    SIBLINGS = 2


# --- between owners -------------------------------------------------------------------------------


class Purpose(IntEnum):
    """Why records are sent to an owner, or fetched from it (``implied_fields.py``)."""

    CALL = 1
    """The sender relies on the answer: for a quorum, to drop a hint, or to delete in a resync."""
    REPAIR = 2
    """Anti-entropy or read repair. A member that is full or in doubt serves it too."""
    REGIONAL = 3
    """As ``CALL``, for a write that reads at ``QUORUM`` need not see. So its acknowledgement waits
    for no leased or borrowed copy, which may be in another region. Only a ``Relay`` carries this
    purpose; any other message arrives as a ``CALL``."""


# For the fast paths, where a lookup through the class costs too much.
CALL: Final = Purpose.CALL
REPAIR: Final = Purpose.REPAIR


@message(1, Trait.TO_REPLICA | Trait.WRITE)
class Replicate(NamedTuple):
    """Merge these records into the store; answered by ``Replicated`` or ``Siblings`` when they are
    durable. ``id`` 0: no answer."""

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
    """The records are durable, but some have siblings that they do not cover. For these,
    ``contexts`` has the context of all that the replica holds of the key; ``b""`` for the
    others."""

    id: int
    contexts: list[bytes]


@message(3, Trait.TO_REPLICA)
class Fetch(NamedTuple):
    """Request for records. ``digests`` are those of the sender's copies; empty without copies."""

    id: int
    version: int
    budget_ms: Duration
    keys: RowKeys
    digests: ParallelOrEmpty[list[int]]
    purpose: Purpose = CALL


@message(4, Trait.REPLICA_ANSWER | Trait.HEAVY)
class Fetched(NamedTuple):
    """The requested records, ``b""`` for a missing one. If they do not fit in one answer, only the
    first ones."""

    id: int
    records: list[bytes]


@message(5, Trait.REPLICA_ANSWER)
class DigestMatch(NamedTuple):
    """Answer to ``Fetch``: the replica's digests equal those in the request."""

    id: int


# Not handed over, because coordinators send it to replicas too. It takes no credit, because a page
# waits for the background rate, and its member would seem to be stalled.
@message(57, Trait.DATA_CALL | Trait.FOR_ANY_MEMBER | Trait.HEDGED)
class Scan(NamedTuple):
    """List the rows from ``start`` on, in partitions below ``until``, whose names begin with
    ``prefix``. With ``own``, the receiver shows its own copies. Otherwise it coordinates, and asks
    a quorum of the owners."""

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
        """The partitions whose owners have to be the same for both sides."""
        return range(partition_of(self.start) if self.own else self.until, self.until)


@message(58, Trait.CALL_ANSWER)
class Scanned(NamedTuple):
    """The first of these rows, in order, whose records are without their values. ``following`` is
    where the rest begins."""

    id: int
    following: Position
    keys: RowKeys
    records: Parallel[list[bytes]]


def scan_of(request: Scan | ReadPage) -> Scan:
    """The ``Scan`` for the same rows."""
    if isinstance(request, Scan):
        return request
    return Scan(*request[:3], False, request.start, request.until, request.prefix)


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
        """It shares no request with others, and any member takes it."""
        return ()


@message(6)
class Refused(NamedTuple):
    """The request was refused and not applied. ``OUTDATED`` concerns only the outdated records.
    ``no_room``: the sender is full, or its disk has refused the write."""

    id: int
    reason: int
    detail: str
    no_room: bool = False


CLOSING: Final = "closing"
"""The detail of a refusal by a member that stops. With the id 0 it concerns no request: the member
says so before it is asked."""


@message(7)
class Refresh(NamedTuple):
    """The request was refused, because owners of its keys have changed up to this epoch."""

    id: int
    epoch: int


@message(38)
class Stamp(NamedTuple):
    """The sender's clock when the frame was sent. Only stamps with the same ``life``, a random id
    of the process, can be compared."""

    life: int
    sent_ms: int


# --- from clients, and forwarded by members that are no replicas ----------------------------------


@message(8, Trait.OWNER_WRITE)
class PutRequest(NamedTuple):
    """Write these names, which all have the same owners. ``delete`` writes tombstones; the values
    are then empty.

    ``contexts`` are tokens, ``b""`` for none; the list is empty if there is none at all. The values
    expire ``ttl_ms`` after the put by the coordinator's wall clock, or at ``expires_ms``, which
    keeps the expiry of an earlier write. 0 means no expiry. For a counter, the context names a
    change instead (``stored/counters.py``).
    """

    id: int
    version: int
    budget_ms: Duration
    level: Level
    sloppy: bool
    delete: bool
    ttl_ms: Duration
    names: Names
    values: Parallel[list[Value]]
    contexts: ParallelOrEmpty[list[Label]]
    expires_ms: int = 0

    def validate(self) -> None:
        """A tombstone with a value would be a record that cannot be decoded."""
        if self.delete and any(self.values):
            raise ValueError("malformed message: PutRequest.values must be empty for a delete")


@message(9, Trait.CALL_ANSWER)
class PutDone(NamedTuple):
    """The write has reached its consistency level. ``errors`` is empty, or has one ``PutError`` for
    each name, 0 for a written one."""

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
    """Read these names, which all have the same owners. ``sealed`` requests contexts too; a plain
    ``get`` does not need them."""

    id: int
    version: int
    budget_ms: Duration
    level: Level
    sealed: bool
    names: Names


FALLBACKS_FOLLOW: Final = bytes(NODE_ID_BYTES)
"""In the ``replicas`` of a sloppy read, between the owners and the fallback members. It is no field
of its own, because clients of earlier releases would refuse every answer with one."""


@message(11, Trait.CALL_ANSWER | Trait.HEAVY)
class GetDone(NamedTuple):
    """The merged records, ``b""`` for none, and if requested the checksums of their contexts. If
    they do not fit in one answer, only the first ones; the client asks again for the rest."""

    id: int
    epoch: int
    needed: int
    replicas: list[MemberId]
    records: list[bytes]
    seals: ParallelOrEmpty[list[bytes]]

    @property
    def sloppy(self) -> bool:
        """Whether too few owners have answered for a strict quorum."""
        return FALLBACKS_FOLLOW in self.replicas

    @property
    def has_owner(self) -> bool:
        """Whether an owner has answered. If not, the records hold only what hints know."""
        return self.replicas[:1] != [FALLBACKS_FOLLOW]

    @property
    def members(self) -> list[bytes]:
        """The ids of the members that have answered."""
        return [it for it in self.replicas if it != FALLBACKS_FOLLOW]


@message(12, Trait.CALL_ANSWER)
class Failed(NamedTuple):
    """The request did not reach its consistency level, or was refused as a whole. ``no_room``: an
    owner had no room for it. ``code`` still says whether it may have been applied."""

    id: int
    code: int
    needed: int
    got: int
    failed: list[str]
    detail: str
    no_room: bool = False

    @classmethod
    def because(cls, id: int, code: int, detail: str, *, no_room: bool = False) -> Failed:
        """The failure of a request for which no replica was counted."""
        return cls(id, code, 0, 0, [], detail, no_room)


# --- hinted handoff -------------------------------------------------------------------------------


@message(34, Trait.TO_REPLICA | Trait.WRITE)
class Hint(NamedTuple):
    """Store these records as hints for the unreachable member ``target``; answered by
    ``Replicated`` when they are durable. If the target is the receiver, they are hints that another
    region delivers: it merges them as repair."""

    id: int
    version: int
    budget_ms: Duration
    target: MemberId
    keys: RowKeys
    records: Parallel[list[bytes]]


@message(147, Trait.TO_REPLICA | Trait.WRITE)
class Renewal(NamedTuple):
    """A ``Hint`` of records whose expiry is extended. Their versions may be of any age, because an
    owner has found them alive at the hybrid time ``read_at``. It needs ``Feature.CUSTODY``."""

    id: int
    version: int
    budget_ms: Duration
    target: MemberId
    keys: RowKeys
    records: Parallel[list[bytes]]
    read_at: int


@message(142, Trait.TO_REPLICA)
class FetchHints(NamedTuple):
    """Request for what a fallback member's hints hold of these keys; answered by ``Fetched``. It
    needs ``Feature.SLOPPY_LEVELS``."""

    id: int
    version: int
    budget_ms: Duration
    keys: RowKeys


# --- topology and status -------------------------------------------------------------------------


@message(21)
class WrongCluster(NamedTuple):
    """The frame had the tag of another ring, so none of its requests was served."""

    cluster: str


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


CallRequest: TypeAlias = (
    PutRequest
    | GetRequest
    | ListRange
    | Scan
    | ReadPage
    | ClearRequest
    | Touch
    | StatusRequest
    | Inspect
    | ManageRequest
    | RaiseLevel
    | AtomicRequest
    | AtomicBatch
    | Poll
    | Publish
)
"""The requests that applications make."""

Message: TypeAlias = AnyNamedTuple
"""Any declared message."""


BEFORE_THE_RING: Final = (
    *(TopologyRequest, TopologyReply, Features, JoinRequest, JoinInRegion, JoinAnswer),
    *(WrongCluster, Identify, Identified, Introduction, Rival),
)


def needs_no_ring(message: Message) -> bool:
    """Whether a message is allowed without a ring tag, because one side does not know the ring yet.
    Votes of epoch 0 elect its founder."""
    if isinstance(message, VoteRequest | VoteAnswer):
        return not message.epoch
    return isinstance(message, BEFORE_THE_RING)
