"""What all operations on atomic keys share: each step asks the owners, and counts their answers."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from dynamokv.protocol.coordinator.quorum import Quorum, quorum_of
from dynamokv.protocol.effects import Effect, Origin, Send
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.ownership import NO_OWNERS
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import atomic
from dynamokv.wire import record as records
from dynamokv.wire.atomic import Register
from dynamokv.wire.keys import partition_of


def latest(record: bytes) -> Register | None:
    """The register that counts in a record; None if there is none."""
    value = records.only_value(record)
    if value is not None:
        with suppress(ValueError):
            return atomic.decode(value)
        return None
    found: list[tuple[bytes, int, Register]] = []
    for version in records.decode(record).versions if record else ():
        with suppress(ValueError):
            register = atomic.decode(version.value)
            found.append((register.term, version.dot.time, register))
    return max(found)[2] if found else None


def own_term(state: NodeState, key: bytes) -> bytes:
    """The term under which this node coordinates requests for a key."""
    assert state.topology is not None
    partition = partition_of(key)
    return state.terms.own(partition, state.topology.versions[partition], state.actor)


class AtomicSteps:
    """The steps of one operation.

    Attributes:
        quorum: of the present step.
        spare: claims for owners that are not needed as long as the others answer.
        proposed: something was proposed, so the operation may take effect.
    """

    is_light = True

    def __init__(self, id: int, origin: Origin, deadline: float, new_id: Callable[[], int]) -> None:
        self.id = id
        self._new_id = new_id
        self.origin = origin
        self.deadline = self.turn = deadline
        self.replied = self.done = self.proposed = False
        self.epoch = 0
        self.quorum = Quorum(NO_OWNERS, 0)
        self.spare: list[Send] = []

    def waits_for(self, peer: bytes) -> bool:
        """Whether this owner has neither answered nor failed."""
        quorum = self.quorum
        return peer in quorum.owners and peer not in quorum.yes and peer not in quorum.failed

    def _begin(self, state: NodeState, owners: tuple[NodeId, ...]) -> list[NodeId]:
        """Begin a step: no earlier answer counts for it. Returns the other owners that can be
        asked."""
        if self.quorum.owners:
            self.id = self._new_id()
        self.spare = []
        self.quorum = quorum = quorum_of(Consistency.QUORUM, owners)
        others = [owner for owner in quorum.owners if owner != state.node_id]
        for owner in others:
            if why_not := state.why_not(owner):
                quorum.leave_out(owner, why_not)
        return [owner for owner in others if owner not in quorum.failed]

    def _head(self, state: NodeState) -> tuple[int, int, int]:
        """The first fields of a message to an owner."""
        budget_ms = max(1, round((self.deadline - state.clock.monotonic()) * 1000))
        return self.id, state.version, budget_ms

    def _ask_others(self) -> list[Effect]:
        """Send the claim to the owners that were not needed so far."""
        claims, self.spare = self.spare, []
        return [*claims]
