"""Rare states that a campaign must come to: what it never came to, it does not show to be safe.

Knows: events, effects and counters of every process. Each name here is counted; ``missing`` says
which were never reached.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.membership.request_gate import version_of
from dynamokv.records import record as records
from dynamokv.records.keys import HINTS, is_data_row, partition_of
from dynamokv.ring.record import MovePhase, RingRecord
from dynamokv.testing.simulation.process import Process
from dynamokv.types import ClusterId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import BEFORE_THE_RING
from dynamokv.wire.messages.loans import LoanGranted
from tests.simulation.campaign.inspection import NEW_PLACE, hints_of

SEEDS_ENOUGH: Final = 1_000
"""A campaign of so many seeds has to reach every state."""

SIZE_LIMIT_STATES: Final = {
    "evicted from damaged files": "a member makes room in a store that has lost rows",
    "evicted from a small space": "a member makes room in a store that enforces its bound",
    "streamed under a size limit": "a stream brings rows to a store with a bound",
}
"""Those of ``STATES`` that need a bound on files."""

STATES: Final[dict[str, str]] = {
    **SIZE_LIMIT_STATES,
    "late_replies": "an answer comes when nobody waits for it any more",
    "hedged_reads": "a read asks one owner more, because an answer is late",
    "delegated get": "one owner answers a member's batch of others' keys",
    "read_repairs": "a read finds a replica that knows less",
    "stale_requests": "a request is refused because its partition has changed owners since",
    "amnesia": "a member finds out that others know a write that its store does not hold",
    "peers_slow": "a member that lives does not answer in time, and is asked last",
    "objections": "a member hears that it is said to be gone",
    "declared_down": "a member is declared down",
    "undelivered": "a message cannot leave",
    "overloaded": "a request is refused because too many are under way",
    "clock_drift_refused": "a stamp is refused because it is too far ahead",
    "puts_made_again": "owners show what a write without a context did not cover",
    "contexts_refused": "a context of another key, or a forged one",
    "sibling_cap_refused": "a write is refused because its key has too many siblings",
    "damaged_reads": "a replica cannot read what it holds",
    "doubts": "a member may have lost what it acknowledged",
    "abstentions": "a member in doubt refuses a request",
    "collected": "a row is forgotten, because all owners agree that it is dead",
    "below_horizon": "a write comes that is older than what its owner may have forgotten",
    "rounds_given_up": "owners do not agree on what they hold, or somebody does not answer",
    "behind": "a member hears of a horizon above its own, and holds something else",
    "rebuilt_rows": "a row of a member that is behind becomes what others have",
    "rounds": "all owners of a partition agree on a horizon",
    "rounds_refused": "a clock is too far behind a round, or ahead of it",
    "rebuilds": "a member that is behind shows another one what it has",
    "horizons_taken_over": "a member that is behind holds what the other one does",
    "horizons_forgotten": "a store may have lost something, and so has no horizon any more",
    "repaired_by_exchange_fetched": "a comparison finds what this member lacks",
    "repaired_by_exchange_pushed": "a comparison finds what the other one lacks",
    "streamed_rows": "a stream brings a part of a first copy",
    "streams_retried": "a block of a stream is lost, refused or damaged",
    "streams_given_up": "a stream fails so often that an exchange copies its partition",
    "exchanges_given_up": "a comparison ends without an answer",
    "trees_unreadable": "a partition cannot be read while its tree is built",
    "parked": "a request of a newer topology waits for it",
    "restarted": "a request starts again under a newer topology",
    "refused by a disk": "a member's own disk refuses a write",
    "writable again": "a member that could not write goes on, without a restart",
    "forwarded write lost": "a coordinator is lost while it works for somebody else",
    "write without its level": "a write is neither acknowledged nor refused",
    "write during a copy": "a write is made while next owners copy its partition",
    "write in a joint move": "a write needs a quorum of the old and of the new owners",
    "delete beside a value": "a delete and a value that had not seen each other",
    "many siblings": "a read shows four versions or more",
    "moved": "a member is ready at another address than before",
    "duplicate refused": "somebody is refused because its place is taken",
    "move settled": "a partition has new owners",
    "move aborted": "a partition keeps its owners after all",
    "move postponed": "a joint move returns to copying, because a new owner is away",
    "several changes at once": "one record settles some moves, and begins others",
    "regrouped": "a regrouping ends while faults go on",
    "member down in a regrouping": "a member fails while a round of regrouping runs",
    "members_replaced": "a process takes the place of a member that is gone",
    "old member refused": "a member that was replaced comes back, and is told",
    "opened with less than there was": "a store says at its opening that it forgot something",
    "start: StorageError": "a process ends while it opens its store",
    "crash in a call": "a process ends in the middle of a disk call",
    "clean stop": "a member stops cleanly",
    "hints_owed": "an owner notes that another one, which is away, misses a write",
    "hints_kept": "a member keeps a write for an owner that is away",
    "hints_delivered": "somebody that was away is given what it missed",
    "hints_dropped": "an owner has no room to note what another one misses",
    "hints_refused": "a member has no room to keep more for others",
    "hint of a restarted holder": "a hint goes that was there when its holder started",
    "sloppy write": "a write has its level with the help of a stand-in",
    "request at a frozen member": "a process goes on after a pause, with requests that are over",
    "watched states": "a watch shows a state",
    "watch without a majority": "a watch raises, and begins again",
    "gets from a local copy": "a get is answered without a message",
    "sets read": "the items of a set are judged",
    "marked messages": "a subscriber is told that messages may have been lost",
    "subscription without a majority": "a subscription raises, and goes on",
    "lost writes found": "a worker finds that its lost member has applied a put",
    "lost writes repeated": "a worker finds that a put was not applied, and sends it again",
    "lost writes left indeterminate": "a worker cannot tell whether a put was applied",
    "direct calls handed over": "the core goes on with a request that was sent past it",
    "lock lost": "a holder loses a lock or an election, and is told",
    "locks granted to workers": "a process that shares a member gets a lock or an election",
    "lock lost by a worker": "such a holder loses it, and is told",
    "pages listed by workers": "a process that shares a member is given a page of a listing",
    "local reads": "a read is answered from the table of a holder of read leases",
    "lent copies": "a lender passes a copy on",
    "reads from a loan": "the copy of a client, or of a member that lacks the key, is judged",
    "reads from a store": "a settled record that no table has is judged",
    "reads with an owner away": "the copy of a holder that goes without an owner is judged",
    "loan_waits": "a recall waits until a loan has run out",
    "loan_pauses": "a borrower is refused for a while, because recalls have waited for it",
    "held_answers": "an answer that has its quorum waits for a holder",
    "lease_waits": "an answer waits until a lease has run out",
    "lease_pauses": "a holder is refused for a while, because answers have waited for it",
}
"""What each name means."""

HOT_KEY_STATES: Final = {
    "reply in parts": "some calls of a batch are answered, while others need a second round",
    "partial reissue": "an owner that has confirmed a batch gets only its reissued keys",
    "repeated name": "one request has several writes of a key",
    "puts coalesced": "a put without a context is replaced by a later one before it is sent",
    "same record": "an answer to a read leaves out a record whose digest matches",
    **{it: STATES[it] for it in ("write in a joint move", "held_answers", "lost writes found")},
}
"""The same for the runs of hot keys."""


class Coverage:
    """A watcher of a cluster that counts.

    Attributes:
        happened: how often each state, and each kind of event, came up.
    """

    def __init__(self, happened: Counter[str]) -> None:
        self.happened = happened
        self._unwritable: set[Process] = set()
        self._began_with_hints: set[Process] = set()
        self._latest: dict[ClusterId, RingRecord] = {}

    def watch(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        """One step."""
        happened = self.happened
        self._look(process.state.ring.topology)
        kind = type(event)
        if kind is e.StandIn and e.Write in map(type, effects):
            happened["coordinated by a fallback member"] += 1
        if kind is e.Received:
            self._received(process, event)  # type: ignore[arg-type]
            if type(event.message) is LoanGranted:
                happened["lent copies"] += len(event.message.names)
        elif kind is e.Tick or kind is e.Written:
            pass  # nearly all of the others
        elif kind is e.WriteFailed:
            happened["refused by a disk"] += 1
            self._unwritable.add(process)
        elif (
            kind is e.IdentityStored
            and process in self._unwritable
            and process.state.health.writable
        ):
            self._unwritable.remove(process)
            happened["writable again"] += 1
        elif kind is e.Stop:
            happened["clean stop"] += 1
        elif event is None and process.committer is not None and hints_of(process):
            self._began_with_hints.add(process)
        for effect in effects:
            handled = type(effect)
            if handled is e.Send:
                continue
            if handled is e.Write:
                self._write(process, effect)  # type: ignore[arg-type]
            elif handled is e.Reply:
                self._reply(effect)  # type: ignore[arg-type]
            elif handled is e.Ready:
                happened["moved"] += process.address.startswith(NEW_PLACE)
            elif handled is e.JoinFailed:
                replaced = effect.reason == m.JoinReason.REPLACED  # type: ignore[union-attr]
                happened["old member refused"] += replaced

    def _look(self, record: RingRecord | None) -> None:
        """What a new record changes."""
        if record is None:
            return
        before = self._latest.get(record.cluster_id, record)
        if before is record or before.epoch > record.epoch:
            self._latest.setdefault(record.cluster_id, record)
            return
        self._latest[record.cluster_id] = record
        if before.epoch == record.epoch:
            return
        settled = begun = 0
        owners = zip(before.owners, record.owners, strict=True)
        moves = zip(before.moves, record.moves, strict=True)
        for (old, new), (past, present) in zip(owners, moves, strict=True):
            settled += old != new
            begun += past is None and present is not None
            self.happened["move aborted"] += past is not None and present is None and old == new
            self.happened["move postponed"] += (
                past is not None
                and present is not None
                and (past.phase, present.phase) == (MovePhase.JOINT, MovePhase.COPYING)
            )
        self.happened["move settled"] += settled
        self.happened["several changes at once"] += bool(settled and begun)

    def _received(self, process: Process, event: e.Received) -> None:
        message = event.message
        is_request = hasattr(message, "epoch") or hasattr(message, "budget_ms")
        if is_request and version_of(message) > process.state.ring.epoch > 0:
            self.happened["parked"] += not isinstance(message, BEFORE_THE_RING)
        if type(message) is m.Fetched:
            self.happened["same record"] += records.SAME in message.records
        elif type(message) is m.GetDone and process.state.node_id:
            self.happened["delegated get"] += len(message.records) > 1
        elif type(message) is m.Refresh:
            self.happened["restarted"] += 1
        elif type(message) is m.JoinAnswer:
            self.happened["duplicate refused"] += message.reason == m.JoinReason.DUPLICATE

    def _write(self, process: Process, write: e.Write) -> None:
        if process in self._began_with_hints:
            gone = sum(row is None and key.startswith(HINTS) for key, row in write.rows)
            self.happened["hint of a restarted holder"] += gone
        topology = process.state.ring.topology
        if type(write.then) is e.Written and topology is not None:
            put = process.core.pending.operations.get(write.then.id)
            if put is not None and type(put.request) is m.PutRequest:
                self.happened["repeated name"] += bool(put.request.repeats_a_name)
                is_unsplit = isinstance(put, PutOp) and len(put.owner_sets) == 1
                self.happened["partial reissue"] += bool(is_unsplit and put.writes.parts)
            for key, _ in write.rows:
                move = topology.moves[partition_of(key)] if is_data_row(key) else None
                if move is not None:
                    joint = move.phase is MovePhase.JOINT
                    self.happened["write in a joint move" if joint else "write during a copy"] += 1

    def _reply(self, reply: e.Reply) -> None:
        message = reply.message
        if type(message) is m.PutDone:
            self.happened["sloppy write"] += message.sloppy
            self.happened["reply in parts"] += m.PutError.ELSEWHERE in message.errors
        if type(message) is m.GetDone:
            for record in message.records:
                if record:
                    versions = records.decode(record).versions
                    self.happened["many siblings"] += len(versions) >= 4
                    deleted = sum(version.tombstone for version in versions)
                    self.happened["delete beside a value"] += 0 < deleted < len(versions)
        elif type(message) is m.Failed and message.code == m.FailedCode.INDETERMINATE:
            lost = "the coordinator was lost" in message.detail
            self.happened["forwarded write lost" if lost else "write without its level"] += 1
