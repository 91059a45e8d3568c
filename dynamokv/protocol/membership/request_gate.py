"""Request versions: a replica serves a request only if both sides name the same owners.

Otherwise a quorum of the old owners and one of the new owners might not overlap. The node wraps the
handlers of requests to replicas in ``RequestGate.serve``. The *topology* is the agreed record of
the members and of each partition's owners, and its *epoch* is its number.

A partition's *version* is the epoch of the topology that last changed its owners. A request carries
one number, the highest such version in its sender's topology. If the replica's own topology is
older than that, the request waits while the replica fetches the newer topology. The replica refuses
the request if one of the request's partitions has changed owners since that version.

A request that waits is *parked*. After each event that may have changed the topology, the node
calls ``take_due``, which queues the requests that can go on, as if they had just arrived. The gate
also refuses what this member is unfit for: writes while its disk hangs, and nearly all requests
once it has *withdrawn*, which means that the other owners go on without it until its disk answers
again.

Rules:
    - The request's number is the highest version of any partition, and not only of the partitions
      that the request is about. So the usual check compares two integers. The price is that a
      request may wait for a topology that did not concern it.
    - A refusal (``Refresh``) carries only the epoch, and not the whole topology. So the refused
      sender fetches the topology once, instead of getting it with each refusal.
    - Anti-entropy compares a partition with another owner's copy only when the topology is on the
      disk. The topology is written after all earlier writes, so those writes are on the disk too,
      and the comparison cannot miss a write whose acknowledgement is still to come.
    - A vote for the next topology waits for the disk too. The new vote overwrites the stored vote
      for the present topology. Until the present topology is stored, that old vote may be its only
      durable copy. Comparisons and votes also wait while a process may still serve values that it
      cached before a move: an owner under a read lease, or another process under a loan.
    - Records of keys are accepted only from members. Once a member is removed, the ring collects
      tombstones without waiting for it. So its records could bring deleted values back, or be
      mistaken for writes that were already deleted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.recovery.abstention import abstain
from dynamokv.protocol.replica import eligibility
from dynamokv.records.keys import partition_of
from dynamokv.types import NODE_ID_BYTES
from dynamokv.util.classes import NamedTuple
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Accept, AcceptAll
from dynamokv.wire.messages.read_leases import Invalidate
from dynamokv.wire.schema import Trait, having


class ParkedRequest(NamedTuple):
    """A request that waits for a topology, with its sender."""

    peer: bytes
    message: Any
    expires_at: float


type Parked = list[ParkedRequest]

type Handler = Callable[[Any, bytes, Any], list[Effect]]  # (state, sender, request)

EXPIRED: Final = "the request expired in a queue before this member read it"
NO_MEMBER: Final = "the sender is no member of the ring, so its records are not taken"

NEED_DISK: Final = having(Trait.NEEDS_STORED_TOPOLOGY)
"""The requests that await a durable topology, such as comparisons of partitions and votes."""

_RECORDS: Final = frozenset({m.Replicate, m.Hint, m.Renewal})
_WRITES: Final = _RECORDS | {Accept, AcceptAll}
_NEED_NO_STORE: Final = frozenset({m.CopyReport, m.Poll, m.Publish, Invalidate})
"""The requests that a member still serves while it has *withdrawn*, because its disk hangs."""

_BY_KEYS: Final = having(Trait.BY_KEYS)  # the types of message that list row keys
_BY_NAMES: Final = having(Trait.BY_NAMES)  # those that list names


def partitions_of(state: NodeState, message: Any) -> Iterable[int]:
    """The partitions that a request is about. It has keys, names, or the partitions themselves."""
    if type(message) in _BY_KEYS:
        return map(partition_of, message.keys)
    if type(message) in _BY_NAMES:
        return (partition_of(state.ring.locate(name)[0]) for name in message.names)
    if hasattr(message, "partition"):
        return (message.partition,)
    return getattr(message, "partitions", ())


def version_of(message: Any) -> int:
    """The version that a request names. Some requests depend on the whole topology: votes, clears
    of a bucket, and rounds of tombstone collection. These name its epoch, which no version
    exceeds."""
    known: int = message.version if hasattr(message, "version") else message.epoch
    return known


def is_outdated(state: NodeState, message: Any) -> bool:
    """Whether a partition of a request has changed owners since the request's version."""
    if (version := version_of(message)) >= state.ring.version:
        return False
    versions = state.ring.record.versions
    return any(
        partition < len(versions) and versions[partition] > version
        for partition in partitions_of(state, message)
    )


