"""Quorum counting: collects the answers to one request, until R or W is reached or out of reach.

A key's *owners* are the N members that store it, and a request's consistency *level* says how many
of them must answer. No other member counts, so two majorities have an owner in common. Only the
sloppy levels may make a quorum of other members (``sloppy_quorum.py``).

Some requests need a quorum in each of several *groups*. With regions, a level may ask for a quorum
in each region. While a partition moves, a quorum is needed among both the old and the new owners,
as in Raft's joint consensus. Otherwise a read could ask old owners only, and miss a write that only
the new owners have. An answer counts in every group to which its owner belongs.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from enum import Enum
from itertools import chain

from dynamokv.protocol.base.effects import Effect, answer
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.base.ring_map import NO_OWNERS, RingMap
from dynamokv.protocol.coordinator.operation import PendingOperation
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.records.keys import partition_of
from dynamokv.ring.record import JointOwners, replicas_of
from dynamokv.ring.regions import CUT_OFF, Group, no_copies_in
from dynamokv.types import NodeId, replicas_needed
from dynamokv.wire.messages import Failed, FailedCode


class QuorumResult(Enum):
    """The state of a quorum."""

    PENDING = "pending"
    WON = "won"
    LOST = "lost"


# Plain names for the members: looking one up through its class would cost more than the counting.
PENDING, WON, LOST = QuorumResult


class Quorum:
    """Counts the answers of ``owners``, of whom ``needed`` have to acknowledge.

    Args:
        further: other groups that need a quorum too, each as a pair ``(owners, needed)``.
        address_of: names an owner in error texts.

    Attributes:
        groups: all groups, if there are several. ``owners`` are then the members of any of them.
        yes: owners that acknowledged.
        failed: by owner, why it will not answer.
        short: owners that are not asked because they have too many unanswered requests of this
            node: their flow-control *credit* is used up.
    """

    def __init__(
        self,
        owners: Sequence[NodeId],
        needed: int,
        further: Sequence[Group] = (),
        address_of: Callable[[NodeId], str] = bytes.hex,
    ) -> None:
        self._address_of = address_of
        self.groups: Sequence[Group] = ()
        if further:
            self.groups = ((owners, needed), *further)
            owners = tuple(dict.fromkeys(chain.from_iterable(group for group, _ in self.groups)))
        self.owners = owners
        self.needed = needed
        self.yes: list[NodeId] = []
        self.failed: dict[NodeId, str] = {}
        self.short: list[NodeId] = []

    def add(self, owner: NodeId) -> None:
        """Count an acknowledgement. It overrides a failure reported earlier: the answer is the
        stronger evidence."""
        # A duplicate, or the answer of a member that is no owner, must not complete a quorum.
        if owner in self.owners and owner not in self.yes:
            self.yes.append(owner)
            if self.failed:
                self.failed.pop(owner, None)

    def fail(self, owner: NodeId, reason: str) -> None:
        """Record why this owner is not expected to answer."""
        if owner in self.owners and owner not in self.yes:
            self.failed[owner] = reason

    def leave_out(self, owner: NodeId, why_not: NotAsked) -> None:
        """Record that this owner is not asked at all."""
        if why_not is NotAsked.NO_CREDIT:
            self.short.append(owner)
        self.fail(owner, why_not)

    def has_failed_for(self, *reasons: NotAsked) -> bool:
        """Whether an owner has failed for one of these reasons."""
        return any(why is reason for why in self.failed.values() for reason in reasons)

    def count_again(self, coordinator: NodeId) -> list[NodeId]:
        """Start a new count, and return the owners that must answer again: those that have
        acknowledged, except the coordinator. A put uses this for the further round in which these
        owners invalidate cached copies."""
        for owner in self.owners:
            self.fail(owner, "it has not acknowledged the write")
        asked = [owner for owner in self.yes if owner != coordinator]
        self.yes = [owner for owner in self.yes if owner == coordinator]
        return asked

    @property
    def result(self) -> QuorumResult:
        """Won with ``needed`` answers; lost when too few owners are left to reach that number."""
        # The usual case is spelled out, because each answer comes here.
        is_met = self._is_met(self.yes) if self.groups else len(self.yes) >= self.needed
        if is_met:
            return WON
        # Several groups may be of different sizes, and one of them alone may be too small.
        uncertain = self.failed or self.groups
        if uncertain and not self.can_spare(self.failed):
            return LOST
        return PENDING if len(self.owners) >= self.needed else LOST

    @property
    def is_majority(self) -> bool:
        """Whether it needs more than half of the owners."""
        # ``needed`` is that of the first group.
        return 2 * self.needed > len(self.groups[0][0] if self.groups else self.owners)

    def missing(self, asked: Sequence[NodeId], others: Sequence[NodeId]) -> int:
        """How many of ``others``, taken in their order, must be asked to complete the quorum,
        assuming that they and all of ``asked`` will answer."""
        if not self.groups:
            return self.needed - len(self.yes) - len(asked)
        expected = [*self.yes, *asked]
        counts = range(len(others))
        return next((n for n in counts if self._is_met([*expected, *others[:n]])), len(others))

    def can_spare(self, owners: Collection[NodeId]) -> bool:
        """Whether answers of all other owners are enough."""
        return self._is_met([owner for owner in self.owners if owner not in owners])

    def _is_met(self, answered: Collection[NodeId]) -> bool:
        if not self.groups:
            return len(answered) >= self.needed
        return all(
            sum([owner in answered for owner in owners]) >= needed for owners, needed in self.groups
        )

    def failures(self) -> list[str]:
        """One line for each owner that failed, for error texts."""
        return [f"{self._address_of(owner)} ({reason})" for owner, reason in self.failed.items()]

    def failed_as(self, id: int, code: FailedCode, detail: str) -> Failed:
        """The ``Failed`` answer to the request with this id, when it ends without reaching its
        level. If there are several groups, ``needed`` and ``got`` describe the group that lacks the
        most answers."""
        counts = [
            (needed, sum([owner in self.yes for owner in owners]))
            for owners, needed in self.groups or [(self.owners, self.needed)]
        ]
        needed, got = max(counts, key=lambda count: count[0] - count[1])
        if code is FailedCode.NO_COPY:
            needed, got = 1, 0  # However many fallback members have answered, one owner must.
        return Failed(
            id=id, code=code, needed=needed, got=got, failed=self.failures(), detail=detail
        )

    def why_not(self, state: NodeState) -> tuple[FailedCode, str]:
        """The error of a request that cannot start: ``OVERLOADED`` if credit is what is missing,
        else ``UNAVAILABLE``."""
        if self.short:
            return state.overloaded(state.load.credit.refusal(self.short))
        if not all(owners for owners, _ in self.groups or [(self.owners, 0)]):
            # A group is empty: the level is ``LOCAL_QUORUM``, and this region has no owner.
            return FailedCode.UNAVAILABLE, no_copies_in(state.ring.topology, state.ring.region)
        able_count = len(self.owners) - len(self.failed)
        text = f"only {able_count} of {len(self.owners)} owners can answer"
        if self.needed > len(self.owners):
            text = (
                f"consistency={self.needed} needs more replicas than the {len(self.owners)} that "
                "this ring keeps of a key: lower it, or add members"
            )
        abroad = state.ring.abroad.intersection(self.owners)  # the owners in other regions
        if abroad and state.peers.up.isdisjoint(abroad):
            # The other regions are cut off. The owners here may seem enough by their number, so the
            # error says what the level needs elsewhere.
            fractions_needed_abroad = [
                needed / len(owners)
                for owners, needed in self.groups
                if needed and abroad.issuperset(owners)
            ]
            if fractions_needed_abroad:
                # More than half means ``EACH_QUORUM``. Otherwise the level asks for exactly half of
                # all owners, of whom one must be in the ring's first region. That rule breaks the
                # tie between two halves.
                is_each = max(fractions_needed_abroad) > 0.5
                what = "a majority in each region" if is_each else "one in the first region"
                text += f", but the level needs {what}"
            text += f". {CUT_OFF}"
        return FailedCode.UNAVAILABLE, text


def is_replica(ring: RingMap, owner: NodeId, key: bytes) -> bool:
    """Whether a member takes the writes of this key."""
    return owner in ring.replicas(partition_of(key))


def why_not_here(state: NodeState, keys: Sequence[bytes]) -> NotAsked | None:
    """Why this node's own copy of these keys does not count for a read; ``None`` if it does.
    It may have lost writes (it is *in doubt*), or not have begun to copy the partition."""
    unfit = state.health.why_not(eligibility.COUNT, map(partition_of, keys))
    if unfit is None:
        return None
    return NotAsked.IN_DOUBT if unfit is eligibility.IN_DOUBT else NotAsked.DOWN


def quorum_of(
    state: NodeState, level: int, *owner_sets: tuple[NodeId, ...], is_read: bool = False
) -> Quorum:
    """The quorum of a request for keys with these owners. A write also goes to the owners that do
    not count for its level."""
    groups: list[Group] = []
    for owners in owner_sets:
        if state.ring.regional or type(owners) is JointOwners:
            # The ring has regions, or the partition is moving: there may be several groups.
            groups += state.needs(level, owners)
        else:
            groups.append((owners, replicas_needed(level, len(owners))))  # R or W
    if state.ring.regional and not is_read:
        # Add a group that needs no answers, so that the write is sent to all replicas.
        groups += [(replicas_of(owners), 0) for owners in owner_sets]
    return Quorum(*groups[0], groups[1:], state.ring.address_of)


class QuorumOperation[State: NodeState](PendingOperation[State]):
    """A request that this node coordinates: a get, a put, or a round of Paxos."""

    quorum = Quorum(NO_OWNERS, 0)  # before and between steps; no answer changes it

    def waits_for(self, peer: bytes) -> bool:
        """Whether this owner has neither answered nor failed."""
        quorum = self.quorum
        return peer in quorum.owners and peer not in quorum.yes and peer not in quorum.failed

    def _head(self, state: NodeState) -> tuple[int, int, int]:
        """The first fields of a message to an owner: request id, ring version and time left."""
        budget_ms = max(1, round((self.deadline - state.clock.monotonic()) * 1000))
        return self.id, state.ring.version, budget_ms

    def _end(self, code: FailedCode, detail: str) -> list[Effect]:
        self.done = self.has_failed = True
        return [answer(self.origin, self.quorum.failed_as(self.origin.id, code, detail))]
