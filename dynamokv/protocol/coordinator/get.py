"""The quorum read: a get at its coordinator, as in section 4.5 of the Dynamo paper.

1. The coordinator reads its own copy, if it is one of the key's N owners, and asks other owners.
2. It waits for R answers. The request's consistency *level* says what R is.
3. It replies with all versions that no other version has replaced. Then it updates the replicas
whose answers were out of date (read repair).

Unlike the paper, it asks only R owners at first, itself included. If an answer is late, it asks one
more (a *hedge*). It sends digests of its own copy, so the usual answer carries no data.

The table of pending requests calls ``start`` and the ``on_`` methods, and the runtime carries out
the effects that they return. Three modules handle the special cases:

- ``read_order``: owners that are slow, or were down.
- ``own_copy``: the coordinator cannot read its own copy yet.
- ``read_set``: damaged answers, and deleted values.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Final

from dynamokv.protocol.base.effects import LOCAL, Effect, Send, answer
from dynamokv.protocol.coordinator import own_copy, read_order
from dynamokv.protocol.coordinator.quorum import LOST, WON, QuorumOperation, quorum_of, why_not_here
from dynamokv.protocol.coordinator.read_repair import repair
from dynamokv.protocol.coordinator.read_set import ReadSet, seals_of
from dynamokv.protocol.node_state import NodeState
from dynamokv.records import record as records
from dynamokv.types import NodeId
from dynamokv.wire.messages import FailedCode, GetDone, GetRequest, Message

RETRY_SECONDS: Final = 0.01
"""How long a get is postponed if the coordinator cannot read its own copy yet."""


class GetStage(Enum):
    """The progress of a get. An ordinary one goes through the first two stages."""

    COLLECT = "it waits for R answers"
    REPAIR = "the client has its reply, and further answers serve the read repair"
    POSTPONED = "the own copy cannot be read yet, so it will start again"


COLLECT, REPAIR, POSTPONED = GetStage


class GetOp(QuorumOperation[NodeState]):
    """One ``GetRequest``. It may be a batch. The keys of a batch have the same owners, unless the
    ring changes meanwhile.

    Attributes:
        reads: the keys, and the records that each owner has answered with.
        quorum: who has answered (``yes``) and who has failed. Its ``result`` is ``WON`` at R
            answers, and ``LOST`` once R is out of reach.
        waiting: owners that were asked and have not answered.
        spare: owners that may still be asked, the preferred ones first.
        version: the version of the ring under which this attempt chose its owners. It rises when
            the owners of some partition change.
        epoch: the ring's epoch at the same moment, which rises with any change of the ring; 0
            before the first attempt.
        replied: the client has its answer, and only the repair is left.
        turn: when the next hedge is due, in the clock's monotonic seconds.
        backoff: seconds between two hedges; it doubles each time.
        hedges: how many hedges were sent.
    """

    request: GetRequest
    reads: ReadSet
    waiting: list[NodeId]
    spare: list[NodeId]
    stage = COLLECT
    version = 0
    backoff = 0.0
    hedges = 0
    _new_reads: Callable[..., ReadSet] = ReadSet  # A listing of keys collects other answers.

    # --- 1. Read the local copy, and ask other owners ---------------------------------------------

    def start(self, state: NodeState) -> list[Effect]:
        """Begin the get. It is called again if it was postponed, or the owners have changed."""
        if self.stage is REPAIR:
            self.done = True  # The client has its reply. Leave the repair to the next read.
            return []
        if self.epoch:  # It has started before.
            self.id = state.new_id()  # Answers to the earlier attempt must not count.
        self.epoch = state.ring.epoch
        self.version = state.ring.version
        keys, owners = state.ring.locate_all(self.request.names)  # no owners if they differ
        owner_sets = state.ring.owner_sets(keys) if owners is None else (owners,)
        self.quorum = quorum = quorum_of(state, self.request.level, *owner_sets, is_read=True)
        self.reads = self._new_reads(keys, quorum, is_split=owners is None)
        self.stage = COLLECT
        self.waiting = []
        now = state.clock.monotonic()
        # A member that has just started may be running on an outdated copy of its disk, such as a
        # restored snapshot. So it must not answer alone yet.
        if quorum.needed == 1 and own_copy.fail_if_just_started(state, quorum):
            return self._postpone(now)
        peers: list[NodeId] = []
        for owner in quorum.owners:
            is_local = owner == state.node_id
            if why_not := why_not_here(state, keys) if is_local else state.why_not(owner):
                quorum.leave_out(owner, why_not)  # It is down, overloaded, or may have lost writes.
            elif not is_local:
                peers.append(owner)
            elif not own_copy.try_read(state, quorum, self.reads.read_local):
                return self._postpone(now)
        if quorum.result is LOST:
            return self._lose(state, *quorum.why_not(state))
        return self._ask_first(state, peers, now) + self._advance(state)

    def _postpone(self, now: float) -> list[Effect]:
        self.stage = POSTPONED
        self.turn = now + RETRY_SECONDS
        return []

    def _ask_first(self, state: NodeState, peers: list[NodeId], now: float) -> list[Effect]:
        """Ask as many of these owners as R needs, and set the timer for a hedge."""
        self.spare, needed = read_order.rank(state, self.quorum, peers, now)
        effects = self._ask(state, needed)
        self.backoff = state.load.hedge_delay(self.waiting)
        self.turn = now + self.backoff
        if state.peers.returned:
            # Owners that were down lately may have missed writes. Asking them too repairs that.
            effects += self._ask(state, read_order.promote_returned(state, self.spare, now))
        if self.waiting:
            state.requests.read_turn += 1  # The next get begins with another owner.
            state.load.hedging.budget.earn()  # Each get earns a fraction of a hedge.
        return effects

    def _ask(self, state: NodeState, count: int) -> list[Effect]:
        """Ask the next ``count`` spare owners."""
        if count <= 0 or not self.spare:
            return []
        asked = self.spare[:count]
        self.spare = self.spare[count:]
        self.waiting += asked
        budget_ms = max(1, round((self.deadline - state.clock.monotonic()) * 1000))
        # Send the ring version under which the owners were chosen, so that a member that has ceased
        # to own the key since then refuses the request. If the request had the current version,
        # that member would answer, and be counted.
        message = self.reads.question(self.id, self.version, budget_ms)
        return [Send(owner, message) for owner in asked]

    # --- 2. Wait for R answers --------------------------------------------------------------------

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect]:
        """Count an owner's answer, if it can be used."""
        if (owner := NodeId(peer)) not in self.waiting:
            return []
        # ``must_reread``: this node may have collected tombstones since it read its own copy.
        if self.version != state.ring.version and self.reads.must_reread(state):
            # The own copy is too old to compare with, and may have moved away since. Start over.
            return self.start(state)
        if why_not := self.reads.add(state, owner, message):
            return self.on_failure(state, owner, why_not, untouched=False)
        self.waiting.remove(owner)
        return self._advance(state)

    def on_failure(
        self, state: NodeState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        """Ask another owner instead of this one. ``untouched`` says that the peer has certainly
        done nothing, which makes no difference to a read."""
        if (owner := NodeId(peer)) not in self.waiting:
            return []
        self.waiting.remove(owner)
        self.quorum.fail(owner, reason)
        missing = self.quorum.missing(self.waiting, self.spare)
        return self._ask(state, missing) + self._advance(state)

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        """Before the deadline, hedge or start again. At the deadline, end the get."""
        if now < self.deadline:
            return self.start(state) if self.stage is POSTPONED else self._hedge(state, now)
        if self.stage is REPAIR:
            return self._repair(state)
        for owner in self.waiting:
            self.quorum.fail(owner, "no answer in time")
        return self._end(FailedCode.READ_FAILED, "")

    def _hedge(self, state: NodeState, now: float) -> list[Effect]:
        """Ask one more owner for each late answer. A budget keeps that from adding much load."""
        self.backoff *= 2
        self.turn = now + self.backoff * (1 + state.rng.random())
        state.peers.late.update(dict.fromkeys(self.waiting))  # for the failure detector
        # How many spare owners R needs if none of the late ones answers.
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
        skips_late_answers = self.hedges and not state.peers.returned
        if not self.waiting or skips_late_answers:
            effects += self._repair(state)
        return effects

    def _lose(self, state: NodeState, code: FailedCode, detail: str) -> list[Effect]:
        """Fail, because R is out of reach. The subclass for the sloppy levels overrides this, and
        goes on."""
        return self._end(code, detail)

    # --- 3. Reply with the merged versions, and repair stale replicas -----------------------------

    def _reply(self, state: NodeState) -> list[Effect]:
        self.stage = REPAIR
        self.replied = True
        keys = self.reads.keys
        quorum = self.quorum
        merged = self.reads.merged()
        if self.origin.peer != LOCAL:
            merged = records.fitting(merged)  # into one message; the client asks for the rest
        if quorum.is_majority and self.request.level not in state.ring.regional:
            # A majority of all owners has answered, so a read lease may cache the result. The
            # levels in ``ring.regional`` are left out, because they count each region's owners
            # apart.
            state.after_read(self.began, keys, merged, quorum.yes)
        # A client that will put with these contexts needs their checksums, the *seals*.
        seals = seals_of(state, keys, merged) if self.request.sealed else []
        done = GetDone(self.origin.id, self.epoch, quorum.needed, [*quorum.yes], merged, seals)
        return [answer(self.origin, done)]

    def _repair(self, state: NodeState) -> list[Effect]:
        self.done = True
        reads = self.reads
        return repair(state, reads.keys, reads.merged(), reads.answers) if reads.may_differ else []
