"""A put at its coordinator, as in section 4.5 of the Dynamo paper.

The coordinator is one of the key's N *owners*, the members that store it. It creates the new
version, writes it locally, and sends it to the other owners. It replies once its own write is
durable, and W owners have acknowledged. The request's consistency *level* says what W is.

A put that fails before anything was sent ends as ``UNAVAILABLE``. Afterwards it ends as
``INDETERMINATE``: some owner may hold it, and nothing is rolled back.

The table of pending requests calls ``start`` and the ``on_`` methods. They do no I/O, but return
effects, which the runtime carries out. A *record* holds a key's versions and their version vector.

Three rare events add a round: the owners change (``_restart``, then perhaps ``_invalidate``), an
owner reports an earlier write that the coordinator had missed (``_reissue``), or too few owners are
up for a moment (``_pause``).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from copy import copy
from enum import Enum

from dynamokv.ports import Row
from dynamokv.protocol.base.effects import NO_RECORDS, AcknowledgedRecords, Effect, Send
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.coordinator import visibility
from dynamokv.protocol.coordinator.new_versions import NewVersion, count_refusals, make_all
from dynamokv.protocol.coordinator.operation import FastOperation
from dynamokv.protocol.coordinator.quorum import LOST, WON, Quorum, QuorumOperation, quorum_of
from dynamokv.protocol.coordinator.retries import is_shared, next_attempt
from dynamokv.protocol.coordinator.sloppy_quorum import NO_FALLBACKS, Fallbacks, prefer_owners_until
from dynamokv.protocol.coordinator.write_path import replicate
from dynamokv.protocol.coordinator.write_set import WriteSet
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.hinted_handoff.delivery import fallback_replicas
from dynamokv.protocol.replica import eligibility
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from dynamokv.wire.messages.read_leases import Invalidate
from dynamokv.wire.stored.keys import partition_of


class PutStage(Enum):
    """The progress of a put. An ordinary one goes through the first three stages."""

    CREATE = "the new versions do not exist yet"
    REPLICATE = "it waits for the local write, and for W acknowledgements"
    REPLY = "it has succeeded"
    PAUSE = "too few owners are up, and it waits for their return to replicate again"
    INVALIDATE = "the key has moved away, and its owners invalidate cached copies before the reply"


CREATE, REPLICATE, REPLY, PAUSE, INVALIDATE = PutStage


class PutOp(QuorumOperation[NodeState]):
    """One ``PutRequest``. All of its keys have the same owners, unless these change meanwhile.

    Attributes:
        after_quorum: the stage that follows once W owners have acknowledged.
        writes: the keys and their new records.
        owner_sets: the owners of the keys; several sets only after a change of the ring.
        fallbacks: the unreachable owners, and the members that stand in for them.
        stored: the local write is durable, or there is none.
        abstains: this node stores the records, but does not count towards W.
        has_waited: the put has paused before, so it keeps trying until its deadline.
    """

    request: m.PutRequest
    writes: WriteSet
    owner_sets: visibility.OwnerSets
    stage, after_quorum = CREATE, REPLY
    fallbacks = NO_FALLBACKS
    stored = abstains = has_waited = False

    @classmethod
    def take_over(
        cls,
        state: NodeState,
        fast: FastOperation,
        quorum: Quorum,
        versions: Sequence[NewVersion | m.PutError],
    ) -> PutOp:
        """Continue a put that began on the fast path, the cheaper code for a healthy ring. It has
        already sent these versions to all owners."""
        put = cls(fast.id, fast.origin, fast.request, fast.began)
        put.writes = WriteSet(fast.keys, versions, fast.request.contexts)
        put.epoch, put.owner_sets, put.quorum = fast.epoch, (fast.owners,), quorum
        put.stage, put.stored = REPLICATE, state.node_id in quorum.yes
        put.turn = fast.turn
        return put

    # --- 1. Create the new version, write it locally, and send it to the other owners -------------

    def start(self, state: NodeState) -> list[Effect]:
        """Begin the put. It is called again after a pause, and when the owners have changed."""
        if self.stage is not CREATE:
            # Send the same records again. A new version could become a sibling of the first one.
            return self._restart(state, self.writes.merge_locally(state, abstained=self.abstains))
        keys, owners = state.ring.locate_all(self.request.names)
        if owners is None:
            # The sender groups the names again: nothing has been done yet.
            return self._end(FailedCode.REGROUP, "the keys have different owners now")
        if state.node_id not in owners:
            # The sender took this node for a former member at its address. It tries the next owner.
            text = "the put was sent to a member that does not own its keys: retry the call"
            return self._end(FailedCode.UNAVAILABLE, text)
        self.owner_sets = (owners,)
        peers = self._choose_replicas(state, keys[0], self.request.level)
        if self.quorum.result is LOST:
            return self._end(*self.quorum.why_not(state))
        self.writes = writes = self._create_versions(state, keys)
        if not writes.keys:
            return self._refuse(state)
        return self._replicate(state, [*zip(writes.keys, writes.records, strict=True)], peers)

    def _choose_replicas(self, state: NodeState, key: bytes, level: int) -> list[NodeId]:
        """Begin to count a quorum. Returns the other owners that can be reached."""
        self.epoch, self.quorum = state.ring.epoch, quorum_of(state, level, *self.owner_sets)
        peers, unreachable = [], {}
        for owner in self.quorum.owners:
            if owner == state.node_id:
                continue
            if why_not := state.why_not(owner):
                unreachable[owner] = why_not
            else:
                peers.append(owner)
        self.fallbacks = NO_FALLBACKS
        if unreachable:
            self.fallbacks = self._find_fallbacks(state, key, unreachable)
            if self.fallbacks.stand_in(self.quorum):
                # A sloppy quorum is possible. Until this timer fires, a strict one is preferred.
                self.turn = min(self.deadline, prefer_owners_until(state, level, peers))
        return peers

    def _find_fallbacks(
        self, state: NodeState, key: bytes, unreachable: dict[NodeId, NotAsked]
    ) -> Fallbacks:
        """The next healthy members of the ring. In a sloppy quorum, they count towards W."""
        request, owner_sets = self.request, self.owner_sets
        # Keys with different owners have no common preference list.
        owner_of = fallback_replicas(state, key, unreachable) if len(owner_sets) == 1 else {}
        is_sloppy = request.sloppy and request.level != Consistency.ALL
        # If the key has moved away from this node, those who acknowledge must also invalidate
        # cached copies of it. Fallback replicas cannot do that.
        needs_owners = visibility.must_invalidate(state.ring, request.level, owner_sets)
        return Fallbacks(unreachable, owner_of, count=is_sloppy and not needs_owners)

    def _create_versions(self, state: NodeState, keys: list[bytes]) -> WriteSet:
        if state.reader.working_set.may_retry:
            # The hints are added when the step can no longer be repeated.
            others = [it for it in self.owner_sets[0] if it != state.node_id]
            state.hints.require(filter(state.why_not, others), keys)
        writes = WriteSet(keys, make_all(state, self.request, keys), self.request.contexts)
        if writes.errors:
            count_refusals(state, writes.errors)
        if self.request.contexts:
            self.stored_bytes = sum(map(len, writes.records)) - sum(map(len, self.request.values))
        return writes

    def _refuse(self, state: NodeState) -> list[Effect]:
        """End a put that has made no version: each key has its error, or the batch is too large."""
        if self.writes.errors:
            return self._reply(state)
        return self._end(FailedCode.NO_COPY, "the keys keep too large siblings for one batch")

    def _replicate(self, state: NodeState, rows: list[Row], peers: list[NodeId]) -> list[Effect]:
        """Write ``rows`` locally, and send the records to these owners, all in one step."""
        self.stage, writes, fallbacks = REPLICATE, self.writes, self.fallbacks
        self._check_local_replica(state)
        head = self._head(state)  # request id, ring version, time left
        purpose = visibility.purpose_of(state.ring, self.request.level, self.owner_sets)
        message = m.Replicate(*head, writes.keys, writes.records, purpose)
        sends: list[Effect] = []
        if writes.parts:
            # Some owners need only some of the keys, so each gets a message of its own. The others
            # share one, which crosses to another region only once.
            apart = [it for it in peers if it in writes.parts]
            sends = [Send(it, m.Replicate(*head, *writes.part(it), purpose)) for it in apart]
            peers = [it for it in peers if it not in apart]
        if fallbacks.unreachable:
            rows += [] if self.stored else fallbacks.local_hints(state, self.quorum, writes)
            sends += fallbacks.send_hints(state.ring, self.quorum, message)
        return replicate(state, self.id, None if self.stored else rows, message, peers) + sends

    def _check_local_replica(self, state: NodeState) -> None:
        """Decide whether this node stores the records, and whether that counts towards W."""
        unfit = state.health.why_not(eligibility.COUNT, map(partition_of, self.writes.keys))
        self.stored, self.abstains = state.node_id not in self.quorum.owners, False
        if unfit is eligibility.UNPREPARED:
            # This node is a new owner that has not begun to copy the partition, so stores nothing.
            self.stored = True
            self.quorum.leave_out(state.node_id, NotAsked.DOWN)
        elif unfit is eligibility.IN_DOUBT:
            self.abstain(state)

    def abstain(self, state: NodeState) -> None:
        """Do not count this node, because it is *in doubt*: it may have lost earlier writes."""
        self.abstains = True
        self.quorum.leave_out(state.node_id, NotAsked.IN_DOUBT)

    # --- 2. Wait for W acknowledgements -----------------------------------------------------------

    def on_reply(self, state: NodeState, peer: bytes, message: m.Message) -> list[Effect]:
        """Count an acknowledgement. This node's own durable write arrives here as well."""
        replica = NodeId(peer)
        if replica == state.node_id:
            self.stored = True
            if self.abstains:
                return self._advance(state)
        elif replica in self.fallbacks.unreachable:
            # This owner was not asked. It has restarted at another member's address, and has
            # answered a message that was meant for that member.
            return []
        elif type(message) is m.Failed:
            return self.on_failure(state, peer, message.detail, untouched=False)
        elif replica in self.fallbacks.owner_of:
            self.fallbacks.on_acknowledged(self.quorum, replica)
            return self._advance(state)
        elif type(message) is m.Siblings:
            # The owner has stored the records, beside versions that they do not replace.
            try:
                self.writes.note_siblings(replica, message.contexts)
            except ValueError as error:
                state.counters["poison_records"] += 1
                return self.on_failure(state, peer, str(error), untouched=False)
        self.quorum.add(replica)
        return self._advance(state)

    def on_failure(
        self, state: NodeState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        """Record that a replica will not acknowledge."""
        if owner := self.fallbacks.owner_of.get(NodeId(peer)):
            reason = f"down, and its fallback member failed: {reason}"
        self.quorum.fail(owner or NodeId(peer), reason)
        if peer == state.node_id:
            return self._give_up(f"the coordinator's own disk failed: {reason}")
        return self.fallbacks.take_deferred() + self._advance(state)

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        """Handle the deadline, or the earlier timer that was set in ``turn``."""
        if now >= self.deadline:
            for owner in self.quorum.owners:
                self.quorum.fail(owner, "no answer in time")
            return self._give_up()
        self.turn = self.deadline
        if self.stage is PAUSE:
            return self.start(state) if self._may_succeed(state) else self._pause(state)
        # The owners are late, so a sloppy quorum will do.
        self.quorum.prefer_owners = False
        return self.fallbacks.take_deferred() + self._advance(state)

    def on_withdrawn(self, state: NodeState, member: NodeId) -> list[Effect]:
        """If the own disk has stalled, W other owners will do. The local write stays queued, and
        later ones build on it. Only a crash or a refusal loses it, and both retire the actor id."""
        if member != state.node_id or self.stage is not REPLICATE:
            return []
        self.stored = True
        return self._advance(state)

    def waits_for(self, peer: bytes) -> bool:
        """Whether this replica has neither acknowledged nor failed."""
        return super().waits_for(self.fallbacks.owner_of.get(NodeId(peer), peer))

    def _advance(self, state: NodeState) -> list[Effect]:
        """Go to the next stage, if the answers so far decide it."""
        quorum = self.quorum
        if (result := quorum.result) is LOST:
            return self._pause(state)
        # Without the local write, a crash could make this node forget a version that it issued.
        if result is not WON or not self.stored:
            return []
        if self.writes.counters:
            self.writes.note_wrong_expiries(state, self.request)
        # A put without a context must replace all writes that were acknowledged before it. Strict
        # quorums overlap, so by now the owners have reported each one that this node had missed.
        if self.writes.missed and not quorum.sloppy:
            return self._reissue(state)
        if self.after_quorum is INVALIDATE and len(quorum.yes) < len(quorum.owners):
            # If all owners had stored the write, none could serve an older copy.
            return self._invalidate(state)
        return self._reply(state)

    # --- 3. Reply ---------------------------------------------------------------------------------

    def _reply(self, state: NodeState) -> list[Effect]:
        self.stage, self.done = REPLY, True
        quorum, writes, written = self.quorum, self.writes, NO_RECORDS
        is_seen = visibility.meets_quorum_reads(state.ring, self.request.level, self.owner_sets)
        if quorum.sloppy:
            state.counters["sloppy_writes"] += len(writes.keys)
        elif is_seen:
            # The holder of a *read lease* answers quorum reads from its cached copies. So the reply
            # waits until each holder has stored these records, or has dropped its copies.
            stored = [it for it in quorum.yes if it not in quorum.fallbacks]
            asked = {*quorum.owners}.difference(quorum.failed, self.fallbacks.unreachable)
            written = AcknowledgedRecords(writes.keys, writes.records, stored, asked, is_new=True)
        return state.acknowledge(self, self._receipt(), written)

    def _receipt(self) -> m.Message:
        quorum, writes = self.quorum, self.writes
        return m.PutDone(
            id=self.origin.id,
            epoch=self.epoch,
            needed=quorum.needed,
            replicas=quorum.replicas(),
            sloppy=quorum.sloppy,
            hinted=[*self.fallbacks.hinted],
            contexts=writes.contexts,
            errors=writes.errors,
        )

    def _give_up(self, detail: str = "") -> list[Effect]:
        return self._end(FailedCode.INDETERMINATE, detail)

    # --- Detours: further rounds, each under a new id so that earlier answers do not count --------

    def _restart(
        self, state: NodeState, rows: list[Row], parts: Iterable[tuple[NodeId, list[int]]] = ()
    ) -> list[Effect]:
        """Replicate again, to the present owners. Each set of owners has to reach the level.
        ``parts``: owners that lack only the records at these positions."""
        keys, level = self.writes.keys, self.request.level
        self.id, self.owner_sets = state.new_id(), state.ring.owner_sets(keys)
        must_invalidate = visibility.must_invalidate(state.ring, level, self.owner_sets)
        self.after_quorum = INVALIDATE if must_invalidate else REPLY
        level = visibility.level_for(state, level, self.owner_sets)
        peers = self._choose_replicas(state, keys[0], level)
        self.writes.split(state.ring, self.quorum.owners if len(self.owner_sets) > 1 else ())
        self.writes.parts.update(parts)
        return self._replicate(state, rows, peers) + self._advance(state)

    def _reissue(self, state: NodeState) -> list[Effect]:
        """Replicate later versions of the values that have missed writes, to replace those too.

        The other keys have their quorum. If they are of other calls of this process, they are
        answered now. Otherwise only the owners that have yet to confirm them get them again.
        """
        writes, quorum = self.writes, self.quorum
        effects, parts = list[Effect](), dict[NodeId, list[int]]()
        is_unmoved = self.epoch == state.ring.epoch and self.after_quorum is REPLY
        if is_unmoved and not writes.parts and len(writes.missed) < len(writes.keys):
            if is_shared(self.origin):
                finished = copy(self)  # It keeps the id to which the holders of leases answer.
                finished.writes = writes.take_finished()
                effects = finished._reply(state)
            else:
                parts = {it: [*writes.missed] for it in quorum.yes if it not in quorum.fallbacks}
        if why_not := writes.why_not_reissue(state):
            return effects + self._give_up(why_not)
        return effects + self._restart(state, writes.reissue(state, self.request), parts.items())

    def _invalidate(self, state: NodeState) -> list[Effect]:
        """Ask the owners that have acknowledged to wait for the holders of read leases, whom a
        former owner does not know. W of them have to confirm that."""
        self.id, self.stage, self.after_quorum = state.new_id(), INVALIDATE, REPLY
        self.fallbacks.take_deferred()  # They are not needed any more.
        asked, head = self.quorum.count_again(state.node_id), self._head(state)
        return [Send(owner, Invalidate(*head, *self.writes.part(owner))) for owner in asked]

    def _pause(self, state: NodeState) -> list[Effect]:
        """W is out of reach. Wait if the missing owners are probably restarting, or else fail."""
        turn = next_attempt(state, self.request, self.deadline, has_waited=self.has_waited)
        is_overload = any(NotAsked.NO_CREDIT.value in why for why in self.quorum.failed.values())
        if not turn or is_overload or not state.health.writable:
            return self._give_up()
        self.stage, self.turn, self.has_waited = PAUSE, turn, True
        return []

    def _may_succeed(self, state: NodeState) -> bool:
        """Whether another attempt could reach W, with owners or with fallback replicas."""
        if self.epoch != state.ring.epoch:
            return True  # The ring has changed, so the owners may be others.
        level = visibility.level_for(state, self.request.level, self.owner_sets)
        quorum = quorum_of(state, level, *self.owner_sets)
        down = {it: NotAsked.DOWN for it in quorum.owners if it not in state.peers.up}
        self._find_fallbacks(state, self.writes.keys[0], down).stand_in(quorum)
        return quorum.result is not LOST
