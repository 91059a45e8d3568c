"""Who belongs to the ring, and who owns what: an epoch names one record, no member serves under a
record before the rules allow it, and new owners hold what was acknowledged before they count.

Knows: every step of every process, its disk, and what connections stand. Must not know: how members
agree, or how a copy is made.

Rules:
    - Two records of one epoch are never seen anywhere: known, announced or sent.
    - The epochs of a process only grow.
    - A replica answers under a record that it has written, behind all earlier writes. It answers a
      comparison under one that is on its disk.
    - It serves a request only if both sides name the same owners.
    - What was acknowledged at QUORUM is held by a majority of the owners, also of new ones.
    - In a joint move, a quorum is one of the owners and one of the next owners.
    - A member has not moved while it answers where it was.

With several regions, ``regional_levels.py`` counts the quorums.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final, get_args

from dynamokv.merkle.messages import Answer, SameRoots
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.protocol.membership.request_gate import partitions_of, version_of
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import BASE_LEVEL, MemberState, MovePhase, RingRecord
from dynamokv.ring.record_codec import decode, encode
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.types import ClusterId, Consistency, NodeId, replicas_needed
from dynamokv.wire import messages as m
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.history import Acknowledged, Checker, History, Read
from tests.simulation.campaign.inspection import stored
from tests.simulation.campaign.key_history import KeyHistory, Seen

ANSWERS_NS: Final = 1 * SECOND
"""A member whose connection stands for so long is known to be there."""

TELLING: Final = frozenset({m.Announce, m.TopologyReply, m.RecoverState})
SERVING: Final = frozenset({m.Replicated, m.Siblings, m.Fetched, m.DigestMatch})
COMPARING: Final = frozenset({*get_args(Answer), SameRoots})

_EPOCH, _SECRET, _CLEARS = 3, 7, 14
"""Positions in an encoded record."""


class MembersAgree(Checker):
    """Held at every step, and at every answer.

    Args:
        durable: what is acknowledged survives the faults of this run.
        votes: what voters have promised does.
        history: of the keys.
        members: the running ones.
        resumed_ns: when a process last went on after a pause.
    """

    def __init__(
        self,
        report: Callable[[Rule, bytes, str], None],
        *,
        durable: bool,
        votes: bool,
        history: History,
        members: Callable[[], list[Process]],
        resumed_ns: Callable[[Process], int],
    ) -> None:
        super().__init__(report, durable=durable)
        self._votes = votes
        self._history = history
        self._members = members
        self._resumed_ns = resumed_ns
        self._encoded: dict[tuple[ClusterId, int], list[Any]] = {}
        self._marks: dict[tuple[ClusterId, int], list[Any]] = {}
        self._records: dict[int, RingRecord] = {}
        self._latest: RingRecord | None = None
        self._seen: dict[Process, RingRecord] = {}
        self._written: dict[Process, int] = {}
        self._durable: dict[Process, int] = {}

    def watch(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        """One step."""
        if process.committer is None:
            return
        record = process.state.ring.topology
        if event is None:
            self._written[process] = self._durable[process] = process.state.ring.stored_epoch
        elif type(event) is e.TopologyStored:
            self._durable[process] = max(self._durable[process], event.epoch)
        if record is not None and self._seen.get(process) is not record:
            self._adopts(process, record)
        for effect in effects:
            if type(effect) is e.Write:
                self._writes(process, effect)
                effect = effect.then  # type: ignore[assignment]
            if type(effect) is e.Confirm:
                effect = effect.answer
            if type(effect) is e.Send:
                self._sends(process, event, effect.message)
            elif type(effect) is e.Connect and record is not None:
                self._connects(process, record, effect)

    def on_acknowledged(self, told: Acknowledged) -> None:
        """As many replicas as the level needs, in each group that counts."""
        done, latest = told.done, self._latest
        count = self._count_sloppy if done.sloppy else self._count
        count(told.asked.key, told.asked.level, done)
        partition = row_keys.partition_of(told.asked.key)
        if latest is not None and latest.versions[partition] > done.epoch:
            # One replica that has no copy any more may have been enough.
            told.history.excused |= told.known

    def on_read(self, read: Read, history: KeyHistory, seen: Seen, done: m.GetDone) -> None:
        """The same."""
        (self._count_sloppy if done.sloppy else self._count)(read.key, read.level, done)

    def _count_sloppy(self, key: bytes, level: int, done: m.PutDone | m.GetDone) -> None:
        """Any member counts, if its copy is as durable as an owner's."""
        record = self._records.get(done.epoch)
        if record is None:
            return
        partition = row_keys.partition_of(key)
        owners, move = record.owners[partition], record.moves[partition]
        counted = {*done.replicas}
        in_memory = {it.node_id for it in record.members if not it.durable}
        if in_memory.isdisjoint((*owners, *(move.next_owners if move else ()))):
            counted -= in_memory
        needed = done.needed if record.regions else replicas_needed(level, len(owners))
        if len(counted) < needed:
            self.report(Rule.QUORUM, key, f"{len(counted)} members count, and {needed} are needed")
        if type(done) is m.GetDone and done.has_owner == counted.isdisjoint(owners):
            self.report(Rule.QUORUM, key, "a sloppy read is wrong about whether an owner answered")

    def _count(self, key: bytes, level: int, done: m.PutDone | m.GetDone) -> None:
        record = self._records.get(done.epoch)
        if record is None or len(record.regions) > 1:
            return
        partition = row_keys.partition_of(key)
        move = record.moves[partition]
        groups = [record.owners[partition]]
        if move is not None and move.phase is MovePhase.JOINT:
            groups.append(move.next_owners)
        for group in groups:
            counted, needed = len({*done.replicas} & {*group}), replicas_needed(level, len(group))
            if counted < needed:
                text = f"{counted} of {len(group)} owners answered in epoch {done.epoch}"
                self.report(Rule.QUORUM, key, f"{text}, and {needed} are needed")

    # --- records ----------------------------------------------------------------------------------

    def _adopts(self, process: Process, record: RingRecord) -> None:
        before = self._seen.get(process)
        self._seen[process] = record
        same_ring = before is not None and before.cluster_id == record.cluster_id
        if before is not None and same_ring and record.epoch <= before.epoch:
            self._report(f"{process.name} goes from epoch {before.epoch} to {record.epoch}")
        self._compare(process, encode(record))

    def _compare(self, process: Process, fields: list[Any]) -> None:
        identity = (fields[1], fields[_EPOCH])
        marks = fields[_CLEARS:]
        if fields[_SECRET] and self._marks.setdefault(identity, marks) != marks and self._votes:
            self._report(f"{process.name} knows other clear marks of epoch {fields[_EPOCH]}")
        if known := self._encoded.get(identity):
            is_shared = bool(known[_SECRET] and fields[_SECRET])  # between members
            if known != fields and (is_shared or _public(known) != _public(fields)) and self._votes:
                self._report(f"{process.name} knows another record of epoch {fields[_EPOCH]}")
            return
        self._encoded[identity] = fields
        record = decode(fields)
        self._records[record.epoch] = record
        before = self._latest
        if before is None or record.epoch > before.epoch:
            self._latest = record
            former = self._history.former
            former |= {it.node_id for it in (before or record).members}
            former -= {it.node_id for it in record.members if it.state is not MemberState.LOST}
        if before is not None and before.cluster_id == record.cluster_id:
            self._owners_change(before, record)

    def _owners_change(self, before: RingRecord, record: RingRecord) -> None:
        """A record is seen for the first time: its new owners hold what they must."""
        changed = {
            partition
            for partition, (old, new) in enumerate(zip(before.owners, record.owners, strict=True))
            if set(old) != set(new)
        }
        if not changed:
            return
        running = {member.state.node_id: member for member in self._members()}
        for member in record.members:
            if member.state is MemberState.LOST:  # no move waits for it, even if it runs again
                running.pop(member.node_id, None)
        for key, history in self._history.keys.items():
            partition = row_keys.partition_of(key)
            if partition not in changed:
                continue
            owners = record.owners[partition]
            if not set(before.owners[partition]) <= set(owners):
                # No other replica may have what one alone had acknowledged.
                history.excused = (1 << len(history.minted)) - 1
            must_know = history.quorum & ~history.collected
            if not self.durable or not must_know or len(before.regions) > 1:
                continue
            lacking = [
                must_know & ~history.seen(stored(running[owner], key)).known
                for owner in owners
                if owner in running
            ]
            spare = len(owners) - replicas_needed(Consistency.QUORUM, len(owners))
            for minted in history.minted:
                if sum(bool(bits & minted.bit) for bits in lacking) > spare:
                    text = f"epoch {record.epoch} has owners without {minted.label}"
                    self.report(Rule.ACKNOWLEDGED, key, text)

    # --- steps ------------------------------------------------------------------------------------

    def _writes(self, process: Process, write: e.Write) -> None:
        if type(write.then) is e.TopologyStored:
            self._written[process] = max(self._written[process], write.then.epoch)

    def _sends(self, process: Process, event: Event | None, message: m.Message) -> None:
        kind, state = type(message), process.state
        if kind in TELLING:
            self._compare(process, message.topology)  # type: ignore[union-attr]
            return
        if kind not in SERVING and kind not in COMPARING:
            return
        if type(event) in (e.PromiseStored, e.Confirm):
            return  # it was served when the Prepare came, and waited for the disk
        asked: Any = event.message if type(event) is e.Received else None
        answers = getattr(message, "id", 0)
        is_request = hasattr(asked, "epoch") or hasattr(asked, "version")
        at_once = is_request and getattr(asked, "id", None) == answers
        if kind in COMPARING and not at_once:
            return  # the rest of a comparison that began before
        if not at_once and not state.ring.is_member(state.node_id):
            return  # it was served before the member was removed, and waited for a lease
        known = (self._durable if kind in COMPARING else self._written)[process]
        if known < state.ring.epoch:
            self._report(
                f"{process.name} serves in epoch {state.ring.epoch}, and has stored {known}"
            )
        if not at_once:
            return
        assert state.ring.topology is not None
        version = max(state.ring.topology.versions[p] for p in partitions_of(state, asked))
        if not version <= (named := version_of(asked)) <= state.ring.epoch:
            text = f"{process.name} serves version {version} to one that knows {named}"
            self._report(text)

    def _connects(self, process: Process, record: RingRecord, effect: e.Connect) -> None:
        """It believes that a member has moved."""
        member = record.member(NodeId(effect.peer))
        link = process.endpoint.links.get(effect.peer)
        if member is None or member.address == effect.address or link is None or link.to is None:
            return
        if link.address != member.address:
            return  # it has moved there before
        there = link.to.listener
        if not isinstance(there, Process) or there.state.node_id != member.node_id:
            return
        since_ns = max(link.made_ns, self._resumed_ns(process))
        if process.world.schedule.now_ns - since_ns > ANSWERS_NS:
            text = f"{process.name} moves {member.address}, which answers, to {effect.address}"
            self._report(text)

    def _report(self, text: str) -> None:
        self.report(Rule.MEMBERSHIP, b"", text)


def _public(fields: list[Any]) -> list[Any]:
    """What members and clients know alike of a record. A client is told its own level at most."""
    return encode(replace(decode(fields), context_key=b"", clears=(), level=BASE_LEVEL))
