"""Events and effects: what goes into the protocol core's ``step``, and what comes out.

The core does no I/O. An *event* says what has happened, and an *effect* what to do. The runtime
carries effects out in the order given, and reports their results as further events. Both are named
tuples: they are made by the million, and tests compare them.

Most events are *completions*. The core attaches one to a write, as in ``Write(rows, Written(7))``,
and gets it back unchanged once the rows are durable. So the fields of a completion are the core's
notes to itself.

The descriptions below use these terms:

- The *topology* is the record that names each partition's owners (replicas). Its *epoch* rises with
  every change.
- A *ticket* is the number that identifies a call of the application.
- A *stream* copies a partition to a new owner, in *blocks* of rows. From those, the receiver builds
  a *table* of its store.
- A *read lease* lets its holder answer reads from its own copy.
- The store *quarantines* a key range whose file is corrupt: reads of that range fail until it is
  repaired.
- An *actor* id stands for a member in vector clocks.
"""

from __future__ import annotations

import abc
from collections.abc import Collection, Sequence
from typing import Any, Final

from dynamokv.limits import TEXT_BYTES_MAX
from dynamokv.ports import Range, Staged
from dynamokv.ring.record import RingRecord
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import NO_CAUSE, Cause, ManageRequest, Message, Refused, RefusedReason
from dynamokv.wire.messages.blocks import Block, BlockSummary
from dynamokv.wire.messages.read_leases import LeaseGranted
from dynamokv.wire.messages.votes import RingPrepare, VoteAnswer

LOCAL = b""
"""The ``peer`` of requests made by this process. It is empty, so ``not origin.peer`` is true for
them."""


class Origin(NamedTuple):
    """Where a request came from: ``LOCAL`` or a peer, and the sender's id for it. The id of a
    local request is its ticket."""

    peer: bytes
    id: int


class AcknowledgedRecords(NamedTuple):
    """The records that a coordinator is about to acknowledge to its client, and who has them. If
    the holder of a read lease lacks these records, the reply may have to wait for that holder.

    Attributes:
        confirmed: the owners that have stored the records, or already had them.
        awaited: the owners that were asked, and have not answered yet.
        is_read: the request has read the records.
        is_new: the request has written them.
    """

    keys: Sequence[bytes]
    records: Sequence[bytes]
    confirmed: Collection[bytes]
    awaited: Collection[bytes]
    is_read: bool = False
    is_new: bool = False


NO_RECORDS: Final = AcknowledgedRecords(keys=(), records=(), confirmed=(), awaited=())


class Coordinated:
    """A request at its coordinator. Its times are monotonic seconds.

    Attributes:
        id: the request id of its latest attempt.
        turn: when the request's timer fires next.
        sent: the effects of the latest attempt, kept for retransmission.
    """

    sent: Sequence[Effect] = ()

    def __init__(self, id: int, origin: Origin, request: Any, now: float) -> None:
        self.id = id
        self.origin = origin
        self.request = request
        self.began = now
        self.deadline = self.turn = now + request.budget_ms / 1000


# --- events ---------------------------------------------------------------------------------------


class Request(NamedTuple):
    """The application makes a request, such as ``PutRequest`` or ``GetRequest``. The answer is a
    ``Reply`` with this ticket."""

    ticket: int
    message: Any


class StandIn(NamedTuple):
    """This member has forwarded a request that allows a sloppy quorum, and no owner has taken it.
    So the member coordinates the request itself."""

    origin: Origin
    message: Any


class Manage(NamedTuple):
    """The application changes the members of the ring. The answer is a ``Reply`` with this
    ticket."""

    ticket: int
    request: ManageRequest


class Forget(NamedTuple):
    """The application no longer waits for this ticket. A later reply to it is dropped."""

    ticket: int


class Received(NamedTuple):
    """A message arrived. ``peer`` is what a ``Send`` of the answer needs: a member's node id, or
    the runtime's name for a connection or a client."""

    peer: bytes
    message: Message


class PeerUp(NamedTuple):
    """The connection to this peer works."""

    peer: bytes


class PeerDown(NamedTuple):
    """The connection to this peer broke. Messages in transit may or may not have arrived."""

    peer: bytes


class Undelivered(NamedTuple):
    """This message was never sent, because the peer cannot be reached now."""

    peer: bytes
    message: Message


