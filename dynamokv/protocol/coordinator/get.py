"""Quorum reads and read repair: asks as few owners as the level needs, merges their answers, then
updates stale replicas.

Rules:
    - The coordinator counts its own copy, and sends digests of it to the other owners. The usual
      answer is "same", which carries no data.
    - The first requests go to as many owners as the level needs, and to owners that returned
      recently, which may have missed writes.
    - It prefers near owners that have lately answered soonest, then those of its own zone
      (``ProcessState.read_order``).
    - If an answer is late, the read is hedged: one more owner is asked for each missing answer,
      within a budget (``overload/hedging.py``).
    - A read never waits for an owner that is known to be down. Owners that are slow, or whose
      answers are overdue, are asked last.
    - An answer that would exceed the message limit holds only the first records. The reply ends
      where the shortest answer ends, and the client requests the rest.
    - The reply is the merge of all answers. Each replica that answered with less is then sent the
      merged record, this node's own store included. Once all replicas agree, reads cause no repair.
    - Records from other owners are filtered by the deletion horizon, compared with this node's
      copy: below the horizon, what the copy lacks was deleted. If the horizon rises during the
      read, the local copy is read again. The older copy lacks records that arrived since, and they
      would pass for deleted.
    - All requests of an attempt carry the version under which it chose its owners. Under a later
      one, an owner that has left since would answer, and count.
    - A read that needs only this node's copy waits for the grace period after a start. That copy
      may be an older one, and no witness has had the time to say so
      (``repair/recovery/witnesses.py``).
"""

from __future__ import annotations

from itertools import repeat
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import LOCAL, Effect, Origin, Send, answer
from dynamokv.protocol.coordinator.operation import FastOperation
from dynamokv.protocol.coordinator.quorum import (
    Quorum,
    QuorumOperation,
    QuorumResult,
    quorum_of,
    why_not_here,
)
from dynamokv.protocol.coordinator.read_repair import repair
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.types import NodeId
from dynamokv.wire.messages import (
    FailedCode,
    Fetch,
    Fetched,
    GetDone,
    GetRequest,
    Message,
)
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.context import seal_of
from dynamokv.wire.stored.keys import partition_of

RETRY_SECONDS: Final = 0.01
"""How often a read looks whether the grace period is over."""


def seals_of(state: NodeState, keys: list[bytes], found: list[bytes]) -> list[bytes]:
    """The checksums of the contexts of these records, which may be fewer than the keys."""
    assert state.ring.topology is not None
    contexts = map(records.context_bytes, found)
    return [*map(seal_of, contexts, keys, repeat(state.ring.topology.context_key))]