def _answer_outside_ring(state: NodeState, peer: bytes, message: Any) -> m.Message:
    """The answer of this node while it has no place in a ring.

    A former member tells clients to fetch the new topology, because they may know no other process
    that could tell them of the new owners.
    """
    ring = state.ring
    # A request for a page of a listing names no partition, so ``is_outdated`` cannot judge it. Once
    # this member has left, any request with an older version counts as outdated.
    has_missed_leave = not ring.is_member(state.node_id) and version_of(message) < ring.version
    is_from_client = ring.topology is not None and not ring.is_member(peer)
    if is_from_client and (has_missed_leave or is_outdated(state, message)):
        return m.Refresh(message.id, ring.epoch)
    why = state.health.refusal or "no ring here yet"
    return m.Refused(message.id, m.RefusedReason.NOT_READY, why)


def _turn_away(state: NodeState, peer: bytes, message: Any) -> list[Effect]:
    """Refuse the records of a process that was removed, or has only just joined. The epoch is sent
    along, so that the side that is behind fetches the topology, and learns which case it is."""
    refusal = e.refuse(peer, message.id, m.RefusedReason.NOT_READY, NO_MEMBER)
    return [Send(peer, m.KnownEpoch(state.ring.epoch)), *refusal]


def catch_up_soon(state: NodeState, refused: m.Message) -> None:
    """If a Paxos proposal for atomic keys is refused, have anti-entropy repair them soon.

    The other owners may have accepted the proposal. The coordinator then does not wait for this
    member's answer, so this member would miss the write.
    """
    if isinstance(refused, Accept | AcceptAll):
        # ``unhinted`` has the partitions with missed writes, which anti-entropy compares first.
        state.hints.unhinted.update(map(partition_of, refused.keys))


def _is_held_off(state: NodeState, message: Any) -> bool:
    """Whether a member whose disk hangs refuses a request. It refuses all writes. Once it has
    withdrawn (``health.stalled``), it does not read for others either."""
    has_withdrawn = state.health.stalled
    return type(message) not in _NEED_NO_STORE if has_withdrawn else type(message) in _WRITES


def has_to_wait(state: NodeState, message: Any) -> bool:
    """Whether a request must wait, mostly until this node has fetched or stored a topology."""
    known = state.ring.epoch
    if type(message) in NEED_DISK:
        # A lease holder or a borrower may still read what it cached under an earlier topology.
        if state.has_outdated_caches():
            return True
        known = state.ring.stored_epoch
    # The second test holds only for ``NEED_DISK``: the present topology is not stored yet.
    return known < version_of(message) or known < state.ring.epoch


def park(state: NodeState, parked: Parked, peer: bytes, message: Any) -> list[Effect]:
    """Let a request wait, and ask its sender for the newer topology.

    If the sender is a client, the leader is asked instead, because a client's copy of the topology
    lacks the ring's secrets. One such question serves the requests of all clients.
    """
    if len(parked) >= limits.PARKED_MAX:
        state.counters["parked_dropped"] += 1
        return []
    # A request without a budget waits for a fixed time.
    budget = getattr(message, "budget_ms", 0) / 1000 or limits.FOUND_GRACE_SECONDS
    # Only a member is named by a node id.
    is_client = len(peer) != NODE_ID_BYTES
    version = version_of(message)
    # The topology is here already, or an earlier parked request has asked for it.
    needs_no_fetch = state.ring.epoch >= version or any(
        (is_client or entry.peer == peer) and version_of(entry.message) >= version
        for entry in parked
    )
    parked.append(ParkedRequest(peer, message, state.clock.monotonic() + budget))
    asked = state.leader() if is_client else peer
    if needs_no_fetch or asked is None or asked == state.node_id:
        return []
    return [Send(asked, state.features.topology_request)]