class Written(NamedTuple):
    """The local write of the request with this id is durable."""

    id: int


class WriteFailed(NamedTuple):
    """The local write of the request with this id failed. ``reason`` is the class and the text of
    the engine's error. ``no_room``: the store is full."""

    id: int
    reason: str
    no_room: bool = False


class Changed(NamedTuple):
    """A write of these keys, which somebody watches for changes, is durable."""

    keys: list[bytes]


class TopologyStored(NamedTuple):
    """The topology of this epoch is durable, and so are all earlier writes. ``epoch`` is 0 if the
    disk refused it. ``founded`` is the topology itself, if this node founds a new ring with it."""

    epoch: int
    founded: RingRecord | None = None


class BallotStored(NamedTuple):
    """The Paxos ballot of this node's next attempt to change the topology is durable, so no later
    attempt can use the same ballot."""

    prepare: RingPrepare


class Voted(NamedTuple):
    """This node's vote on its own proposal of a topology is durable."""

    answer: VoteAnswer


class IdentityStored(NamedTuple):
    """The row with this member's node id and actor id is durable.

    The row also holds ``ceiling``, an upper bound of the member's logical clock, at which the clock
    resumes after a restart. ``ceiling`` is ``None`` if the disk refused the row.
    """

    ceiling: int | None


class CopiesStored(NamedTuple):
    """The partitions that this member has copied as their new owner are durable.

    ``marks`` maps each partition to the epoch at which the present stage of its move began. If the
    move has changed during the write, that epoch is outdated, and the entry is ignored.
    """

    marks: dict[int, int]


class ExchangeStored(NamedTuple):
    """The records that an anti-entropy exchange fetched are durable; with ``stored`` False, the
    disk refused them. ``salt`` distinguishes exchanges of the same partition."""

    peer: bytes
    partition: int
    salt: int
    stored: bool


class BlockRead(NamedTuple):
    """The result of ``ReadBlock``: the block, or ``None`` and an error."""

    peer: bytes
    id: int
    block: Block | None
    error: str = ""


class TableBuilt(NamedTuple):
    """The result of ``BuildTable``: a summary of each block, or an error."""

    summaries: Sequence[BlockSummary]
    error: str = ""


class TableInstalled(NamedTuple):
    """The result of ``InstallTable``. If it is not ``done`` and there is no error, the store asks
    for a later attempt.

    ``staged`` lists the keys in the table's ranges for which a write is still queued. Such a write
    was prepared without knowledge of the table's row for that key, and would overwrite that row."""

    done: bool
    staged: Sequence[bytes] = ()
    error: str = ""


class ChangesStored(NamedTuple):
    """The new owner of a partition has stored a page of the rows that changed while the partition
    was streamed, or its disk has refused the page. ``following`` is where the next page begins, and
    is empty if no page is to follow."""

    id: int
    following: bytes


class HintsRefused(NamedTuple):
    """The disk refused a write that contains hints of hinted handoff. If they came in a peer's
    request, ``peer`` and ``id`` name that request, so that it can be refused."""

    peer: bytes = LOCAL
    id: int = 0


class PartMerged(NamedTuple):
    """A peer's ``Replicate`` is too large to merge in one step. Its first records are durable, or
    the disk has refused them (``stored`` is False). ``message`` notes where the merge goes on."""

    peer: bytes
    message: Any
    stored: bool


class PromiseStored(NamedTuple):
    """A Paxos Prepare can be answered: its promise and the reported record are durable.
    ``ballots`` has the promise by partition, and is empty if the disk refused it."""

    peer: bytes
    ballots: dict[int, bytes]
    answer: Message


class PromisesStored(NamedTuple):
    """The promises of these ballots, by partition, are durable."""

    ballots: dict[int, bytes]


class Confirm(NamedTuple):
    """This replica has stored a coordinator's ``request``. Other processes may have borrowed copies
    of the same keys from this member, to read them locally. The ``answer`` is released once none of
    these copies can show an older value."""

    request: Any
    answer: Send | PromiseStored


class GrantDue(NamedTuple):
    """A read lease may be sent to its holder: all writes that this node had accepted before it
    granted the lease have ended."""

    holder: bytes
    grant: LeaseGranted


class OwnRowsStored(NamedTuple):
    """This node's own metadata in these quarantined ranges, such as its identity, has been written
    again from memory, and is durable."""

    lost: Sequence[Range]


