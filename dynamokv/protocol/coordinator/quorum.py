"""Quorum counting: collects the answers to one request until its level is reached or out of reach.

Rules:
    - Only owners count, and each counts once. A duplicate acknowledgement, or one of a member that
      is no owner, must not complete a quorum.
    - A fallback replica counts in the place of one unreachable owner (a sloppy quorum). The two
      count once.
    - In a joint move, the level has to be reached among the owners and among the next owners. One
      answer may count for both. Otherwise a read could ask old owners only, while a write has
      already settled on the new ones.
    - With regions, ``ring/regions.py`` says which groups a level needs.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from enum import Enum
from itertools import chain

from dynamokv.protocol.base.effects import Coordinated, Effect, answer
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.base.ring_map import NO_OWNERS
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.ring.record import JointOwners, replicas_of
from dynamokv.ring.regions import CUT_OFF, Group, no_copies_in
from dynamokv.types import Consistency, NodeId, replicas_needed
from dynamokv.wire.messages import Failed, FailedCode
from dynamokv.wire.stored.keys import partition_of


class QuorumResult(Enum):
    """The state of a quorum."""

    PENDING = "pending"
    WON = "won"
    LOST = "lost"


# An enum member is looked up through its class each time, which costs more than the counting.
PENDING, WON, LOST = QuorumResult.PENDING, QuorumResult.WON, QuorumResult.LOST


class Quorum:
    """The answers of ``owners``, of which ``needed`` must be positive.

    Args:
        further: other groups that have to reach their own numbers as well.

    Attributes:
        groups: all groups, if there are several. ``owners`` are then the members of any of them.
        yes: owners that acknowledged, or whose fallback replica did.
        failed: by owner, why it will not answer.
        fallbacks: by owner, the fallback replica that acknowledged in its place.
        unreachable: owners that are not asked, because a fallback replica is asked instead.
        prefer_owners: do not count fallback replicas while the owners alone may still reach the
            level.
        short: owners that are not asked because their credit is used up.
    """

    __slots__ = (
        "failed",
        "fallbacks",
        "groups",
        "needed",
        "owners",
        "prefer_owners",
        "short",
        "unreachable",
        "yes",
    )

    def __init__(
        self, owners: Sequence[NodeId], needed: int, further: Sequence[Group] = ()
    ) -> None:
        self.groups: Sequence[Group] = ()
        if further:
            self.groups = ((owners, needed), *further)
            owners = tuple(dict.fromkeys(chain.from_iterable(group for group, _ in self.groups)))
        self.owners = owners
        self.needed = needed
        self.yes: list[NodeId] = []
        self.failed: dict[NodeId, str] = {}
        self.fallbacks: dict[NodeId, NodeId] = {}
        self.unreachable: Collection[NodeId] = ()
        self.prefer_owners = True
        self.short: list[NodeId] = []

    def add(self, owner: NodeId) -> None:
        """Count an acknowledgement. It overrides a failure reported earlier: the answer is the
        stronger evidence."""
        if owner in self.owners and owner not in self.yes:
            self.yes.append(owner)
            if self.failed:
                self.failed.pop(owner, None)

    def add_fallback(self, owner: NodeId, fallback: NodeId) -> None:
        """Count the acknowledgement of a fallback replica for this owner."""
        if owner in self.owners and owner not in self.yes:
            self.add(owner)
            self.fallbacks[owner] = fallback

    def fail(self, owner: NodeId, reason: str) -> None:
        """Record why this owner is not expected to answer."""
        if owner in self.owners and owner not in self.yes:
            self.failed[owner] = reason

    def leave_out(self, owner: NodeId, why_not: NotAsked) -> None:
        """Record that this owner is not asked at all."""
        if why_not is NotAsked.NO_CREDIT:
            self.short.append(owner)
        self.fail(owner, why_not.value)

    @property
    def result(self) -> QuorumResult:
        """Won with ``needed`` answers; lost when too few owners are left to reach that number.

        While ``prefer_owners`` is set, fallback replicas count only if the owners alone cannot
        reach it.
        """
        # The usual case is spelled out, because each answer comes here.
        is_met = self._is_met(self.yes) if self.groups else len(self.yes) >= self.needed
        if is_met and not (self.sloppy and self.prefer_owners and self._owners_may_suffice()):
            return WON
        # Several groups may be of different sizes, and one of them alone may be too small.
        uncertain = self.failed or self.groups
        if uncertain and not self.can_spare(self.failed):
            return LOST
        return PENDING if len(self.owners) >= self.needed else LOST

    @property
    def is_majority(self) -> bool:
        """Whether it needs more than half of the owners."""
        return 2 * self.needed > len(self.groups[0][0] if self.groups else self.owners)

    def missing(self, asked: Sequence[NodeId], others: Sequence[NodeId]) -> int:
        """How many of the other owners have to be asked, in their order, if those that were asked
        already answer."""
        if not self.groups:
            return self.needed - len(self.yes) - len(asked)
        expected = [*self.yes, *asked]
        counts = range(len(others))
        return next((n for n in counts if self._is_met([*expected, *others[:n]])), len(others))

    def can_spare(self, owners: Collection[NodeId]) -> bool:
        """Whether answers of all other owners are enough."""
        return self._is_met([owner for owner in self.owners if owner not in owners])

    def prefer(self, owners: list[NodeId]) -> None:
        """Sort owners: those that count in several groups come first."""
        if self.groups:
            owners.sort(key=lambda owner: -sum(owner in group for group, _ in self.groups))

    def _is_met(self, answered: Collection[NodeId]) -> bool:
        if not self.groups:
            return len(answered) >= self.needed
        return all(
            sum([owner in answered for owner in owners]) >= needed for owners, needed in self.groups
        )

    def _owners_may_suffice(self) -> bool:
        return self.can_spare([*self.failed, *self.unreachable])

    @property
    def sloppy(self) -> bool:
        return bool(self.fallbacks) and not self._is_met(
            [owner for owner in self.yes if owner not in self.fallbacks]
        )

    def replicas(self) -> list[bytes]:
        """The replicas that acknowledged; fallback replicas only if the quorum depends on them."""
        if not self.fallbacks:
            return list(self.yes)
        if self.sloppy:
            return [self.fallbacks.get(owner, owner) for owner in self.yes]
        return [owner for owner in self.yes if owner not in self.fallbacks]

    def failures(self) -> list[str]:
        """One line for each owner that failed, for error texts."""
        return [f"{owner.hex()[:8]} ({reason})" for owner, reason in self.failed.items()]

    def failed_as(self, id: int, code: FailedCode, detail: str) -> Failed:
        """The ``Failed`` answer to the request with this id, when it ends without reaching its
        level. Of several groups, it has the numbers of the one that lacks the most answers."""
        counts = [
            (needed, sum([owner in self.yes for owner in owners]))
            for owners, needed in self.groups or [(self.owners, self.needed)]
        ]
        needed, got = max(counts, key=lambda count: count[0] - count[1])
        return Failed(id, code, needed, got, self.failures(), detail)

    def why_not(self, state: NodeState) -> tuple[FailedCode, str]:
        """The error of a request that cannot start: ``OVERLOADED`` if credit is what is missing,
        else ``UNAVAILABLE``."""
        if self.short:
            return state.overloaded(state.load.credit.refusal(self.short))
        if not all(owners for owners, _ in self.groups or [(self.owners, 0)]):
            return FailedCode.UNAVAILABLE, no_copies_in(state.ring.topology, state.ring.region)
        asked = len(self.owners) - len(self.failed)
        text = f"only {asked} of {len(self.owners)} owners can answer"
        abroad = state.ring.abroad.intersection(self.owners)
        if abroad and state.peers.up.isdisjoint(abroad):
            # The owners here may be as many as the error says are needed.
            if shares := [n / len(it) for it, n in self.groups if n and abroad.issuperset(it)]:
                is_each = max(shares) > 0.5
                what = "a majority in each region" if is_each else "one in the first region"
                text += f", but the level needs {what}"
            text += f". {CUT_OFF}"
        return FailedCode.UNAVAILABLE, text


def is_for(state: NodeState, owner: NodeId, key: bytes) -> bool:
    """Whether a member takes the writes of this key."""
    return owner in state.ring.replicas(partition_of(key))


def why_not_here(state: NodeState, keys: Sequence[bytes]) -> NotAsked | None:
    """Why this node's own copy of these keys does not count for a read; ``None`` if it does."""
    unfit = state.health.why_not(eligibility.COUNT, map(partition_of, keys))
    if unfit is None:
        return None
    return NotAsked.IN_DOUBT if unfit is eligibility.IN_DOUBT else NotAsked.DOWN