def take_due(state: NodeState, parked: Parked) -> list[Effect]:
    """Requeue the parked requests that need not wait any more, and have not expired.

    Each request is handled in a separate step, because it may depend on what an earlier request
    writes.
    """
    due = [entry for entry in parked if not has_to_wait(state, entry.message)]
    parked[:] = [entry for entry in parked if has_to_wait(state, entry.message)]
    now = state.clock.monotonic()
    return [e.Requeue(e.Received(peer, message)) for peer, message, until in due if until > now]


class RequestGate(Mechanism):
    """Lets a handler serve only requests for which both sides name the same owners, and whose
    budget is not spent.

    Attributes:
        parked: the requests that wait.
    """

    def __init__(self, state: NodeState) -> None:
        self.state = state
        self.parked: Parked = []
        # The latest epoch that was asked for, and when it may be asked for again.
        self._fetching = (0, 0.0)

    def serve(self, handler: Handler) -> Callable[[bytes, Any], list[Effect]]:
        """The handler, behind the gate's checks. A request's *budget* is the time for which its
        sender waits."""
        state = self.state

        def serve(peer: bytes, message: Any) -> list[Effect]:
            budget_ms = getattr(message, "budget_ms", 0)
            # The request has waited in queues for longer than its budget.
            if budget_ms and state.load.queue_delay.is_over(peer, budget_ms):
                state.load.queue_delay.expired += 1
                catch_up_soon(state, message)
                return [Send(peer, m.Refused(message.id, m.RefusedReason.EXPIRED, EXPIRED))]
            # ``refusal`` is set if this member serves nothing, as after it has lost a split brain.
            if state.ring.topology is None or state.health.refusal:
                return [Send(peer, _answer_outside_ring(state, peer, message))]
            # This member's disk hangs, so it queues no more writes.
            if state.health.holds_off_writes and _is_held_off(state, message):
                catch_up_soon(state, message)
                id = getattr(message, "id", 0)
                return e.refuse(peer, id, m.RefusedReason.NOT_READY, NotAsked.STALLED.value)
            if has_to_wait(state, message):
                return park(state, self.parked, peer, message)
            if is_outdated(state, message):
                state.counters["stale_requests"] += 1
                catch_up_soon(state, message)
                return [Send(peer, m.Refresh(message.id, state.ring.epoch))]
            if type(message) in _RECORDS and not state.ring.is_member(peer):
                return _turn_away(state, peer, message)
            # This member's copy may be unfit to count in a quorum, because the member has not begun
            # to copy the partition, or it may have lost writes there. ``abstain`` knows which
            # requests are served all the same.
            unfit = state.health.why_not(eligibility.COUNT, partitions_of(state, message))
            if unfit is eligibility.UNPREPARED:
                id = getattr(message, "id", 0)
                return e.refuse(peer, id, m.RefusedReason.NOT_READY, eligibility.UNPREPARED)
            if unfit and (refusal := abstain(state, peer, message)) is not None:
                return refusal
            return handler(state, peer, message)

        return serve

    def vote(self, handler: Handler) -> Callable[[bytes, Any], list[Effect]]:
        """A handler of Paxos requests for the next topology, behind the gate. Such a request may
        have to wait, but is never outdated here."""

        def serve(peer: bytes, message: Any) -> list[Effect]:
            # Without a topology, this process votes only in epoch 0, in which the seeds elect a
            # founder.
            if (self.state.ring.topology is None and message.epoch) or self.state.health.refusal:
                return []
            if has_to_wait(self.state, message):
                return park(self.state, self.parked, peer, message)
            return handler(self.state, peer, message)

        return serve

    def fetch(self, peer: bytes, epoch: int) -> list[Effect]:
        """A peer has refused a request, because it knows this epoch: ask for its topology, once."""
        asked_epoch, repeat_at = self._fetching
        now = self.state.clock.monotonic()
        if epoch <= self.state.ring.epoch or (epoch <= asked_epoch and now < repeat_at):
            return []
        self._fetching = epoch, now + limits.UPKEEP_SECONDS
        return [Send(peer, self.state.features.topology_request)]

    def upkeep(self, now: float) -> list[Effect]:
        """Drop the requests that have waited too long."""
        self.parked = [entry for entry in self.parked if entry.expires_at > now]
        return []
