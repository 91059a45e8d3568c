"""Removal of evicted and expired values from all owners, by requests that a member makes itself.

An owner cannot just drop its row, because repair would bring the value back from the others. And an
ordinary delete could destroy a value that was written after the eviction had chosen its victim. So
a removal leaves a tombstone that replaces exactly the chosen version.

The *victims* are values that have expired, or are *marked*: the application wrote them with a
prefix that says "cache entry". The caller passes them to ``begin``, and calls ``poll`` until
``victims`` is empty.

The removal of an ordinary key builds on two rules of the store:

1. Each version is named by a *dot*, its writer's id and time. A *touch* extends a version's expiry
   and keeps its dot, so two copies with the same dot may differ. Their merge keeps the copy that
   expires later, where an expiry of 0 means never. In a tie, it keeps the tombstone.
2. A record that has only tombstones and expired values is dropped (*collected*) once all times in
   it are below the partition's *horizon*. The horizon is a time on which the owners agree, and they
   raise it only while they hold the same records.

Rules:
    - A marked atomic key gets a delete with the condition that it still has the chosen version. An
      unmarked atomic key gets a delete whose condition never holds. That is enough, because any
      request makes the key's coordinator erase a value that has expired by the coordinator's clock.
      A value that was touched meanwhile has not expired, and stays.
    - An ordinary value becomes a tombstone *with the value's own dot*. A tombstone with a new dot
      would hide a concurrent write, as a delete does. Dropping the version without any tombstone
      would uncover an older sibling.
    - The tombstone of a marked value never expires, so it wins every merge with that value. The
      tombstone of an unmarked value expires 1 ms after the value. So it wins against the value, but
      loses if the value was touched meanwhile.
    - This member adds a new time of its own to the record's context (its version vector). So the
      tombstone is collected only after the horizon has risen again, which requires that all owners
      have the tombstone.
    - If the value expires, that new time must not make the record collectable later than it was. An
      owner that has already collected the value refuses the tombstone, whose dot is below its
      horizon. If the other owners kept the tombstone until a later horizon, the owners' records
      would differ, so the horizon would never rise again.
    - Nobody reads the answers to the requests. ``poll`` finds their results in this member's store.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from dynamokv.causality.vector_clock import KeyState, Version
from dynamokv.protocol.base.effects import LOCAL, Effect, Origin
from dynamokv.protocol.coordinator.new_versions import NewVersion
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.coordinator.retries import BACKGROUND_TICKETS
from dynamokv.protocol.coordinator.write_set import WriteSet
from dynamokv.protocol.extensions.eviction.candidates import Candidate
from dynamokv.protocol.extensions.eviction.sampling import is_unchanged
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.store import ReplicaStore
from dynamokv.records import record as records
from dynamokv.records.horizon_rules import collectable_at
from dynamokv.records.keys import partition_of
from dynamokv.records.registers import latest
from dynamokv.types import Consistency
from dynamokv.wire.messages import PutRequest, atomic
from dynamokv.wire.messages.atomic import Action, AtomicBatch, AtomicRequest

VICTIMS_MAX: Final = 64
"""The most values in one removal. Removing them keeps an owner busy for a few milliseconds."""

BUDGET_MS: Final = 1000

POLL_SECONDS: Final = 0.002
"""Time between two checks whether a removal has ended."""


def conditional_delete(state: NodeState, name: bytes, *, expected: int) -> AtomicRequest:
    """The request that deletes an atomic key if it has the version ``expected``.

    With ``expected=0``, the delete applies only if the key has no value, so it never deletes
    anything itself. It only starts a Paxos round, which removes a value that has expired or was
    cleared.
    """
    return AtomicRequest(
        id=0,
        version=0,
        budget_ms=BUDGET_MS,
        names=[name],
        action=Action.WRITE,
        content=b"",
        expected=expected,
        ttl_ms=0,
        keeps_expiry=False,
        token=atomic.dated_token(state.clock.wall_ms(), state.rng.randbytes(atomic.UNIQUE_BYTES)),
        again=False,
    )


def batch_of(requests: list[AtomicRequest]) -> AtomicBatch:
    """These requests as one. Their keys need the same owners and the same coordinator."""
    return AtomicBatch(
        id=0,
        version=0,
        budget_ms=BUDGET_MS,
        names=[it.names[0] for it in requests],
        calls=[*map(atomic.encode_call, requests)],
    )


class Remover:
    """Removes one list of victims at a time.

    Args:
        coordinate: begins a request of this process.
        may_write: whether this member may coordinate writes now.

    Attributes:
        victims: the values of the removal in progress; empty if there is no such removal.
        changed: how many victims of the last removal are gone, or were written meanwhile.
    """

    def __init__(
        self,
        state: ExtendedState,
        pending: PendingRequests[ExtendedState],
        coordinate: Callable[[Origin, Any], list[Effect]],
        may_write: Callable[[], bool],
    ) -> None:
        self.victims: Sequence[Candidate] = ()
        self.changed = 0
        self._state = state
        self._pending = pending
        self._coordinate = coordinate
        self._may_write = may_write
        # The tickets of the requests that were sent, and when the last of them times out.
        self._tickets: list[int] = []
        self._deadline = 0.0
        self._may_repeat_deletes = False  # atomic deletes may still be repeated one by one
        self._is_cold = False  # the victims' rows were not in memory, so ``begin`` is repeated

    def begin(self, victims: Sequence[Candidate], now: float) -> list[Effect]:
        """Send the requests, in batches. A victim with a ``version`` is an atomic key."""
        self.victims = victims
        # If this member may not write, nothing is sent, and ``poll`` finds the victims unchanged.
        may_write = self._may_write()
        self._may_repeat_deletes = may_write
        self._is_cold = not self._has_rows()
        if not may_write or self._is_cold:
            return []
        effects: list[Effect] = []
        for part in self._groups([it for it in victims if it.version]):
            batch = batch_of([*map(self._delete, part)])
            effects += self._coordinate(self._origin(now), batch)
        for part in self._groups([it for it in victims if not it.version]):
            effects += self._free(part, now)
        return effects

    def poll(self, now: float) -> list[Effect]:
        """End the removal if its requests have ended, and the store has their writes."""
        state = self._state
        if self._is_cold:
            return self.begin(self.victims, now)
        # ``is_changing`` says whether a write in a range of rows is on its way to the disk. The
        # range up to ``key + b"\0"`` has only that key.
        is_running = now < self._deadline and (
            any(ticket in self._pending.by_ticket for ticket in self._tickets)
            or any(state.reader.is_changing(it.key, it.key + b"\0") for it in self.victims)
        )
        if is_running or not self._has_rows():
            return []
        self._tickets = []
        left = [it for it in self.victims if is_unchanged(state.store, it)]
        if self._may_repeat_deletes and (again := [it for it in left if it.version]):
            # A batch is refused as a whole, for example if its coordinator has no ballot yet.
            self._may_repeat_deletes = False
            effects: list[Effect] = []
            for request in map(self._delete, again):
                effects += self._coordinate(self._origin(now), request)
            return effects
        wall_ms = state.clock.wall_ms()
        for victim in self.victims:
            if victim not in left and _has_no_value(state.store, victim):
                state.counters["expired_freed" if victim.has_expired(wall_ms) else "evicted"] += 1
        self.changed = len(self.victims) - len(left)
        self.victims = ()
        return []

    def _has_rows(self) -> bool:
        """Whether the victims' rows are in memory. If not, they are fetched."""
        return self._state.reader.working_set.has([it.key for it in self.victims])

    def _groups(self, victims: list[Candidate]) -> list[list[Candidate]]:
        """Group the victims by their owners, and atomic keys also by their coordinator, so that
        each group can be sent as one batch."""
        groups = dict[object, list[Candidate]]()
        for victim in victims:
            name = victim.name
            coordinator = self._state.proposer.coordinator_of(name) if victim.version else None
            _, owners = self._state.ring.locate(name)
            groups.setdefault((owners, coordinator), []).append(victim)
        return [*groups.values()]

    def _origin(self, now: float) -> Origin:
        """The origin of one more request, with a ticket that no caller waits for."""
        self._deadline = now + BUDGET_MS / 1000
        # ``BACKGROUND_TICKETS`` is negative. Tickets below it belong to the member's own requests,
        # so they never equal a caller's ticket.
        self._tickets.append(BACKGROUND_TICKETS - self._state.new_id())
        return Origin(LOCAL, self._tickets[-1])

    def _delete(self, victim: Candidate) -> AtomicRequest:
        """The delete of an atomic key."""
        expected = victim.version if victim.is_marked else 0
        return conditional_delete(self._state, victim.name, expected=expected)

    def _free(self, victims: list[Candidate], now: float) -> list[Effect]:
        """Turn the values of ordinary keys with the same owners into tombstones."""
        state = self._state
        names = [it.name for it in victims]
        # A member must not coordinate while its disk refuses writes, or if it may have lost writes.
        if state.health.why_not(eligibility.COORDINATE, [partition_of(it.key) for it in victims]):
            return []
        owners = state.ring.locate(names[0])[1]
        has_majority = 2 * len(state.peers.up.intersection(owners)) > len(owners)
        level = Consistency.QUORUM if has_majority else Consistency.ONE
        request = PutRequest(
            id=0,
            version=0,
            budget_ms=BUDGET_MS,
            level=level,
            sloppy=False,
            delete=True,
            ttl_ms=0,
            names=names,
            values=[b""] * len(names),
            contexts=[],
        )
        operation = FreeOp(state.new_id(), self._origin(now), request, now)
        operation.victims = victims
        return self._pending.start(operation, now)


