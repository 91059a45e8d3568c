"""Messages of membership: the search for a ring, its topology, and changes of its members.

Rules: those of ``messages``. ``votes`` has those by which a topology is chosen.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Any, Final

from dynamokv.classes import NamedTuple

VACANT: Final = "vacant:"
"""Before the address of a member. A link to that carries nothing. It is reported as working when
the member's host refuses connections, because no process listens there any more."""


class TopologyRequest(NamedTuple):
    """Request for the topology; allowed before the sender knows the ring. Answered by
    ``TopologyReply`` or ``JoinAnswer``."""

    id: int
    cluster: str


class TopologyReply(NamedTuple):
    """The topology; only members get its secrets."""

    id: int
    topology: list[Any]


class JoinRequest(NamedTuple):
    """Request to join; allowed before the sender knows the ring. From a known node id, it reports a
    new address."""

    id: int
    cluster: str
    node_id: bytes
    address: str
    zone: str
    weight: int
    partitions: int
    n: int
    durable: bool = True
    replace: str = ""


class JoinAnswer(NamedTuple):
    """The join is refused or postponed. An accepted join is answered by ``TopologyReply``."""

    id: int
    reason: int
    detail: str


class Announce(NamedTuple):
    """A topology that the receiver may not have yet, sent between members; no answer."""

    topology: list[Any]


class KnownEpoch(NamedTuple):
    """The epoch of the sender's topology, sent between members when their link works and now and
    then. The one that is behind fetches the newer topology. ``greet``: the sender lacks the
    receiver's horizons."""

    epoch: int
    greet: bool = False


class CopyReport(NamedTuple):
    """A next owner's copies of these partitions have caught up, or are complete. ``marks`` are the
    epochs at which their moves began, or their versions."""

    id: int
    epoch: int
    partitions: list[int]
    marks: list[int]


class SlowDown(NamedTuple):
    """Requests of an owner take longer than usual, while the receiver copies from it."""


class ChangeRequest(NamedTuple):
    """Mark a member as leaving, as lost, or as staying after all. Answered by ``TopologyReply`` or
    ``JoinAnswer``. ``state`` is a ``ring.record_parts.MemberState``."""

    id: int
    node_id: bytes
    state: int


class RecoverRequest(NamedTuple):
    """A member leads a forced recovery, and asks what this one knows."""

    id: int


class RecoverState(NamedTuple):
    """The sender's topology, and the encoded record that it has accepted as a voter since; ``b""``
    for none."""

    id: int
    topology: list[Any]
    accepted: bytes


class Identify(NamedTuple):
    """Request for the node id at the other end of the connection. Answered at any epoch, and before
    the ring is known."""

    id: int


class Identified(NamedTuple):
    """The node id of the sender, and the epoch of its newest topology; 0 for none."""

    id: int
    node_id: bytes
    epoch: int


class ManageRequest(NamedTuple):
    """Change the members of the ring, or ask what that would move. ``members`` are addresses or
    ids; ``action`` is a ``Management``. Answered by ``StatusReply`` or ``Failed``."""

    id: int
    epoch: int
    budget_ms: int
    action: int
    members: list[str]
    newcomers: int = 0
    accept_loss: bool = False


class JoinReason(IntEnum):
    """Why a join was refused. Append only. NO_RING, BUSY, ASK, WAITING and ELECTED mean "try
    again"; BUSY and ASK come from members. A node that has heard of a ring from a member answers
    WAITING, never NO_RING. ELECTED names the seed that is to found the ring."""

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


class Management(IntEnum):
    """What a ``ManageRequest`` asks for. Append only."""

    LEAVE = 1
    REMOVE = 2
    RECOVER = 3
    PLAN = 4
    LIMIT = 5
    """Only from workers of the member. ``members`` are a rate limit, empty for none, its bucket,
    and a text if it is for each client."""
