"""A put at the level ``SLOPPY_QUORUM`` or ``ANY``, as in section 4.6 of the Dynamo paper.

It is an ordinary put while enough of the key's *owners*, the N members that store it, can
acknowledge it for the level. If too few can, the put *spreads*: it writes to the first N reachable
members of the key's preference list, and counts the acknowledgement of each. The members among
these that are not owners are *fallback members*, and store the record as a hint. A member that
fails or is silent is passed over, and the next member of the list takes its place.

The put runs in *rounds*, each with its own request id and quorum. Its stage is ``CREATE`` before
the first round, and ``REPLICATE`` during each round. Later rounds send the same records.

- ``_with_owners`` runs a round of the ordinary put, and ``_spread`` runs a round among the first
  reachable members. Hints are kept for the owners that a round leaves out.
- A round is *lost* if too many members fail it. After a lost round, or if members are silent for
  about a second, the put spreads without the failed or silent members.
- If too few other members are left to spread to, the put goes on waiting for the silent members. If
  its round is lost, it ends as an ordinary put does: it fails, or pauses for owners that may be
  restarting.

If no owner can coordinate, a fallback member does (``_stand_in``). Three rules keep causality
exact:

1. It builds the new version on the merge of all its hints for the key, and stores it as a hint.
2. It writes under a temporary *actor* id (its name in vector clocks), and gives that id up when it
   deletes a hint. Otherwise its next version would replace the version in the deleted hint,
   although the new writer has never seen that one.
3. Tombstones that are newer than an undelivered hint are not garbage-collected, so the hint cannot
   bring a deleted value back.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from math import inf
from types import MappingProxyType
from typing import Final

from dynamokv.causality.vector_clock import join_contexts
from dynamokv.ports import Row
from dynamokv.protocol.base.effects import Effect, Send, answer
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.coordinator.new_versions import (
    CONTEXT_ENTRIES_MAX,
    count_refusals,
    make_as_fallback,
    unless_too_large,
)
from dynamokv.protocol.coordinator.put import CREATE, REPLICATE, PutOp
from dynamokv.protocol.coordinator.quorum import LOST, WON, why_not_here
from dynamokv.protocol.coordinator.routing import within_region
from dynamokv.protocol.coordinator.sloppy_quorum import (
    NO_FALLBACKS,
    SILENT,
    first_reachable,
    hint_of,
    silent_at,
    too_few,
)
from dynamokv.protocol.coordinator.write_path import replicate
from dynamokv.protocol.coordinator.write_set import SPLIT_BATCH, WriteSet
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.hinted_handoff.delivery import DEPARTING, HINTS_FULL
from dynamokv.protocol.replica.identity import FALLBACK_PREFIX
from dynamokv.records import record as records
from dynamokv.records.context import NOTHING_SEEN, open_token, own_dot
from dynamokv.ring.record import replicas_of
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from dynamokv.wire.messages.calls import ONE_BY_ONE

UNSAFE_DELETE: Final = (
    "no owner of the key can be reached, so its value could show again after this delete: pass the "
    "context of a read() that an owner has answered, or wait for an owner"
)

LONG_CONTEXT: Final = (
    f"the key's context has over {CONTEXT_ENTRIES_MAX} entries, which is too many for a write "
    "without an owner, so nothing was written: wait for an owner"
)


class SloppyPut(PutOp):
    """One ``PutRequest`` that needs no owner.

    It extends the ordinary put, ``PutOp``, whose ``on_timer`` is called at the time ``turn``. The
    ``result`` of a quorum is ``WON`` at W acknowledgements, and ``LOST`` once W is out of reach.
    ``first_reachable`` makes the quorum of a round that spreads, and its result is ``LOST`` from
    the start if too few members can be asked.

    Attributes:
        writes: the keys and their new records.
        quorum: counts the acknowledgements of this round. ``quorum.owners`` lists all members that
            are asked, including the fallback members.
        awaits_own_write: the reply has to wait for this node's own disk.
        fallbacks: in an ordinary round, the unreachable owners, and the fallback members that keep
            hints for them.
        abstains: in an ordinary round, this node stores the records but does not count towards W.
        cause: the reason of a failure, as a flag that the caller's code can test.
        spreads: the present round counts the first reachable members, and not the owners.
        hinted: the owners for which this node has stored a hint in a round that spreads.
        passed_over: the members that have failed this put, and why.
        silent_from: the time from which members that have not answered the present round count as
            silent.
    """

    spreads = False
    silent_from = -inf
    hinted: tuple[NodeId, ...] = ()
    passed_over: Mapping[NodeId, str] = MappingProxyType({})

    def start(self, state: NodeState) -> list[Effect]:
        """Begin the put. It is called again after a pause, and when the owners have changed."""
        if self.stage is not CREATE:
            self.passed_over = {}
            return self._spread(state) if self.spreads else self._with_owners(state)
        keys, owners = state.ring.locate_all(self.request.names)
        # If the keys have different owners, the ordinary put tells the sender to regroup them.
        if owners is None or self._has_strict_quorum(state, keys, owners):
            return self._with_owners(state)
        self.epoch = state.ring.epoch
        self.owner_sets = (owners,)
        # An owner that hangs runs out of flow-control credit before it counts as down, so pass over
        # such owners too.
        busy = [it for it in replicas_of(owners) if state.why_not(it) is NotAsked.NO_CREDIT]
        self.passed_over = dict.fromkeys(busy, NotAsked.NO_CREDIT)
        self.quorum = first_reachable(state, self.request.level, owners, self.passed_over)
        if self.quorum.result is LOST and busy:
            return self._end(*state.overloaded(state.load.credit.refusal(busy)))
        if self.quorum.result is LOST:
            return self._end(FailedCode.UNAVAILABLE, too_few(state, self.quorum))
        if state.node_id not in owners:
            return self._stand_in(state, keys)
        self.writes = self._create_versions(state, keys)
        return self._spread(state) if self.writes.keys else self._refuse(state)

    def _has_strict_quorum(
        self, state: NodeState, keys: list[bytes], owners: tuple[NodeId, ...]
    ) -> bool:
        """Whether this node is an owner whose copy counts, and enough owners can store the put."""
        # ``why_not`` and ``why_not_here`` are ``None`` for a peer that can be asked, and for an own
        # copy that counts. ``groups`` has each set of owners that needs a quorum, with its W.
        up = {it for it in replicas_of(owners) if not state.why_not(it)} - state.peers.stalled
        groups = state.needs(self.request.level, owners)
        is_able = state.node_id in owners and not why_not_here(state, keys)
        return is_able and all(len(up.intersection(it)) >= needed for it, needed in groups)

    def _with_owners(self, state: NodeState) -> list[Effect]:
        """Run a round of an ordinary put."""
        self.spreads = False
        self.turn = self.deadline
        effects = super().start(state)
        self.silent_from = silent_at(state, self.deadline, self.quorum.owners)
        self.turn = min(self.turn, self.silent_from)
        return effects

    def _stand_in(self, state: NodeState, keys: list[bytes]) -> list[Effect]:
        """Create the new versions as a fallback member, and spread them."""
        request = self.request
        if request.repeats_a_name:  # Here, a key's second write could not build on its first.
            return self._end(SPLIT_BATCH, ONE_BY_ONE)  # The sender repeats the keys one by one.
        tokens = request.contexts or [b""] * len(keys)
        for key, token in zip(keys, tokens, strict=True):
            if why := self._why_owner_needed(state, key, token):
                # If only this region's owners count, the text also suggests a wider level.
                return self._end(FailedCode.NO_COPY, within_region(state.ring, request.level, why))
        made = map(partial(make_as_fallback, state, request), keys, request.values, tokens)
        # An ordinary put without a context is repeated to replace the siblings that owners report.
        # ``given=None`` turns that off.
        self.writes = WriteSet(keys, unless_too_large(state, keys, made), given=None)
        count_refusals(state, self.writes.errors)
        return self._spread(state) if self.writes.keys else self._refuse(state)

    def _why_owner_needed(self, state: NodeState, key: bytes, token: bytes) -> str:
        """Why a fallback member must not write this key; empty if it may. ``token`` is the context
        that the application has passed."""
        try:
            seen = open_token(token or NOTHING_SEEN, key, state.ring.record.context_key)
        except ValueError:
            return ""  # This key alone is refused later, with the error for its context.
        held = records.context_of(state.hints.newest_record(key, self.owner_sets[0]))
        if len(join_contexts(seen, held)) > CONTEXT_ENTRIES_MAX:
            return LONG_CONTEXT
        if not self.request.delete:
            return ""
        # A delete must replace the value that the owners hold, which it cannot do if its writer has
        # seen only hints. The writer has seen only hints if all actors in its context belong to
        # fallback members. If a put has returned the context, that put's own version (``own``)
        # counts as seen too.
        actors = [*seen, own.actor] if (own := own_dot(token)) else seen
        return UNSAFE_DELETE if all(it.startswith(FALLBACK_PREFIX) for it in actors) else ""

    # --- A round with the first reachable members -------------------------------------------------

    def _spread(self, state: NodeState) -> list[Effect]:
        """Write locally, and to the first reachable members that were not passed over."""
        owner_sets = state.ring.owner_sets(self.writes.keys)
        level = self.request.level
        if len(owner_sets) > 1:
            # The keys have moved apart, and have no common preference list any more.
            return self._with_owners(state)
        if self.stage is not CREATE:
            self.id = state.new_id()  # Answers to the earlier round must not count.
        self.epoch = state.ring.epoch
        self.owner_sets = owner_sets
        self.quorum = quorum = first_reachable(state, level, owner_sets[0], self.passed_over)
        self.spreads = True
        self.fallbacks = NO_FALLBACKS
        self.awaits_own_write = True
        self.abstains = False
        self.writes.split(state.ring, owners=())  # Each member gets all keys.
        other_owners = [it for it in replicas_of(owner_sets[0]) if it != state.node_id]
        away = [it for it in other_owners if it in quorum.failed]
        rows = self._local_rows(state, away)
        if rows is None:  # This fallback member takes no more hints: it is full, or is leaving.
            self.cause = m.NO_ROOM
            is_sent = self.stage is not CREATE
            code = FailedCode.INDETERMINATE if is_sent else FailedCode.UNAVAILABLE
            if state.node_id in state.ring.departing:
                self.cause = m.NO_CAUSE
                return self._end(code, f"{DEPARTING}: call another member")
            cure = "bring the owners back, or raise hint_bytes and hint_bytes_per_target"
            return self._end(code, f"{HINTS_FULL}: {cure}")
        self.stage = REPLICATE
        self.turn = self.silent_from = silent_at(state, self.deadline, quorum.owners)
        write = self._message(state, self.writes.keys, self.writes.records)
        present = [it for it in other_owners if it not in away]
        effects = replicate(state, self.id, rows, write, present)
        # Each fallback member keeps its copy as a hint for a different absent owner. There may be
        # too few fallback members, so the owners in this region come first.
        away.sort(key=state.ring.abroad.__contains__)
        fallbacks = [it for it in quorum.owners if it not in (state.node_id, *other_owners)]
        return effects + [
            self._send_hint(state, fallback, hint_of(write, owner))
            for fallback, owner in zip(fallbacks, away, strict=False)
        ]

    def _send_hint(self, state: NodeState, fallback: NodeId, hint: m.Hint) -> Send:
        """The message that asks a fallback member to keep the records. ``SloppyTouchWrite`` in
        ``touch.py`` overrides this method."""
        return Send(fallback, hint)

    def _local_rows(self, state: NodeState, away: list[NodeId]) -> list[Row] | None:
        """The rows to store here: this node's own copy, and a hint for each owner that is away, so
        that whichever owner returns first gets the write. ``None`` if this node is a fallback
        member, and can store no hint."""
        owners = self.owner_sets[0]
        writes = self.writes
        hints = state.hints
        is_owner = state.node_id in owners
        rows = list[Row]()
        if is_owner and self.stage is CREATE:
            rows += zip(writes.keys, writes.records, strict=True)
        elif is_owner:
            rows += writes.merge_locally(state, abstained=False)
        # An owner's hint only refers to its own copy. A fallback member's hint holds the record.
        add = hints.add_reference if is_owner else hints.add_data
        # The hints of a fallback member are its copy, so it needs one even if no owner is away.
        targets = away if away or is_owner else owners[:1]
        added = {owner: add(owner, writes.keys, writes.records) or [] for owner in targets}
        self.hinted = tuple([owner for owner in targets if added[owner]])
        rows += [row for hint_rows in added.values() for row in hint_rows]
        return rows if is_owner or self.hinted else None

    # --- Answers, failures and silence ------------------------------------------------------------

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        """Pass over the members that are silent, if others can take their places."""
        is_due = self.stage is REPLICATE and self.silent_from <= now < self.deadline
        # Members are passed over only once this node's own write is durable, or its disk is known
        # to hang.
        if is_due and (not self.awaits_own_write or state.node_id in state.peers.stalled):
            silent = dict.fromkeys(filter(self.waits_for, self.quorum.owners), SILENT)
            if self._pass_over(state, silent):
                return self._spread(state)
        if is_due:
            # Nobody was passed over, so go on waiting, and check again later.
            self.silent_from = silent_at(state, self.deadline, asked=())
        effects = super().on_timer(state, now)
        if self.stage is REPLICATE and now < self.silent_from:
            self.turn = min(self.turn, self.silent_from)
        return effects

    def _advance(self, state: NodeState) -> list[Effect]:
        """After each answer: reply if W is reached, and give the round up if it is out of reach."""
        waits_for_stall = self.awaits_own_write and state.node_id in state.peers.stalled
        if waits_for_stall and self.quorum.result is WON:
            # This node's disk hangs, so the acknowledgements of W other members will do. This
            # node's copy lacks the write and may still be read, so the put counts as sloppy.
            self.spreads = True
            self.awaits_own_write = False
            self.hinted = self.hinted or tuple(map(NodeId, self.fallbacks.hinted))
        if (result := self.quorum.result) is LOST:
            return self._lose(state)
        return self._reply(state) if result is WON and not self.awaits_own_write else []

    def _lose(self, state: NodeState) -> list[Effect]:
        """The round has failed. Go on without its failed members, or else wait for them."""
        # Do not spread if owners are merely overloaded: hints would add to their load later. The
        # exception is a round that lacked flow-control credit for some owners from its start
        # (``short``), because hints for those owners exist already.
        is_overload = self.quorum.has_failed_for(NotAsked.NO_CREDIT) and not self.quorum.short
        if not is_overload and state.health.writable and self._pass_over(state, {}):
            return self._spread(state)
        return super()._lose(state)

    def _may_succeed(self, state: NodeState) -> bool:
        """After a pause: whether it is worth starting again."""
        quorum = first_reachable(state, self.request.level, self.owner_sets[0], {})
        return (self.spreads and quorum.result is not LOST) or super()._may_succeed(state)

    def _pass_over(self, state: NodeState, silent: dict[NodeId, str]) -> bool:
        """Add the failed and the ``silent`` members to ``passed_over``, unless too few other
        members would be left. Returns whether they were added."""
        failed = {**self.passed_over, **self.quorum.failed, **silent}
        # Never pass over this node. It stores the write even if it does not count towards the
        # quorum because it may have lost earlier writes.
        failed.pop(state.node_id, None)
        owners, *moved_apart = state.ring.owner_sets(self.writes.keys)
        # Keys with different owners have no common preference list.
        if moved_apart or first_reachable(state, self.request.level, owners, failed).result is LOST:
            return False
        self.passed_over = failed
        return True

    def _reply(self, state: NodeState) -> list[Effect]:
        if not self.spreads:
            return super()._reply(state)
        # A normal write waits until the copies that members cache under read leases are invalid. No
        # quorum read has to see a sloppy write, so this reply need not wait.
        self.done = True
        state.counters["sloppy_writes"] += len(self.writes.keys)
        return [answer(self.origin, self._receipt(self.writes))]

    def _receipt(self, writes: WriteSet) -> m.Message:
        done = super()._receipt(writes)
        assert type(done) is m.PutDone
        is_sloppy = self.spreads or self.hinted
        return done._replace(sloppy=True, hinted=[*self.hinted]) if is_sloppy else done
