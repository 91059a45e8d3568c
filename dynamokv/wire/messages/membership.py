"""The messages by which a process finds its ring, joins it, and changes its members."""

from __future__ import annotations

from enum import IntEnum
from typing import Final, TypeAlias

from dynamokv.util.classes import AnyNamedTuple, NamedTuple
from dynamokv.wire.declaration import Parallel, Trait, message
from dynamokv.wire.fields import Duration, EncodedTopology, MemberId
from dynamokv.wire.messages.causes import NO_CAUSE, Cause
from dynamokv.wire.messages.features import Features
from dynamokv.wire.messages.introductions import Introduction
from dynamokv.wire.messages.rivals import Rival
from dynamokv.wire.messages.votes import VoteAnswer, VoteRequest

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
    cause: Cause = NO_CAUSE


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
    ``JoinAnswer``. ``state`` is a ``ring.record.MemberState``, or one of the numbers below."""

    id: int
    node_id: MemberId
    state: int


LEAVING_IF_SPARE: Final = 100
"""Leaving, but only if ``n`` other members stay. Earlier releases refuse it as an unknown state."""

STAYING: Final = 101
"""``UP``, because an operator calls the leave off. Releases before 0.8 refuse it likewise."""

LEAVING_AGAIN: Final = 102
"""Leaving, unless an operator has called this leave off. Releases before 0.8 refuse it likewise."""

LEAVING_SINCE: Final = 1000
"""Leaving, for a call that began in an epoch, which is added to this number. It needs
``Feature.RELEASE_0_9``."""


@message(162)
class WantN(NamedTuple):
    """Asks the leader to change the ring's ``n``, unless that has changed after the epoch
    ``since``. Answered like a ``ChangeRequest``. It needs ``Feature.CHANGE_OF_N``."""

    id: int
    n: int
    since: int


@message(156)
class WantRegrouping(NamedTuple):
    """Asks the leader to regroup without the usual wait. It needs ``Feature.REGROUPING``."""


@message(157)
class RegroupingRound(NamedTuple):
    """The moves that began in this epoch are for regrouping. It needs ``Feature.REGROUPING``."""

    began: int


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
    """From a client, ``newcomers`` is the epoch at which the call began, or 0."""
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
    REGROUP = 12
    CHANGE_N = 13
    """``members`` are the new ``n`` and the epoch at which the call began, in digits. If the result
    has ``needs_level``, the caller raises the ring's level to that, and asks again."""
    STAY = 14
    """Calls off the leave of a member."""
    PLAN_WITH_OPTIONS = 15
    """``PLAN`` whose last three ``members`` are the newcomers' region, their zone, and ``n``. Each
    is "=" and its value, or empty. It needs ``Feature.RELEASE_0_8``."""


class PlanOptions(NamedTuple):
    """The newcomers' region and zone, and the ring's ``n``. None leaves each to the member."""

    region: str | None = None
    zone: str | None = None
    n: int | None = None

    def words(self) -> list[str]:
        """These options as the last ``members`` of a ``PLAN_WITH_OPTIONS``."""
        return ["" if it is None else f"={it}" for it in self]


@message(21)
class WrongCluster(NamedTuple):
    """The frame had the tag of another ring, so none of its requests was served."""

    cluster: str


BEFORE_THE_RING: Final = (
    TopologyRequest,
    TopologyReply,
    Features,
    JoinRequest,
    JoinInRegion,
    JoinAnswer,
    WrongCluster,
    Identify,
    Identified,
    Introduction,
    Rival,
)


def needs_no_ring(message: AnyNamedTuple) -> bool:
    """Whether a message is allowed without a ring tag, because one side does not know the ring yet.
    Votes of epoch 0 elect its founder."""
    if isinstance(message, VoteRequest | VoteAnswer):
        return not message.epoch
    return isinstance(message, BEFORE_THE_RING)