class HorizonsGone(NamedTuple):
    """Invalid *horizons* are deleted from the disk. A horizon is the time up to which a partition's
    tombstones may be collected, and becomes invalid if the member loses data.

    Invalidations are numbered. ``last_drop`` is the number of the last one that this write covers.
    """

    last_drop: int


class SweepRefused(NamedTuple):
    """The disk refused to delete the tombstones and expired rows with first <= key < end."""

    first: bytes
    end: bytes


class WriteBarrier(NamedTuple):
    """All writes that were queued before this ``message`` of tombstone collection arrived have been
    applied, and what it asked to store is durable. Its handler can go on with current data.

    During a collection, a *fence* keeps old writes out of a partition. Fences are numbered, and
    ``drawn`` is the highest number that had been given out when the message arrived. A fence with a
    higher number was set later, so it has not kept writes out for the whole time since then.
    """

    peer: bytes
    message: Message
    drawn: int = 0


class SeedResolved(NamedTuple):
    """The name of a seed now resolves to other addresses. ``addresses`` are those of the processes
    behind the name. If the name stands for a single process, ``addresses`` has only the seed
    itself."""

    seed: str
    addresses: tuple[str, ...]


class Tick(NamedTuple):
    """Time has passed: run the timers that are due. ``lag``: seconds by which the event loop was
    late when last measured."""

    lag: float = 0.0


class Stop(NamedTuple):
    """The node starts a clean shutdown. Once the effects are carried out, the next run may keep its
    actor id."""


class WriteCleanShutdown(NamedTuple):
    """Every write made before the shutdown has succeeded or failed. The clean-shutdown record is
    written next."""


type Completion = (
    Written
    | WriteFailed
    | Changed
    | TopologyStored
    | BallotStored
    | Voted
    | IdentityStored
    | CopiesStored
    | ExchangeStored
    | BlockRead
    | TableBuilt
    | TableInstalled
    | ChangesStored
    | HintsRefused
    | PartMerged
    | PromiseStored
    | PromisesStored
    | Confirm
    | GrantDue
    | HorizonsGone
    | SweepRefused
    | OwnRowsStored
    | WriteBarrier
    | WriteCleanShutdown
)
"""The events that the core attaches to an effect, and gets back when that effect has ended."""

type Event = (
    Request
    | StandIn
    | Manage
    | Forget
    | Received
    | PeerUp
    | PeerDown
    | Undelivered
    | Completion
    | SeedResolved
    | Tick
    | Stop
)


# --- effects --------------------------------------------------------------------------------------


class Send(NamedTuple):
    """Queue a message. If the peer cannot be reached, ``Undelivered`` comes back."""

    peer: bytes
    message: Message


type After = Send | Completion
"""What may follow a write: a message to send, or an event to pass back to the core."""


NO_ROWS: Final = Staged()
"""The rows of an empty write, which only waits for the writes before it."""


class Write(NamedTuple):
    """Write these rows atomically, then release ``then``, or ``otherwise`` if the write failed. A
    row without a value is deleted.

    ``then`` is released only when the write is durable, so no acknowledgement can overtake its
    fsync. The rows come from ``Reader.stage``, which shows them to the rest of the same step, so
    that no update is lost.

    ``synced``: release ``then`` only after an fsync, whatever the node's durability setting.
    """

    rows: Staged
    then: After | None = None
    otherwise: After | None = None
    synced: bool = False


class Reply(NamedTuple):
    """The answer to a request of the application, such as ``PutDone``, ``GetDone`` or
    ``Failed``."""

    ticket: int
    message: Message


class Forward(NamedTuple):
    """Pass this request of the application to a client in the same process, which answers it. The
    member has left its ring, and cannot serve it."""

    ticket: int
    request: Message


class Connect(NamedTuple):
    """Keep a connection to this address, under this name."""

    peer: bytes
    address: str


class Disconnect(NamedTuple):
    """Close the connection."""

    peer: bytes


class Describe(NamedTuple):
    """Send this node's status to a peer, as a ``StatusReply`` with this id."""

    peer: bytes
    id: int


class Observe(NamedTuple):
    """Let the runtime handle a diagnostic message, such as the report of a slow call."""

    origin: Origin
    message: Any


class Ready(NamedTuple):
    """This node is in the ring, and holds the data that it needs to serve."""


