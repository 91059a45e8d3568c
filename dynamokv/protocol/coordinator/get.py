"""A get at its coordinator, as in section 4.5 of the Dynamo paper.

The coordinator asks the key's *owners*, the N members that store it, and waits for R answers. The
request's consistency *level* says what R is. It replies with all versions that are causally
unrelated, and then updates the replicas that answered with less (read repair).

Unlike the paper, it asks only R owners at first, itself included. If an answer is late, it asks one
more (a hedged request). It sends digests of its own copy, so the usual answer carries no data.

The table of pending requests calls ``start`` and the ``on_`` methods. They do no I/O, but return
effects, which the runtime carries out. A *record* holds a key's versions and their version vector.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from itertools import repeat
from typing import Final

from dynamokv.ports import WouldBlock
from dynamokv.protocol.base.effects import LOCAL, Effect, Send, answer
from dynamokv.protocol.coordinator.operation import FastOperation
from dynamokv.protocol.coordinator.quorum import (
    LOST,
    WON,
    Quorum,
    QuorumOperation,
    quorum_of,
    why_not_here,
)
from dynamokv.protocol.coordinator.read_repair import repair
from dynamokv.protocol.coordinator.read_set import ReadSet
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.types import NodeId
from dynamokv.wire.messages import FailedCode, GetDone, GetRequest, Message
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.context import seal_of

RETRY_SECONDS: Final = 0.01
"""How often a read checks whether the *grace period* is over: the short time after its start in
which a node does not answer reads from its own copy alone."""


class GetStage(Enum):
    """The progress of a get. An ordinary one goes through the first two stages."""

    COLLECT = "it waits for R answers"
    REPAIR = "the client has its reply, and further answers serve the read repair"
    GRACE = "it waits for the end of the grace period after this node's start, or for cold rows"


COLLECT, REPAIR, GRACE = GetStage


class GetOp(QuorumOperation[NodeState]):
    """One ``GetRequest``. All of its keys have the same owners, unless these change meanwhile.

    Attributes:
        reads: the keys, and the records that each owner has answered with.
        waiting: owners that were asked and have not answered.
        spare: owners that may still be asked, the preferred ones first.
        version: the version of the ring under which this attempt chose its owners.
        turn: when the next hedge is due, in the clock's monotonic seconds.
        backoff: seconds between two hedges; it doubles each time.
        hedges: how many were sent.
    """

    request: GetRequest
    reads: ReadSet
    waiting: list[NodeId]
    spare: list[NodeId]
    stage, version, backoff, hedges = COLLECT, 0, 0.0, 0
    _new_reads: Callable[..., ReadSet] = ReadSet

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
        """Continue a get that began on the fast path, the cheaper code for a healthy ring.

        It has read the local records ``found``, and sent their digests. ``raised`` counts the
        advances of tombstone collection until then; after another, the local copy is read again.
        """
        get = cls(fast.id, fast.origin, fast.request, fast.began)
        get.epoch, get.version, get.quorum = fast.epoch, version, quorum
        get.reads, get.waiting = ReadSet(fast.keys, quorum, is_split=False), [*fast.asked]
        get.reads.add_local(state.node_id, found, raised)
        get.spare = [it for it in fast.owners if it not in (state.node_id, *fast.asked)]
        get.backoff, get.turn = hedge_delay, fast.turn
        return get

    # --- 1. Read the local copy, and ask other owners ---------------------------------------------

    def start(self, state: NodeState) -> list[Effect]:
        """Begin the get. It is called again when the owners have changed."""
        if self.stage is REPAIR:
            self.done = True  # The client has its reply. Leave the repair to the next read.
            return []
        if self.epoch:  # It has started before.
            self.id = state.new_id()  # Answers to the earlier attempt must not count.
        # The epoch counts all changes of the topology. The version is its last change of owners.
        self.epoch, self.version = state.ring.epoch, state.ring.version
        keys, owners = state.ring.locate_all(self.request.names)
        owner_sets = state.ring.owner_sets(keys) if owners is None else (owners,)
        self.quorum = quorum = quorum_of(state, self.request.level, *owner_sets, is_read=True)
        self.reads = self._new_reads(keys, quorum, is_split=owners is None)
        self.stage, self.waiting, now = COLLECT, [], state.clock.monotonic()
        is_alone = quorum.needed == 1 and state.node_id in quorum.owners
        if is_alone and state.health.why_not(eligibility.READ_ALONE) is eligibility.JUST_STARTED:
            # This node may have started from an old disk, and no peer has had the time to say so.
            quorum.fail(state.node_id, eligibility.JUST_STARTED)
            self.stage, self.turn = GRACE, now + RETRY_SECONDS
            return []
        peers: list[NodeId] = []
        for owner in quorum.owners:
            is_local = owner == state.node_id
            if why_not := why_not_here(state, keys) if is_local else state.why_not(owner):
                quorum.leave_out(owner, why_not)
            elif not is_local:
                peers.append(owner)
            elif self._is_cold(state, self.reads.read_local):
                self.stage, self.turn = GRACE, now + RETRY_SECONDS
                return []
        if quorum.result is LOST:
            return self._lose(state, *quorum.why_not(state))
        return self._ask_first(state, peers, now) + self._advance(state)

    def _is_cold(self, state: NodeState, read: Callable[[NodeState], object]) -> bool:
        """Read the local copy. Only the first step of a get is repeated by the runtime, so a later
        one learns from the result that its rows are being fetched."""
        try:
            state.reader.working_set.attempt(read, state)
        except WouldBlock:
            if state.reader.working_set.may_retry:
                raise
            self.quorum.fail(state.node_id, "waits for its disk")
            return True
        return False

    def _ask_first(self, state: NodeState, peers: list[NodeId], now: float) -> list[Effect]:
        """Ask as many of these owners as R needs, and set the timer for a hedge."""
        quorum, load, slow = self.quorum, state.load, state.peers.slow
        # Near owners that have lately answered soonest come first. Equal ones take turns.
        self.spare = spare = state.read_order(peers, state.requests.read_turn, now)
        quorum.prefer(spare)
        # How many of the spare owners have to be asked, given that no answer is awaited yet.
        missing, late = quorum.missing((), spare), now - load.hedging.delay
        if slow or missing > 1 or (missing and load.credit.is_behind(spare[0], late, now)):
            # Owners whose answers to other requests are overdue come last, after the slow ones.
            spare.sort(key=lambda it: (load.credit.is_behind(it, late, now), it in slow))
            # While a partition moves, the number depends on the order: some owners count both
            # among its old owners and among its new ones.
            missing = quorum.missing((), spare)
        effects = self._ask(state, missing)
        self.backoff = load.hedge_delay(self.waiting)
        self.turn = now + self.backoff
        if state.peers.returned:
            # Owners that were down lately may have missed writes. Asking them repairs that.
            returned = state.peers.recently_returned(now)
            self.spare.sort(key=lambda owner: owner not in returned)
            effects += self._ask(state, sum(owner in returned for owner in self.spare))
        if self.waiting:
            state.requests.read_turn += 1
            load.hedging.budget.earn()
        return effects

    def _ask(self, state: NodeState, count: int) -> list[Effect]:
        """Ask the next ``count`` spare owners."""
        if count <= 0 or not self.spare:
            return []
        asked, self.spare = self.spare[:count], self.spare[count:]
        self.waiting += asked
        budget_ms = max(1, round((self.deadline - state.clock.monotonic()) * 1000))
        # Send the version under which the owners were chosen. A member that has lost the key since
        # then refuses it. With the current version, it would answer, and be counted.
        message = self.reads.question(self.id, self.version, budget_ms)
        return [Send(owner, message) for owner in asked]

    # --- 2. Wait for R answers --------------------------------------------------------------------

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect]:
        """Count an owner's answer, if it can be used."""
        if (owner := NodeId(peer)) not in self.waiting:
            return []
        if self.version != state.ring.version and self.reads.must_reread(state):
            # The local copy must be read again, because tombstone collection has advanced. But the
            # partition may have moved, and this node may have deleted its copy. So start over.
            return self.start(state)
        if why_not := self.reads.add(state, owner, message):
            return self.on_failure(state, owner, why_not, untouched=False)
        self.waiting.remove(owner)
        return self._advance(state)

    def on_failure(
        self, state: NodeState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        """Ask another owner instead of this one."""
        if (owner := NodeId(peer)) not in self.waiting:
            return []
        self.waiting.remove(owner)
        self.quorum.fail(owner, reason)
        missing = self.quorum.missing(self.waiting, self.spare)
        return self._ask(state, missing) + self._advance(state)

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        """Handle the deadline, or the earlier timer that was set in ``turn``."""
        if now < self.deadline:
            return self.start(state) if self.stage is GRACE else self._hedge(state, now)
        if self.stage is REPAIR:
            return self._repair(state)
        for owner in self.waiting:
            self.quorum.fail(owner, "no answer in time")
        return self._end(FailedCode.READ_FAILED, "")

    def _hedge(self, state: NodeState, now: float) -> list[Effect]:
        """Ask one more owner for each late answer. A budget keeps that from adding much load."""
        self.backoff *= 2
        self.turn = now + self.backoff * (1 + state.rng.random())
        state.peers.late.update(dict.fromkeys(self.waiting))
        missing = self.quorum.missing((), self.spare) if self.stage is COLLECT else 0
        hedges = state.load.hedging.budget.spend(min(missing, len(self.spare)))
        self.hedges += hedges
        state.counters["hedged_reads"] += hedges
        return self._ask(state, hedges)

    def waits_for(self, peer: bytes) -> bool:
        """Whether this owner was asked and has not answered."""
        return peer in self.waiting

    def _advance(self, state: NodeState) -> list[Effect]:
        """Go to the next stage, if the answers so far decide it."""
        effects: list[Effect] = []
        if self.stage is COLLECT:
            if (result := self.quorum.result) is not WON:
                return self._lose(state, FailedCode.READ_FAILED, "") if result is LOST else []
            effects = self._reply(state)
        # The repair does not wait for the late answer of a hedged read. It does wait for a peer
        # that just returned, which may have missed writes.
        if not self.waiting or (self.hedges and not state.peers.returned):
            effects += self._repair(state)
        return effects

    def _lose(self, state: NodeState, code: FailedCode, detail: str) -> list[Effect]:
        """R is out of reach. A get at a sloppy level goes on from here."""
        return self._end(code, detail)

    # --- 3. Reply with the merged versions, and repair stale replicas -----------------------------

    def _reply(self, state: NodeState) -> list[Effect]:
        self.stage, self.replied = REPAIR, True
        keys, quorum = self.reads.keys, self.quorum
        merged = self.reads.merged()
        if self.origin.peer != LOCAL:
            merged = records.fitting(merged)  # into one message; the client asks for the rest
        is_regional = self.request.level in state.ring.regional
        if quorum.is_majority and not is_regional:
            state.after_read(self.began, keys, merged, quorum.yes)
        seals = seals_of(state, keys, merged) if self.request.sealed else []
        done = GetDone(self.origin.id, self.epoch, quorum.needed, [*quorum.yes], merged, seals)
        return [answer(self.origin, done)]

    def _repair(self, state: NodeState) -> list[Effect]:
        self.done, reads = True, self.reads
        return repair(state, reads.keys, reads.merged(), reads.answers) if reads.may_differ else []


def seals_of(state: NodeState, keys: list[bytes], found: list[bytes]) -> list[bytes]:
    """The checksums of the contexts of these records, which may be fewer than the keys. With
    its checksum, a client can give a context back in a put."""
    assert state.ring.topology is not None
    contexts = map(records.context_bytes, found)
    return [*map(seal_of, contexts, keys, repeat(state.ring.topology.context_key))]