class GetOp(QuorumOperation):
    """One ``GetRequest``. All of its keys have the same owners, unless these change meanwhile.

    Attributes:
        turn: when the next hedge is due, in the clock's monotonic seconds.
        backoff: seconds to wait between two hedges; it doubles each time.
        local: this node's records, if it is an owner and could read them.
        raised: how often horizons had risen when ``local`` was read.
        answers: by owner, the records that it holds.
        waiting: owners that were asked and have not answered.
        spare: owners that may still be asked, the preferred ones first.
        mixed: the keys have different owners.
        version: of the requests of this attempt.
        is_early: it waits for the end of the grace period.
    """

    request: GetRequest
    is_early = False

    def __init__(self, id: int, origin: Origin, request: GetRequest, now: float) -> None:
        super().__init__(id, origin, request, now)
        self.turn = self.backoff = 0.0
        self.version = 0
        self.hedged = self.mixed = False
        self.keys: list[bytes] = []
        self.local: list[bytes] | None = None
        self.raised = 0
        self.answers: dict[NodeId, list[bytes]] = {}
        self.waiting: list[NodeId] = []
        self.spare: list[NodeId] = []

    @classmethod
    def take_over(
        cls,
        state: NodeState,
        fast: FastOperation,
        quorum: Quorum,
        found: list[bytes],
        *,
        version: int,
        raised: int,
        hedge_delay: float,
    ) -> GetOp:
        """Continue a get of the fast path, which has ``found`` records here and sent digests."""
        get = cls(fast.id, fast.origin, fast.request, fast.began)
        get.epoch, get.version, get.raised = fast.epoch, version, raised
        get.keys, get.quorum, get.waiting = fast.keys, quorum, [*fast.asked]
        get.local = get.answers[state.node_id] = found
        get.spare = [it for it in fast.owners if it not in (state.node_id, *fast.asked)]
        get.backoff, get.turn = hedge_delay, fast.turn
        return get

    def start(self, state: NodeState) -> list[Effect]:
        """Read the local copy if this node is an owner, and ask the other owners."""
        if self.replied:
            # The client has its answer. Only the repair is left, and the next read does that as
            # well.
            self.done = True
            return []
        if self.epoch:
            # A restart under other owners. Earlier answers must not count for it.
            self.id = state.new_id()
        self.epoch, self.version = state.ring.epoch, state.ring.version
        self.keys, owners = state.ring.locate_all(self.request.names)
        owner_sets = state.ring.owner_sets(self.keys) if owners is None else (owners,)
        self.mixed = len(owner_sets) > 1
        self.quorum = quorum = quorum_of(state, self.request.level, *owner_sets, is_read=True)
        self.answers, self.waiting, self.local = {}, [], None
        self.is_early = (
            quorum.needed == 1
            and state.node_id in quorum.owners
            and state.health.why_not(eligibility.READ_ALONE) is eligibility.JUST_STARTED
        )
        if self.is_early:
            quorum.fail(state.node_id, eligibility.JUST_STARTED)
            self.turn = state.clock.monotonic() + RETRY_SECONDS
            return []
        spare: list[NodeId] = []
        for owner in quorum.owners:
            if owner == state.node_id:
                if why_not := why_not_here(state, self.keys):
                    quorum.leave_out(owner, why_not)
                else:
                    self._read_here(state)
            elif why_not := state.why_not(owner):
                quorum.leave_out(owner, why_not)
            else:
                spare.append(owner)
        if quorum.result is QuorumResult.LOST:
            return self._end(*quorum.why_not(state))
        hedging, now = state.load.hedging, state.clock.monotonic()
        self.spare = state.read_order(spare, state.requests.read_turn, now)
        quorum.prefer(self.spare)
        missing, late = quorum.missing((), self.spare), now - hedging.delay
        credit = state.load.credit
        if (
            state.peers.slow
            or missing > 1
            or (missing and credit.is_behind(self.spare[0], late, now))
        ):
            self.spare.sort(
                key=lambda owner: (credit.is_behind(owner, late, now), owner in state.peers.slow)
            )
            # In a joint move, owners that count for only one group may have come first now.
            missing = quorum.missing((), self.spare)
        effects = self._ask(state, missing)
        self.backoff = state.load.hedge_delay(self.waiting)
        self.turn = now + self.backoff
        if state.peers.returned:
            returned = state.peers.recently_returned(now)
            self.spare.sort(key=lambda owner: owner not in returned)
            effects += self._ask(state, sum(owner in returned for owner in self.spare))
        if self.waiting:
            state.requests.read_turn += 1
            hedging.budget.earn()
        return effects + self._settle(state)

    def _read_here(self, state: NodeState) -> bool:
        """Read the local copy; False if the store cannot."""
        visible = state.reader.visible
        try:
            local = [visible(key) or records.ABSENT for key in self.keys]
        except StorageError as error:
            # This counts like an owner that is down: the other owners still have the records.
            state.health.on_failed_read(map(partition_of, self.keys))
            self.quorum.fail(state.node_id, str(error)[: limits.TEXT_BYTES_MAX])
            return False
        if self.mixed:
            local = self._without_leftovers(state, state.node_id, local)
        self.local = self.answers[state.node_id] = local
        self.raised = state.horizons.raised
        self.quorum.add(state.node_id)
        return True

    def _reread_local(self, state: NodeState) -> bool:
        """Read the local copy again after a horizon rose, and filter the earlier answers by it;
        False if the store cannot."""
        before, shown = self.local, self.answers.copy()
        if not self._read_here(state):
            return False
        assert self.local is not None
        for owner, found in shown.items():
            # An answer that equalled the old copy equals the new one, except for records that were
            # deleted and collected since.
            same = found is before
            self.answers[owner] = self.local if same else self._filter_deleted(state, found)
        return True

    def _without_leftovers(
        self, state: NodeState, owner: NodeId, found: list[bytes]
    ) -> list[bytes]:
        """An owner's records, without those of keys that only others own. It may have left their
        partitions, and still hold values that were deleted since."""
        return [
            record if owner in state.ring.replicas(partition_of(key)) else records.ABSENT
            for key, record in zip(self.keys, found, strict=False)
        ]

    def _filter_deleted(self, state: NodeState, shown: list[bytes]) -> list[bytes]:
        assert self.local is not None
        believe = state.horizons.believe
        pairs = zip(self.keys, shown, self.local, strict=False)
        return [believe(key, record, held) for key, record, held in pairs]

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect]:
        """Count an owner's answer, if it can be used."""
        owner = NodeId(peer)
        if owner not in self.waiting:
            return []
        self.waiting.remove(owner)
        risen = self.local is not None and self.raised != state.horizons.raised
        if risen and self.version != state.ring.version:
            # The partition may have moved, and this node may have deleted its copy.
            return self.start(state)
        if risen and not self._reread_local(state):
            return self._replace(
                state,
                owner,
                "its answer cannot be checked, because the coordinator's own copy is unreadable",
            )
        # "DigestMatch" answers digests, and digests are sent only if there is a local copy.
        found = self.local
        if type(message) is Fetched:
            found = message.records
            try:
                for record in filter(None, found):
                    records.check(record)
            except ValueError as error:
                state.counters["poison_records"] += 1
                return self._replace(state, owner, f"sent a damaged record: {error}")
        if found is None or not 0 < len(found) <= len(self.keys):
            return self._replace(state, owner, "sent an unexpected reply")
        if self.mixed:
            found = self._without_leftovers(state, owner, found)
        if self.local is not None and found is not self.local and state.horizons.adopted:
            found = self._filter_deleted(state, found)
        self.answers[owner] = found
        self.quorum.add(owner)
        return self._settle(state)

    def on_failure(
        self, state: NodeState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        """Ask another owner instead of this one."""
        if peer not in self.waiting:
            return []
        self.waiting.remove(NodeId(peer))
        return self._replace(state, NodeId(peer), reason)

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        """Before the deadline: hedge each late answer within the budget, and double the delay to
        the next hedge. At the deadline: fail, or repair with the answers so far if the client has
        its reply."""
        if now < self.deadline:
            if self.is_early:
                return self.start(state)
            self.backoff *= 2
            self.turn = now + self.backoff * (1 + state.rng.random())
            state.peers.late.update(dict.fromkeys(self.waiting))
            missing = 0 if self.replied else self.quorum.missing((), self.spare)
            hedges = state.load.hedging.budget.spend(min(missing, len(self.spare)))
            self.hedged = self.hedged or hedges > 0
            state.counters["hedged_reads"] += hedges
            return self._ask(state, hedges)
        for owner in self.waiting:
            self.quorum.fail(owner, "no answer in time")
        self.waiting = []
        if self.replied:
            return self._repair(state)
        return self._end(FailedCode.READ_FAILED, "")

    def waits_for(self, peer: bytes) -> bool:
        """Whether this owner was asked and has not answered."""
        return peer in self.waiting

    def _ask(self, state: NodeState, count: int) -> list[Effect]:
        asked, self.spare = self.spare[: max(0, count)], self.spare[max(0, count) :]
        if not asked:
            return []
        self.waiting += asked
        budget_ms = max(1, round((self.deadline - state.clock.monotonic()) * 1000))
        digests = [] if self.local is None else [records.digest(record) for record in self.local]
        message = Fetch(self.id, self.version, budget_ms, self.keys, digests)
        return [Send(owner, message) for owner in asked]

    def _replace(self, state: NodeState, owner: NodeId, reason: str) -> list[Effect]:
        self.quorum.fail(owner, reason)
        missing = self.quorum.missing(self.waiting, self.spare)
        return self._ask(state, missing) + self._settle(state)

    def _settle(self, state: NodeState) -> list[Effect]:
        if not self.replied:
            result = self.quorum.result
            if result is QuorumResult.PENDING:
                return []
            if result is QuorumResult.LOST:
                return self._end(FailedCode.READ_FAILED, "")
        effects = [] if self.replied else self._reply(state)
        # The repair does not wait for the late answer of a hedged read. It does wait for a peer
        # that just returned, which may have missed writes.
        if not self.waiting or (self.hedged and not state.peers.returned):
            effects += self._repair(state)
        return effects

    def _unanimous(self) -> bool:
        return all(answered is self.local for answered in self.answers.values())

    def _joined(self) -> list[bytes]:
        """The merge of all answers, key by key, as far as the shortest one goes."""
        answers = iter(self.answers.values())
        joined = next(answers)
        for answered in answers:
            if answered is joined:
                continue
            joined = [
                records.join_records(held, other) if other else held
                for held, other in zip(joined, answered, strict=False)
            ]
        return joined

    def _reply(self, state: NodeState) -> list[Effect]:
        joined = self._joined()
        if self.origin.peer != LOCAL:
            joined = records.fitting(joined)
        self.replied = True
        is_regional = self.request.level in state.ring.regional
        if state.leases.leased and self.quorum.is_majority and not is_regional:
            state.leases.after_read(self.began, self.keys, joined, self.quorum.yes)
        seals = seals_of(state, self.keys, joined) if self.request.sealed else []
        replicas: list[bytes] = list(self.quorum.yes)
        done = GetDone(self.origin.id, self.epoch, self.quorum.needed, replicas, joined, seals)
        return [answer(self.origin, done)]

    def _repair(self, state: NodeState) -> list[Effect]:
        """Read repair, the last step: send the merged records to each replica that answered with
        less."""
        self.done = True
        if self._unanimous():
            return []
        return repair(state, self.keys, self._joined(), self.answers)