def meets_quorum_reads(state: NodeState, level: int, *owner_sets: tuple[NodeId, ...]) -> bool:
    """Whether a read at ``QUORUM`` has to see a write at this level."""
    if state.ring.abroad and level == Consistency.LOCAL_QUORUM:
        return any(state.ring.abroad.isdisjoint(replicas_of(owners)) for owners in owner_sets)
    return any(2 * replicas_needed(level, len(owners)) >= len(owners) for owners in owner_sets)


def quorum_of(
    state: NodeState, level: int, *owner_sets: tuple[NodeId, ...], is_read: bool = False
) -> Quorum:
    """The quorum of a request for keys with these owners. A write also goes to the owners that do
    not count for its level."""
    groups: list[Group] = []
    for owners in owner_sets:
        if state.ring.regional or type(owners) is JointOwners:
            groups += state.needs(level, owners)
        else:
            groups.append((owners, replicas_needed(level, len(owners))))
    if state.ring.regional and not is_read:
        groups += [(replicas_of(owners), 0) for owners in owner_sets]
    return Quorum(*groups[0], groups[1:])


class QuorumOperation(Coordinated):
    """What gets, puts and atomic requests share as a ``PendingOperation``."""

    is_light = replied = done = has_failed = no_room = False
    epoch = 0
    quorum = Quorum(NO_OWNERS, 0)  # before and between steps; no answer changes it

    def waits_for(self, peer: bytes) -> bool:
        """Whether this owner has neither answered nor failed."""
        quorum = self.quorum
        return peer in quorum.owners and peer not in quorum.yes and peer not in quorum.failed

    def _head(self, state: NodeState) -> tuple[int, int, int]:
        """The first fields of a message to an owner."""
        budget_ms = max(1, round((self.deadline - state.clock.monotonic()) * 1000))
        return self.id, state.ring.version, budget_ms

    def _end(self, code: FailedCode, detail: str) -> list[Effect]:
        self.done = self.has_failed = True
        return [answer(self.origin, self.quorum.failed_as(self.origin.id, code, detail))]
