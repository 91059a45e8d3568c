"""Replicated writes: an owner creates the new version, writes it locally, replicates it, and waits
for the quorum.

Rules:
    - The local write and all messages leave in one step. The client's acknowledgement waits for the
      durable local write and for the level. Otherwise a crash could lose a dot that a client has
      seen.
    - A write that misses its level ends as ``INDETERMINATE``: some owner may hold it, and it is not
      rolled back. ``UNAVAILABLE`` means that nothing was sent. But while the owners that it lacks
      are expected back (``retries.py``), it pauses, and restarts when enough of them are up, or
      have fallback replicas.
    - Hinted handoff: for an unreachable owner, this node stores a hint in the same batch as the
      record. A fallback replica, if there is one, stores the record itself
      (``hinted_handoff/delivery.py``).
    - A lost owner never returns for its hints. Its fallback replica is asked only if the other
      owners are too few, or late. Otherwise each write would be sent to all owners again later.
    - Sloppy quorum: at a sloppy level, the fallback replica's acknowledgement counts for the
      owner's, and the receipt says so. While the owners alone may still reach the level, the put
      waits for them, up to ``hedge_after`` plus twice their round trip. ``ALL`` never counts
      fallback replicas.
    - A restart under other owners sends the same records, because a second version of the same
      write could become its sibling. It has a new request id, so that earlier answers do not count
      for it. If the keys have different owners now, each owner gets its keys, and all groups of
      owners have to reach the level.
    - A write that quorum reads have to see also waits for the holders of read leases
      (``extensions/leases/state/answers.py``). A coordinator that is no owner any more does not
      know them. Once it has its level, it asks the owners that have acknowledged to wait for them
      (``Invalidate``). Beside an earlier release, it needs all owners instead.

A put without a context must replace all that was acknowledged before it began, whichever owner
coordinated that. This node may lack such a write. Quorums overlap, so one of the owners that
acknowledge this put has the write and shows its context (``Siblings``). The put is then reissued
(``make_again``):

- It gets a later dot, which covers all that was shown, and a new request id, so that earlier
  answers do not count for it.
- It first waits for its level, because an owner that shows one write may lack another.
- It is not reissued while the disk refuses writes. The version would be lost here, and the next one
  of this node would replace it at the others, though no writer has seen it.
- Nor is it reissued once this node has left the partition. Without a copy, it does not know its own
  later writes of the key, which a new dot would cover.
- It is reissued once at most. After that, only concurrent writes can be siblings.
- It is not reissued if its quorum depends on fallback replicas: these may lack the earlier write,
  so the guarantee does not hold there.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from itertools import chain

from dynamokv.causality.vector_clock import (
    Context,
    join_contexts,
)
from dynamokv.ports import Row
from dynamokv.protocol.base.effects import NO_RECORDS, AcknowledgedRecords, Effect, Origin, Send
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.coordinator.new_versions import NewVersion, make, make_again, make_plain
from dynamokv.protocol.coordinator.operation import FastOperation
from dynamokv.protocol.coordinator.quorum import (
    Quorum,
    QuorumOperation,
    QuorumResult,
    is_for,
    meets_quorum_reads,
    quorum_of,
)
from dynamokv.protocol.coordinator.retries import next_attempt
from dynamokv.protocol.coordinator.write_path import acknowledge, replicate
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.hinted_handoff.delivery import fallback_replicas, hint_targets
from dynamokv.protocol.replica import eligibility
from dynamokv.ring.record import replicas_of
from dynamokv.types import Consistency, NodeId
from dynamokv.wire.messages import (
    Failed,
    FailedCode,
    Hint,
    Message,
    Purpose,
    PutDone,
    PutError,
    PutRequest,
    Replicate,
    Siblings,
)
from dynamokv.wire.messages.features import Feature
from dynamokv.wire.messages.read_leases import Invalidate
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import partition_of


class PutOp(QuorumOperation):
    """One ``PutRequest``. All of its keys have the same owners, unless these change meanwhile.

    Attributes:
        keys, records: the new records, without the keys that were refused.
        indexes: for each of these, its position in the request.
        missed: by position in ``records``, the contexts that owners showed and the record does not
            cover.
        made_again: the put was reissued.
        stored: the local write is durable.
        abstains: this node is in doubt, so it stores the records, but does not count.
        fallback_replicas: by fallback replica, the owner that it stores the records for.
        unreachable: the owners that were not asked.
        spare: hints for lost owners, which are not sent as long as the others answer.
        hinted: unreachable owners for which a hint is stored, for the receipt.
        parts: by owner, which records are for it, if the keys have different owners.
        is_paused: an attempt has missed the level, and the next one is due at ``turn``.
        must_invalidate: this node has lost a key, and the owners have yet to wait for its holders.
    """

    request: PutRequest
    abstains = is_paused = has_waited = must_invalidate = False
    owner_sets: tuple[tuple[NodeId, ...], ...]

    def __init__(self, id: int, origin: Origin, request: PutRequest, now: float) -> None:
        QuorumOperation.__init__(self, id, origin, request, now)
        self.starts = 0
        self.stored = False
        self.keys: list[bytes] = []
        self.records: list[bytes] = []
        self.indexes: list[int] = []
        self.missed: dict[int, Context] = {}
        self.made_again = False
        self.contexts: list[bytes] = []
        self.errors: list[int] = []
        self.sloppy = request.sloppy and request.level != Consistency.ALL
        self.fallback_replicas: dict[NodeId, NodeId] = {}
        self.unreachable: dict[NodeId, NotAsked] = {}
        self.spare: list[Effect] = []
        self.hinted: list[bytes] = []
        self.parts: dict[NodeId, list[int]] = {}

    @classmethod
    def take_over(
        cls, state: NodeState, fast: FastOperation, quorum: Quorum, versions: list[NewVersion]
    ) -> PutOp:
        """Continue a put of the fast path, which has sent these versions to all owners."""
        put = cls(fast.id, fast.origin, fast.request, fast.began)
        put.resume(fast.keys, versions, may_reissue=True)
        put.epoch, put.owner_sets, put.quorum = fast.epoch, (fast.owners,), quorum
        put.stored = state.node_id in quorum.yes
        return put

    def resume(self, keys: list[bytes], made: list[NewVersion], *, may_reissue: bool) -> None:
        """Go on with keys whose versions exist already. ``start`` replicates those."""
        self.keys, self.indexes = keys, [*range(len(keys))]
        self.records, self.contexts = [it.record for it in made], [it.token for it in made]
        self.starts, self.made_again = 1, not may_reissue

    def start(self, state: NodeState) -> list[Effect]:
        """Create the versions, write them locally and replicate them. If the owners have changed
        since, do the latter two again."""
        self.starts += 1
        if self.starts == 1:
            keys, owners = state.ring.locate_all(self.request.names)
            if owners is None:
                # The sender groups the names again: nothing has been done yet.
                return self._end(FailedCode.REGROUP, "the keys have different owners now")
            if state.node_id not in owners:
                # The sender took this node for the lost owner that had its address. Nothing has
                # been done, so the sender tries the next owner.
                text = "the put was sent to a member that does not own its keys: retry the call"
                return self._end(FailedCode.UNAVAILABLE, text)
            return self._replicate(state, keys, (owners,), None)
        # This node's own copy counts as that of any other owner: for the attempt that asked for it.
        rows: list[Row] = []
        for at, (key, record) in enumerate(zip(self.keys, self.records, strict=True)):
            if not is_for(state, state.node_id, key):
                continue  # Without a copy, this node would take its own earlier writes for lost.
            # It is not checked as a peer's is. This node's clock may have been set back since the
            # store took what the record covers.
            joined = state.store.merge_valid(key, record, records.context_of(record))
            merged = joined if isinstance(joined, bytes) else state.store.unsynced(key)
            rows += [(key, merged)] if merged is not None else []
            if self.abstains:
                # It may count again now, so it shows what repair has brought, as any owner does.
                self._note(
                    [at], [records.beside(record, merged or state.store.peek(key) or record)]
                )
        return self._begin_again(state, rows)

    def _begin_again(self, state: NodeState, rows: list[Row]) -> list[Effect]:
        """A new attempt, for which no earlier answer counts."""
        self.id, self.stored = state.new_id(), False
        self.is_paused = self.must_invalidate = False
        self.hinted.clear()
        effects = self._replicate(state, self.keys, state.ring.owner_sets(self.keys), rows)
        return effects + self._settle(state)

    def _replicate(
        self,
        state: NodeState,
        keys: list[bytes],
        owner_sets: tuple[tuple[NodeId, ...], ...],
        rows: list[Row] | None,
    ) -> list[Effect]:
        """Write ``rows`` locally, and send the records to the other owners. Without ``rows``,
        create the records first."""
        self.epoch, self.owner_sets = state.ring.epoch, owner_sets
        level = self._level(state, owner_sets)
        self.quorum = quorum = quorum_of(state, level, *owner_sets)
        others: list[NodeId] = []
        self.unreachable = {}
        unreachable = self.unreachable
        for owner in quorum.owners:
            if owner == state.node_id:
                continue
            if why_not := state.why_not(owner):
                unreachable[owner] = why_not
            else:
                others.append(owner)
        self.fallback_replicas, self.spare = {}, []
        if unreachable and len(owner_sets) == 1:
            self.fallback_replicas = fallback_replicas(state, keys[0], unreachable)
        if unreachable:
            covered = self.fallback_replicas.values() if self.sloppy else ()
            quorum.unreachable = covered
            if covered:
                is_local = level == Consistency.LOCAL_QUORUM
                counting = [it for it in others if not (is_local and it in state.ring.abroad)]
                patience = state.patience(state.settings.hedge_after, counting)
                self.turn = min(self.deadline, state.clock.monotonic() + patience)
            for owner, why_not in unreachable.items():
                if owner not in covered:
                    quorum.leave_out(owner, why_not)
        if rows is None:
            if quorum.result is QuorumResult.LOST:
                return self._end(*quorum.why_not(state))
            rows = self._mint(state, keys)
            if not rows:
                return self._finish(state)
        self.parts = {}
        if len(owner_sets) > 1:
            self.parts = {
                owner: [at for at, key in enumerate(self.keys) if is_for(state, owner, key)]
                for owner in quorum.owners
            }
        unfit = state.health.why_not(eligibility.COUNT, map(partition_of, self.keys))
        self.abstains = unfit is eligibility.IN_DOUBT
        if unfit is eligibility.UNPREPARED:
            quorum.leave_out(state.node_id, NotAsked.DOWN)
        elif self.abstains:
            self.abstain(state)
        self.stored = unfit is eligibility.UNPREPARED or state.node_id not in quorum.owners
        own = None if self.stored else [*rows, *self._add_hints(state, unreachable)]
        message = Replicate(*self._head(state), self.keys, self.records)
        if state.ring.abroad and level == Consistency.LOCAL_QUORUM:
            message = message._replace(purpose=self._regional_purpose(state))
        effects = replicate(state, self.id, own, message, () if self.parts else others)
        if self.parts:
            head, purpose = message[:3], message.purpose
            effects += [Send(it, Replicate(*head, *self._part(it), purpose)) for it in others]
        for peer, owner in self.fallback_replicas.items():
            hint = Send(peer, Hint(*message[:3], owner, self.keys, self.records))
            can_wait = not state.ring.is_member(owner) and quorum.can_spare(unreachable)
            (self.spare if can_wait else effects).append(hint)
        return effects

    def _regional_purpose(self, state: NodeState) -> Purpose:
        """While keys have owners in one region only, ``LOCAL_QUORUM`` is ``QUORUM`` for them."""
        is_seen = meets_quorum_reads(state, self.request.level, *self.owner_sets)
        return Purpose.CALL if is_seen else Purpose.REGIONAL

    def abstain(self, state: NodeState) -> None:
        """Leave this node out of the present attempt. The put itself may have begun the doubt."""
        self.abstains = True
        self.quorum.leave_out(state.node_id, NotAsked.IN_DOUBT)

    def _level(self, state: NodeState, owner_sets: tuple[tuple[NodeId, ...], ...]) -> int:
        """The level of an attempt. A former owner does not know who holds read leases."""
        has_left = not all(state.node_id in owners for owners in owner_sets)
        if has_left and meets_quorum_reads(state, self.request.level, *owner_sets):
            self.sloppy, self.must_invalidate = False, True
            asked = state.peers.up.intersection(chain.from_iterable(map(replicas_of, owner_sets)))
            for owner in asked - {state.node_id}:
                if not state.features.supports(owner, Feature.INVALIDATION):
                    return Consistency.ALL
        return self.request.level

    def _part(self, owner: NodeId) -> tuple[list[bytes], list[bytes]]:
        if not self.parts:
            return self.keys, self.records
        indexes = self.parts[owner]
        return [self.keys[at] for at in indexes], [self.records[at] for at in indexes]

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect]:
        """Count an acknowledgement. This node's own durable write arrives here as well."""
        if peer == state.node_id:
            self.stored = True
            if self.abstains:
                return self._settle(state)
        elif peer in self.unreachable:
            # It has restarted at the address of another member, and got that member's hint or part.
            return []
        elif type(message) is Failed:
            return self.on_failure(state, peer, message.detail, untouched=False)
        owner = self.fallback_replicas.get(NodeId(peer))
        if owner is None:
            if type(message) is Siblings and not self.made_again:
                try:
                    self._note(self.parts.get(NodeId(peer)), message.contexts)
                except ValueError as error:
                    state.counters["poison_records"] += 1
                    return self.on_failure(state, peer, str(error), untouched=False)
            self.quorum.add(NodeId(peer))
            return self._settle(state)
        if owner not in self.hinted:
            self.hinted.append(owner)
        if self.sloppy:
            self.quorum.add_fallback(owner, NodeId(peer))
        return self._settle(state)

    def on_failure(
        self, state: NodeState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        """Record that a replica will not acknowledge. If the local write failed, the put ends as
        ``INDETERMINATE``."""
        owner = self.fallback_replicas.get(NodeId(peer))
        if owner is None:
            self.quorum.fail(NodeId(peer), reason)
        else:
            self.quorum.fail(owner, f"down, and its fallback member failed: {reason}")
        if peer == state.node_id:
            return self._end(
                FailedCode.INDETERMINATE, f"the coordinator's own disk failed: {reason}"
            )
        return self._ask_spare() + self._settle(state)

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        """Before the deadline: count fallback replicas from now on, though owners may still answer.
        At the deadline: fail."""
        if now < self.deadline:
            self.turn = self.deadline
            if self.is_paused:
                return self.start(state) if self._may_win(state) else self._pause(state)
            self.quorum.prefer_owners = False
            return self._ask_spare() + self._settle(state)
        for owner in self.quorum.owners:
            self.quorum.fail(owner, "no answer in time")
        return self._end(FailedCode.INDETERMINATE, "")

    def _may_win(self, state: NodeState) -> bool:
        """Whether another attempt could reach the level, with owners or with fallback replicas."""
        if self.epoch != state.ring.epoch:
            return True
        # The level falls once the releases of the new owners are known.
        quorum = quorum_of(state, self._level(state, self.owner_sets), *self.owner_sets)
        down = set(quorum.owners) - state.peers.up
        if self.sloppy and len(self.owner_sets) == 1:
            down.difference_update(fallback_replicas(state, self.keys[0], down).values())
        return quorum.can_spare(down)

    def waits_for(self, peer: bytes) -> bool:
        """Whether this replica has neither acknowledged nor failed."""
        return super().waits_for(self.fallback_replicas.get(NodeId(peer), peer))

    def _ask_spare(self) -> list[Effect]:
        hints, self.spare = self.spare, []
        return hints

    def _add_hints(self, state: NodeState, unreachable: Collection[NodeId]) -> list[Row]:
        """The rows of hints for unreachable owners, to be written in one batch with the records."""
        rows: list[Row] = []
        targets: Iterable[NodeId] = filter(state.ring.is_member, unreachable)
        if state.ring.abroad and unreachable and not self.parts:
            targets = hint_targets(state, self.quorum.owners, unreachable)
        for owner in targets:
            hint_rows = state.hints.add_reference(owner, *self._part(owner))
            rows += hint_rows
            if hint_rows:
                self.hinted.append(owner)
        return rows

    def _mint(self, state: NodeState, keys: list[bytes]) -> list[Row]:
        """Create the new records, except for keys that are refused."""
        request = self.request
        if not any(request.contexts):
            self.resume(keys, make_plain(state, request, keys, request.values), may_reissue=True)
            return list(zip(keys, self.records, strict=True))
        errors = [0] * len(keys)
        for at, (key, value, token) in enumerate(
            zip(keys, request.values, request.contexts, strict=True)
        ):
            made: NewVersion | PutError
            if token:
                made = make(state, request, key, value, token)
            else:
                [made] = make_plain(state, request, [key], [value])
            if isinstance(made, PutError):
                errors[at] = made
                self.contexts.append(b"")
            else:
                self.keys.append(key)
                self.records.append(made.record)
                self.indexes.append(at)
                self.contexts.append(made.token)
        if any(errors):
            self.errors = errors
        return list(zip(self.keys, self.records, strict=True))

    def _note(self, indexes: Sequence[int] | None, contexts: list[bytes]) -> None:
        """Remember the versions that an owner holds beside these records. ``indexes``: which
        records it got, if not all."""
        tokens = self.request.contexts
        if indexes is None:
            indexes = range(len(self.indexes))
        for at, shown in zip(indexes, contexts, strict=True):
            if shown and not (tokens and tokens[self.indexes[at]]):
                context = records.decode_context(shown)
                self.missed[at] = join_contexts(self.missed.get(at, {}), context)

    def _make_again(self, state: NodeState) -> list[Effect]:
        """Reissue the versions, so that they replace those that the first ones did not cover."""
        if not state.health.writable:
            return self._end(FailedCode.INDETERMINATE, "the coordinator's disk refuses writes")
        keys = [self.keys[at] for at in self.missed]
        unfit = state.health.why_not(eligibility.COUNT, map(partition_of, keys))
        if unfit is eligibility.UNPREPARED or not all(
            is_for(state, state.node_id, it) for it in keys
        ):
            return self._end(
                FailedCode.INDETERMINATE,
                "the key moved to other owners while it was being written concurrently",
            )
        self.made_again = True
        rows: list[Row] = []
        latest = list(self.records)
        for at, shown in self.missed.items():
            key, index = self.keys[at], self.indexes[at]
            made = make_again(state, key, NewVersion(latest[at], self.contexts[index]), shown)
            latest[at], self.contexts[index] = made
            rows.append((key, made.record))
        state.counters["puts_made_again"] += len(rows)
        self.records = latest
        return self._begin_again(state, rows)

    def _settle(self, state: NodeState) -> list[Effect]:
        result = self.quorum.result
        if result is QuorumResult.LOST:
            return self._pause(state)
        if result is QuorumResult.WON and self.stored:
            if self.missed and not self.made_again and not self.quorum.sloppy:
                return self._make_again(state)
            if self.must_invalidate and len(self.quorum.yes) < len(self.quorum.owners):
                return self._invalidate(state)
            return self._finish(state)
        return []

    def _invalidate(self, state: NodeState) -> list[Effect]:
        """Reach the level once more, among the owners that have the records."""
        self.id, quorum = state.new_id(), self.quorum
        self.is_paused = self.must_invalidate = False
        self.spare = []
        for owner in quorum.owners:
            quorum.fail(owner, "it has not acknowledged the write")
        asked = [owner for owner in quorum.yes if owner != state.node_id]
        quorum.yes = [owner for owner in quorum.yes if owner == state.node_id]
        head = self._head(state)
        return [Send(owner, Invalidate(*head, *self._part(owner))) for owner in asked]

    def _pause(self, state: NodeState) -> list[Effect]:
        """The level is out of reach: wait for a restart, or fail."""
        turn = next_attempt(state, self.request, self.deadline, has_waited=self.has_waited)
        is_overload = any(NotAsked.NO_CREDIT.value in why for why in self.quorum.failed.values())
        if not turn or is_overload or not state.health.writable:
            return self._end(FailedCode.INDETERMINATE, "")
        self.turn = turn
        self.is_paused = self.has_waited = True
        return []

    def _receipt(self) -> Message:
        quorum = self.quorum
        return PutDone(
            self.origin.id,
            self.epoch,
            quorum.needed,
            quorum.replicas(),
            quorum.sloppy,
            self.hinted,
            self.contexts,
            self.errors,
        )

    def _finish(self, state: NodeState) -> list[Effect]:
        self.done = True
        is_seen = meets_quorum_reads(state, self.request.level, *self.owner_sets)
        shown = self._shown() if is_seen and not self.quorum.sloppy else NO_RECORDS
        return acknowledge(state, self, self._receipt(), shown)

    def _shown(self) -> AcknowledgedRecords:
        quorum = self.quorum
        stored = [owner for owner in quorum.yes if owner not in quorum.fallbacks]
        asked = [o for o in quorum.owners if o not in quorum.failed and o not in self.unreachable]
        return AcknowledgedRecords(self.keys, self.records, stored, asked, is_new=True)
