"""The messages between regions.

A write crosses to another region only once, as a *relay*: one owner there stores it, and passes it
on to the other owners in that region. Each of these owners sends its answer directly to the
coordinator.

A relay keeps the ``id``, the ``version`` (of the coordinator's topology) and the ``budget_ms`` of
its write. A ``Parallel`` list has one item for each item of the last plain list before it.
"""

from __future__ import annotations

from typing import Annotated

from dynamokv import limits
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Parallel, Trait, message
from dynamokv.wire.fields import Duration, MemberId, RowKeys
from dynamokv.wire.messages import CALL, Purpose, Replicate, atomic

Onward = Annotated[list[MemberId], Bounds(most=2 * limits.REPLICAS_MAX, is_data=False)]
"""The other owners in the receiver's region, to which it passes the write on."""


@message(138, Trait.TIMED | Trait.BY_KEYS)
class Relay(NamedTuple):
    """A write of ordinary keys (``Replicate``) by the member ``coordinator``, which gets the
    answer. The receiver stores the records, and passes them on to the owners ``onward``. If
    ``is_regional`` is set, reads at ``QUORUM`` need not see the write. The write is then
    acknowledged without waiting for the processes that answer such reads from a cached copy of the
    key: owners with a read lease, and other processes with a *loan* from an owner."""

    id: int
    version: int
    budget_ms: Duration
    coordinator: MemberId
    onward: Onward
    keys: RowKeys
    records: Parallel[list[bytes]]
    is_regional: bool = False


@message(139, Trait.TIMED | Trait.BY_KEYS)
class RelayAccept(NamedTuple):
    """A relay of a Paxos proposal for atomic keys (``Accept`` or ``AcceptAll``), with one ballot
    and one record for each key. ``coordinator`` and ``onward`` are as in a ``Relay``."""

    id: int
    version: int
    budget_ms: Duration
    coordinator: MemberId
    onward: Onward
    ballots: atomic.Ballots
    keys: Parallel[atomic.AtomicRows]
    records: Parallel[list[bytes]]


@message(140)
class DropRegion(NamedTuple):
    """Asks the leader to let all members of a region leave. Answered by ``TopologyReply``, or
    refused by ``JoinAnswer``."""

    id: int
    region: str


Replicating = Replicate | atomic.Accept | atomic.AcceptAll
AnyRelay = Relay | RelayAccept


def relay_of(write: Replicating, coordinator: bytes, onward: list[bytes]) -> AnyRelay:
    head = write.id, write.version, write.budget_ms, coordinator, onward
    if isinstance(write, Replicate):
        return Relay(*head, write.keys, write.records, write.purpose is Purpose.REGIONAL)
    ballots = write.ballots if isinstance(write, atomic.AcceptAll) else [write.ballot]
    return RelayAccept(*head, ballots, write.keys, write.records)


def write_of(relay: AnyRelay) -> Replicating:
    """The reverse of ``relay_of``. A proposal of one key is an ``Accept``."""
    head = relay.id, relay.version, relay.budget_ms
    if isinstance(relay, Relay):
        purpose = Purpose.REGIONAL if relay.is_regional else CALL  # ``CALL``: any other write
        return Replicate(*head, relay.keys, relay.records, purpose)
    if len(relay.keys) > 1:
        return atomic.AcceptAll(*head, relay.ballots, relay.keys, relay.records)
    return atomic.Accept(*head, relay.ballots[0], relay.keys, relay.records)
