"""A get at the level ``SLOPPY_QUORUM`` or ``ANY``, as in section 4.6 of the Dynamo paper.

It is an ordinary get while enough of the key's *owners*, the N members that store it, can answer
for the level. If too few can, the get *spreads*: it asks the first N reachable members of the key's
preference list. The members among these that are not owners are *fallback members*, and answer with
what their hints hold. A member that fails or is silent is passed over, and the next member of the
list takes its place.

A fallback member knows only the writes since the owners went away. So the get waits for all members
that it has asked, and not only for the R answers that the level needs. For the same reason, it
reports a key as missing only if an owner has answered.

An example, with the owners A, B and C, and R = 2. A and B are down, so the get spreads to C, D and
E. If C is silent for about a second, the get replies with the hints of D and E, provided that these
hints contain every requested key. Otherwise the get spreads again without C. If a key is still
missing then, and C still counts as up, the get asks C again, and waits for its answer.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import LOCAL, Effect, Send, answer
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.coordinator.get import COLLECT, REPAIR, GetOp
from dynamokv.protocol.coordinator.own_copy import try_read
from dynamokv.protocol.coordinator.quorum import LOST, WON, why_not_here
from dynamokv.protocol.coordinator.read_set import ReadSet, seals_of
from dynamokv.protocol.coordinator.routing import within_region
from dynamokv.protocol.coordinator.sloppy_quorum import SILENT, first_reachable, silent_at, too_few
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.hinted_handoff.delivery import read_hints
from dynamokv.records import record as records
from dynamokv.ring.record import replicas_of
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode

UNKNOWN_KEY: Final = (
    "no owner of the key can be reached, and no fallback member has it, so it may exist or not: "
    "wait for an owner, or put() with context=dynamokv.REPLACE_NOTHING, which keeps the values "
    "that you cannot read. Adds to a set need no owner either"
)


class SloppyGet(GetOp):
    """One ``GetRequest`` that needs no owner. Its stage is ``COLLECT`` until it has replied.

    It extends the ordinary get, ``GetOp``, which calls ``_advance`` after each answer, ``_hedge``
    when the timer fires at ``turn``, and ``_lose`` when R is out of reach.

    Attributes:
        quorum: counts the answers. Once the get spreads, ``quorum.owners`` lists all members that
            are asked, including the fallback members.
        reads, waiting: the answers so far, and the members that have yet to answer.
        key_owners: the real owners of the keys. It is empty until the get spreads.
        passed_over: the members that have failed this get, and why.
        silent_from: the time from which members that have not answered count as silent. It is 0
            until the get spreads or its first timer fires.
        needs_owner: whether the get waits for silent members, and does not pass over them. That is
            necessary once the fallback members have turned out to lack a key.
    """

    key_owners: tuple[NodeId, ...] = ()
    passed_over: Mapping[NodeId, str] = MappingProxyType({})
    silent_from = 0.0
    needs_owner = False

    def start(self, state: NodeState) -> list[Effect]:
        """Begin by asking the owners. This is called again when the key's owners have changed."""
        self.key_owners = ()
        self.passed_over = {}
        self.silent_from = 0.0
        if state.peers.full and self.stage is COLLECT and self._are_owners_full(state):
            # Owners with full disks still answer reads, but the latest writes have gone to fallback
            # members.
            return self._spread(state, {})
        return super().start(state)

    def _are_owners_full(self, state: NodeState) -> bool:
        """Whether full disks leave too few owners for a write at this level."""
        owners = state.ring.locate(self.request.names[0])[1]
        peers = state.peers
        working = peers.up - peers.full
        groups = state.needs(self.request.level, owners)  # each with the answers that it needs
        is_short = any(len(working.intersection(it)) < needed for it, needed in groups)
        return is_short and not peers.full.isdisjoint(owners)

    def _lose(self, state: NodeState, code: FailedCode, detail: str) -> list[Effect]:
        """The members that were asked cannot reach the level: go on without the failed ones."""
        # Do not spread, but fail the get, in two cases: an owner is merely overloaded, or no member
        # has failed at all, as when the caller's region has too few owners for the level.
        if self.quorum.has_failed_for(NotAsked.NO_CREDIT) or not self.quorum.failed:
            return self._end(code, detail)
        return self._spread(state, self.quorum.failed)

    def _spread(self, state: NodeState, failed: Mapping[NodeId, str]) -> list[Effect]:
        """Ask the first reachable members that were not passed over."""
        keys, owners = state.ring.locate_all(self.request.names)
        if owners is None:
            return self._end(FailedCode.REGROUP, "the keys have different owners now")
        self.id = state.new_id()
        self.epoch = state.ring.epoch
        self.version = state.ring.version
        self.key_owners = owners
        self.passed_over = {**self.passed_over, **failed}
        # Puts pass over members with full disks, and so write to members further along the
        # preference list. Ask that many more members.
        level = self.request.level
        extra = len(state.peers.full)
        self.quorum = quorum = first_reachable(state, level, owners, self.passed_over, extra)
        if quorum.result is LOST:  # Too few can be asked.
            return self._end(FailedCode.UNAVAILABLE, too_few(state, quorum))
        self.reads = ReadSet(keys, quorum, is_split=False)  # All keys have the same owners.
        self.spare = []  # All are asked at once.
        self.waiting = [it for it in quorum.owners if it != state.node_id]
        self.turn = self.silent_from = silent_at(state, self.deadline, self.waiting)
        if state.node_id in quorum.owners:
            try_read(state, quorum, self._read_here)  # If it cannot, the other members answer.
        head = self._head(state)  # request id, ring version and time left
        replicas = replicas_of(owners)
        fetch = m.Fetch(*head, keys, digests=[])
        fetch_hints = m.FetchHints(*head, keys)
        asks = [Send(it, fetch if it in replicas else fetch_hints) for it in self.waiting]
        return [*asks, *self._advance(state)]

    def _read_here(self, state: NodeState) -> None:
        """Count this node's own answer: its hints, or its copy if it is an owner."""
        reads = self.reads
        me = state.node_id
        if me not in replicas_of(self.key_owners):
            try:
                reads.add(state, me, m.Fetched(self.id, read_hints(state, reads.keys)))
            except StorageError as error:
                self.quorum.fail(me, str(error)[: limits.TEXT_BYTES_MAX // 2])
        elif why_not := why_not_here(state, reads.keys):
            self.quorum.leave_out(me, why_not)
        else:
            reads.read_local(state)

    def _hedge(self, state: NodeState, now: float) -> list[Effect]:
        """Handle a late answer. At first, ask a spare owner, as an ordinary get does. From
        ``silent_from`` on, pass over the silent members, if enough other members are left."""
        if self.stage is not COLLECT:
            return super()._hedge(state, now)
        self.silent_from = self.silent_from or silent_at(state, self.deadline, self.waiting)
        if now >= self.silent_from:
            # The get has spread, and can do without the silent members.
            if self.key_owners and self.quorum.result is WON and self._knows_all():
                return self._reply(state) + self._repair(state)
            failed = {**self.quorum.failed, **dict.fromkeys(self.waiting, SILENT)}
            owners = state.ring.locate(self.request.names[0])[1]
            others = first_reachable(state, self.request.level, owners, failed)
            if others.result is not LOST and not self.needs_owner:
                return self._spread(state, failed)
            self.silent_from = silent_at(state, self.deadline, ())
        # Only a get that has not spread has spare owners left to ask.
        effects = [] if self.key_owners else super()._hedge(state, now)
        self.turn = self.silent_from if self.key_owners else min(self.turn, self.silent_from)
        return effects

    def _advance(self, state: NodeState) -> list[Effect]:
        """After each answer: once all who were asked have answered, reply, fail or spread again."""
        if not self.key_owners:
            return super()._advance(state)
        if self.waiting:
            return []
        if self.quorum.result is not WON:
            return self._lose(state, FailedCode.READ_FAILED, "")
        if self._knows_all():
            return self._reply(state) + self._repair(state)
        # No owner has answered, and the fallback members lack a key.
        silent = {it for it in self.key_owners if self.passed_over.get(it) is SILENT}
        if silent.isdisjoint(state.peers.up):
            # If the level counts only this region's owners, ``within_region`` adds that.
            why = within_region(state.ring, self.request.level, UNKNOWN_KEY)
            return self._end(FailedCode.NO_COPY, why)
        # An owner may be merely slow, and a get at a strict level would wait for it too.
        self.passed_over = {it: why for it, why in self.passed_over.items() if it not in silent}
        self.needs_owner = True
        return self._spread(state, {})

    def _knows_all(self) -> bool:
        """Whether an owner has answered, or the fallback members have each of the keys."""
        return any(it in self.key_owners for it in self.quorum.yes) or all(self.reads.merged())

    def _reply(self, state: NodeState) -> list[Effect]:
        if not self.key_owners:
            return super()._reply(state)
        self.stage = REPAIR
        self.replied = True
        quorum = self.quorum
        merged = self.reads.merged()
        if self.origin.peer != LOCAL:
            merged = records.fitting(merged)  # the first ones that fit into one message
        state.counters["sloppy_reads"] += len(merged)
        # A seal is a keyed checksum of a record's context, without which a put refuses it.
        seals = seals_of(state, self.reads.keys, merged) if self.request.sealed else []
        # While a key moves, its future owners may still lack it, so they count as fallback members.
        from_owners = [it for it in quorum.yes if it in self.key_owners]
        from_others = [it for it in quorum.yes if it not in self.key_owners]
        done = m.GetDone(
            id=self.origin.id,
            epoch=self.epoch,
            needed=quorum.needed,
            replicas=[*from_owners, *from_others],
            records=merged,
            seals=seals,
            sloppy=True,
            has_owner=bool(from_owners),
        )
        return [answer(self.origin, done)]