class NewRing(NamedTuple):
    """This client or worker belongs to another ring now. The old ring's keys and locks are gone."""


class AskAnyRing(NamedTuple):
    """Send a message without the tag that names its ring, so that any ring's process answers it."""

    peer: bytes
    message: Message


class AskAnonymously(NamedTuple):
    """Send a message without the node id, so that the receiver takes its sender for a client."""

    peer: bytes
    message: Message


class JoinFailed(NamedTuple):
    """This node cannot join the ring; ``reason`` is a ``JoinReason``."""

    reason: int
    text: str


class Report(NamedTuple):
    """A log message for operators; ``level`` is a name of ``logging``."""

    area: str
    level: str
    text: str


class LiftQuarantine(NamedTuple):
    """Serve these ranges again: other owners have restored the data that the store had quarantined.

    Ranges that were damaged since are not among them, because they were not restored.
    """

    lost: Sequence[Range]


class LossAcknowledged(NamedTuple):
    """The data loss that the store found when it was opened has been handled durably. The store
    need not report it again."""


class DropRange(NamedTuple):
    """Delete the rows with start <= key < end in one operation of the store, before any write that
    is staged later. Until that has ended, ``Reader.is_changing`` is true for the range. The store
    may leave some rows behind."""

    start: bytes
    end: bytes


class ReadBlock(NamedTuple):
    """Encode the first visible rows with start <= key < end as a block of about ``size_bytes``.
    ``peer`` and ``id`` name the request that asks for it, and come back in ``BlockRead``."""

    peer: bytes
    id: int
    start: bytes
    end: bytes
    size_bytes: int


class BuildTable(NamedTuple):
    """Check these blocks, which are in key order, and make a table of them that is not visible.

    Each block gets a summary, which has the block's Merkle tree, hashed with ``tree_seed``. It also
    says whether any vector clock in the block names ``actor``, this member's own actor id.
    """

    blocks: tuple[Block, ...]
    tree_seed: int
    actor: bytes


class InstallTable(NamedTuple):
    """Add the table that was built last to the store, durably, provided that the store has no rows
    in these ranges, which cover its keys. The store does not report its rows as changes."""

    ranges: Sequence[Range]


class DiscardTable(NamedTuple):
    """Delete the table that was built last, and was not installed."""


class Requeue(NamedTuple):
    """Process this event again, once the preceding effects are carried out. The event had been put
    aside, and what it waited for has now arrived."""

    event: Received | Request | StandIn


class WaitCondition(abc.ABC):
    """What a deferred message waits for. Messages whose conditions have the same ``resource`` form
    a queue, and only the first one's condition is polled."""

    resource: object = None

    @abc.abstractmethod
    def may_go(self) -> bool:
        """Whether the message may be routed again now. The runtime polls this while no earlier
        message holds this one up."""

    def end(self) -> None:  # noqa: B027
        """The message waits no more: it was served, refused or cancelled."""


class Defer(NamedTuple):
    """Hold a message back until ``wait`` lets it go. The core has done nothing for it yet. The
    runtime keeps later puts of the same keys behind it, and handles its timeout and its
    cancellation."""

    origin: Origin
    message: Message
    wait: WaitCondition


type Effect = (
    Send
    | Write
    | Reply
    | Forward
    | Connect
    | Disconnect
    | Describe
    | Observe
    | Ready
    | NewRing
    | AskAnyRing
    | AskAnonymously
    | JoinFailed
    | Report
    | LiftQuarantine
    | LossAcknowledged
    | DropRange
    | ReadBlock
    | BuildTable
    | InstallTable
    | DiscardTable
    | Requeue
    | Defer
)
"""``step`` returns a list of these."""


def answer(origin: Origin, message: Message) -> Send | Reply:
    """The reply to a request, by the route it came. ``message`` already carries the origin's id."""
    peer, id = origin
    # Bypassing the constructor saves a call, which counts in a read that is answered locally.
    return tuple.__new__(Reply, (id, message)) if peer == LOCAL else Send(peer, message)


def refuse(
    peer: bytes, id: int, reason: RefusedReason, detail: str, cause: Cause = NO_CAUSE
) -> list[Effect]:
    """Refuse a message, unless its sender expects no answer (id 0)."""
    return (
        [Send(peer, Refused(id=id, reason=reason, detail=detail[:TEXT_BYTES_MAX], cause=cause))]
        if id
        else []
    )