class FreeOp(PutOp):
    """The put that turns the values of ordinary keys into tombstones. Unlike other puts without a
    context, it is never repeated to replace versions that other owners report."""

    victims: Sequence[Candidate] = ()

    def _create_versions(self, state: NodeState, keys: list[bytes]) -> WriteSet:
        """The hook by which ``PutOp`` gets the records that it stores and sends to the other
        owners. A victim is left out if it has changed since it was chosen, or if its full record
        cannot be read."""
        freed = []
        made = []
        for victim in self.victims:
            if is_unchanged(state.store, victim) and (held := state.store.peek(victim.key)):
                versions, context = records.decode(held)
                tombstones = tuple([_tombstone(it, is_marked=victim.is_marked) for it in versions])
                # Add a new time of this member to the context. ``ends`` is the lowest horizon at
                # which the old record can be collected, or ``None`` for never. The new time has to
                # stay below ``ends``, or it would postpone that collection.
                time = state.dots.mint(context)
                if (ends := collectable_at(held)) is not None:
                    time = min(time, ends - 1)
                context = {**context, state.dots.actor: time}
                freed.append(victim.key)
                made.append(NewVersion(records.encode(KeyState(tombstones, context)), token=b""))
        # No caller needs a context (``token``), and ``None`` says that the put is never repeated.
        return WriteSet(freed, made, None)


def _tombstone(version: Version, *, is_marked: bool) -> Version:
    if version.tombstone:
        return version
    return Version(
        version.dot,
        value=b"",
        tombstone=True,
        expires_ms=0 if is_marked else version.expires_ms + 1,
    )


def _has_no_value(store: ReplicaStore, victim: Candidate) -> bool:
    """Whether the victim's row now holds a tombstone. This serves only the statistics. A row that
    is absent or unreadable does not count, because it does not show that the removal has worked."""
    record = store.peek(victim.key)
    if not record:
        return False
    if victim.version:
        register = latest(record)
        return register is not None and not register.content
    return all(it.tombstone for it in records.versions_without_values(record))
