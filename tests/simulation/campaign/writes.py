"""What coordinators and owners do to rows, told to the history before it is carried out.

Knows: steps, and what processes hold. Must not know: what follows from it.

A write without a context may be made twice: its coordinator learns from other owners what the first
record did not cover. What it has seen of that is taken from what these owners hold, not from what
they say.

A fallback member that coordinates a write has no row of its key. Its hints take that place.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Final, NamedTuple

from dynamokv.causality.vector_clock import EMPTY, Dot, KeyState, update
from dynamokv.ports import Row
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.protocol.coordinator.operation import FastOperation, PendingOperation
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.coordinator.relay import RELAYS
from dynamokv.protocol.extensions.eviction.removal import FreeOp
from dynamokv.protocol.node import MemberNode
from dynamokv.protocol.replica.identity import FALLBACK_PREFIX
from dynamokv.records import record as records
from dynamokv.records.context import own_dot
from dynamokv.records.counters import is_counter_row
from dynamokv.records.keys import ROW_PREFIX_BYTES, is_atomic_row, is_data_row, partition_of
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Accept, AcceptAll
from dynamokv.wire.messages.regions import write_of
from dynamokv.wire.messages.submissions import SubmittedAccept
from tests.simulation.campaign.faults.clock import WRONG_MS_MAX
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.history import History, Removal
from tests.simulation.campaign.inspection import Noted, held
from tests.simulation.campaign.key_history import Minted

Records = dict[bytes, bytes | None]

PROPOSALS: Final = (Accept, AcceptAll, SubmittedAccept)

ANSWERS: Final = frozenset({m.Replicated, m.Siblings, m.Refused, e.Written})
"""After which a put may be made again."""


class Put(NamedTuple):
    """A request under way, under the id that it began with, and what it made of each row."""

    id: int
    operation: PendingOperation | FastOperation | None
    request: m.PutRequest
    made: dict[bytes, Minted]
    written: list[tuple[bytes, bytes]]

    def restores(self, key: bytes, record: bytes, there: bytes | None) -> bool:
        """Whether ``record`` only merges an earlier record of this put into the stored one. A
        further attempt does that if its coordinator has lost the row, or cannot read it."""
        earlier = (it for row, it in self.written if row == key)
        return any(record == records.join_records(there or it, it) for it in earlier)


def _is_plain(key: bytes) -> bool:
    """Atomic keys and counters are judged by their applications."""
    return not (is_atomic_row(key) or (is_data_row(key) and is_counter_row(key)))


def _deletes_leftovers(process: Process, write: e.Write) -> bool:
    """Rows that have arrived for a partition of others are deleted one by one, whatever they hold.
    That goes past the ``Noted`` reader."""
    is_staged = any(rows is write.rows for rows, _ in process.state.reader.stagings)
    owners = process.state.ring.owners
    deleted = [key for key, record in write.rows if record is None and is_data_row(key)]
    if is_staged or not deleted or len(deleted) < len(write.rows):
        return False
    return all(process.state.node_id not in owners[partition_of(key)] for key in deleted)


def _rows_of(process: Process, event: Event | None, write: e.Write) -> Iterable[Row]:
    """Those of a write; for the hints of a fallback coordinator, the rows that it has made."""
    if type(event) is e.StandIn and type(write.then) is e.Written:
        put = process.core.pending.operations.get(write.then.id)
        if put is not None and put.request is event.message:
            return zip(put.writes.keys, put.writes.records, strict=True)
    return write.rows


class Writes:
    """A watcher of a cluster. ``wrong_clocks``: clocks may be wrong, so that what an owner takes to
    be over may not be."""

    def __init__(self, history: History, *, wrong_clocks: bool) -> None:
        self.history = history
        self._ahead_ms = 2 * WRONG_MS_MAX * wrong_clocks
        self._puts: dict[Process, list[Put]] = {}
        self._removals: defaultdict[Process, list[FreeOp]] = defaultdict(list)
        # The latest time that each clock has shown. It may be set back between the choice of an
        # expired value and its removal.
        self._latest_ms: defaultdict[Process, int] = defaultdict(int)
        # By member and ticket: the writes of each row that a request evicts.
        self._evicting: dict[tuple[Process, int], dict[bytes, int]] = {}
        # By coordinator, row and first version: a put that starts again sends the same version.
        self._shown: defaultdict[tuple[bytes, bytes, Dot], int] = defaultdict(int)

    def watch(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        """One step."""
        if process.committer is None:
            return
        self._latest_ms[process] = max(self._latest_ms[process], process.clock.wall_ms())
        reader = process.state.reader
        if not isinstance(reader, Noted):
            # The first step of a member, which writes no data.
            process.state.reader = process.state.store._reader = Noted(process)
            return
        if type(event) is e.Received and type(event.message) in RELAYS:
            event = e.Received(event.message.coordinator, write_of(event.message))
        writes = [effect for effect in effects if type(effect) is e.Write]
        for effect in writes:
            if type(event) is e.Tick and _deletes_leftovers(process, effect):
                continue
            after, replaced = effect.then, reader.replaced_by(effect.rows)
            after = after.answer if type(after) is e.Confirm else after
            if type(event) is e.Received and type(event.message) in PROPOSALS:
                continue
            rows = [row for row in _rows_of(process, event, effect) if _is_plain(row[0])]
            if type(after) is e.Written:
                # A put that starts again may write nothing but hints.
                has_data = any(is_data_row(key) for key, _ in rows)
                if removal := self._removal(process, after.id):
                    self._removed(process, rows, replaced, removal)
                elif has_data and not self._is_touch(process, rows, after.id):
                    self._made(process, event, rows, replaced, after.id)
            elif type(after) is e.Send and type(after.message) is m.Siblings:
                assert isinstance(event, e.Received)
                self._showed(process, event.message, effect, after)
            elif type(event) is e.Tick:
                self._forgotten(process, rows, replaced)
            for key, record in rows:
                self.history.stored(key, replaced.get(key), record)
        reader.end_step(writes)
        for effect in effects:
            if type(effect) is e.Reply:
                self._on_reply(process, effect)
            elif type(effect) is e.Send and type(effect.message) is m.Replicate:
                self._note_parted(process.core.pending.operations.get(effect.message.id))

    def _note_parted(self, operation: object) -> None:
        """Keys whose owners have parted are answered together, so each call of such a batch is told
        of the replicas of all."""
        if isinstance(operation, PutOp) and len(operation.owner_sets) > 1:
            for key in operation.writes.keys:
                self.history.of(key).parted.update(operation.writes.contexts)

    def _removal(self, process: Process, id: int) -> FreeOp | None:
        """The removal with this id. One that starts again may end within that step."""
        operation = process.core.pending.operations.get(id)
        if operation is None:
            return next((it for it in self._removals[process] if it.id == id), None)
        return operation if type(operation) is FreeOp else None

    def _removed(
        self, process: Process, rows: Iterable[Row], replaced: Records, operation: FreeOp
    ) -> None:
        """A member writes of its own accord, to make room."""
        if operation in self._removals[process]:
            return  # a restart
        self._removals[process].append(operation)
        wall_ms, evicted = self._latest_ms[process], {}
        for key, record in rows:
            if record and is_data_row(key):
                evicted[key] = self.history.removed(Removal(key, replaced[key], record, wall_ms))
        if operation.request.level == Consistency.QUORUM:
            self._evicting[process, operation.origin.id] = evicted

    def _on_reply(self, process: Process, reply: e.Reply) -> None:
        """An eviction is acknowledged as a delete is."""
        evicted = self._evicting.pop((process, reply.ticket), {})
        if type(reply.message) is m.PutDone and not reply.message.sloppy:
            for key, bits in evicted.items():
                self.history.of(key).evicted_at.append((self.history.now_ns(), bits))

    def _is_touch(self, process: Process, rows: Iterable[Row], id: int) -> bool:
        """Whether a coordinator extends the expiry of versions, and makes none."""
        core = process.core
        assert isinstance(core, MemberNode)
        operation = core.pending.operations.get(id)
        if operation is not None:
            return type(operation.request) is m.Touch
        # It ended within the step that began it.
        found = [(key, record) for key, record in rows if record and is_data_row(key)]
        return any(self.history.of(key).touched for key, _ in found) and all(
            dot in self.history.of(key).by_dot
            for key, record in found
            for dot in records.dots_of(record)
        )

    def _made(
        self, process: Process, event: Event | None, rows: Iterable[Row], replaced: Records, id: int
    ) -> None:
        """A coordinator makes a write, or makes it again."""
        put = self._put_of(process, event, id)
        for key, record in rows:
            if record is None or not is_data_row(key):
                continue
            first = put.made.get(key)
            there = replaced[key]
            is_restored = put.restores(key, record, there)
            put.written.append((key, record))
            if is_restored:
                continue
            if first is not None and record == there:
                # A concurrent write covers all, and its record is what the owners are sent.
                continue
            history = self.history.of(key)
            if first is not None and history.by_dot.keys() >= {*records.dots_of(record)}:
                if first.version.dot.actor.startswith(FALLBACK_PREFIX):
                    continue  # Its coordinator has become an owner, and stores the same version.
                if first.bit & history.collected:
                    continue  # It starts again with a backdated version (``checkers/custody.py``).
            shown, wall_ms, by = 0, process.clock.wall_ms(), process.state.node_id
            if first is None and put.request.names.count(key[ROW_PREFIX_BYTES:]) > 1:
                self._made_in_turn(put, key, record, there, wall_ms, by)
                continue
            if first is not None:
                shown = self._shown[by, key, first.version.dot]
            minted = self.history.minted(
                put.request, key, record, there, wall_ms, first=first, shown=shown, by=by
            )
            if minted is not None:
                put.made[key] = minted
            if type(event) is e.StandIn and not process.state.counters["damaged_reads"]:
                self._check_base(key, there, record)

    def _check_base(self, key: bytes, hints: bytes | None, record: bytes) -> None:
        """A fallback coordinator builds on all its hints of the key."""
        history = self.history.of(key)
        if missed := history.seen(hints).present & ~history.seen(record).known:
            self.history.report(Rule.HINTS, key, f"a write ignores {history.labels(missed)}")

    def _made_in_turn(
        self, put: Put, key: bytes, last: bytes, there: bytes | None, wall_ms: int, by: NodeId
    ) -> None:
        """A request has several writes of one key, and only the last record is stored. No writer
        has seen another, so that has all their versions. The records between are worked out."""
        history, request, operation = self.history.of(key), put.request, put.operation
        is_fast = isinstance(operation, FastOperation)
        receipts = (operation.reply if is_fast else operation.writes).contexts
        name = key[ROW_PREFIX_BYTES:]
        positions = [at for at, it in enumerate(request.names) if it == name and receipts[at]]
        new = [it for it in records.decode(last).versions if it.dot not in history.by_dot]
        new.sort(key=lambda it: it.dot.time)
        if [it.value for it in new] != [request.values[at] for at in positions]:
            self.history.report(Rule.ERASURE, key, f"{len(positions)} writes in turn leave {new}")
            return
        for at, version in zip(positions, new, strict=True):
            if at == positions[-1]:
                record = last
            elif own_dot(receipts[at]):
                kept, known = records.decode(there) if there else EMPTY
                before = KeyState(tuple(history.by_dot[it.dot].version for it in kept), known)
                token = request.contexts[at]
                after = update(before, history.told_by(token), version, own_dot(token))
                record = records.encode(after)
            else:  # The receipt says that the write has replaced all.
                record = records.encode(KeyState((version,), history.told_by(receipts[at])))
            minted = self.history.minted(request, key, record, there, wall_ms, position=at, by=by)
            if minted:
                put.made[key] = minted
            there = record

    def _put_of(self, process: Process, event: Event | None, id: int) -> Put:
        core, puts = process.core, self._puts.setdefault(process, [])
        assert isinstance(core, MemberNode)
        operation = core.pending.operations.get(id)
        answered = event.message if type(event) is e.Received else event
        for put in puts:
            # It goes on under a new id, and may have ended with that.
            if put.operation is not None and put.operation.id == id:
                return put
            if operation is not None and put.request is operation.request:
                return put
            if type(answered) in ANSWERS and put.id == answered.id:  # type: ignore[union-attr]
                return put
        assert isinstance(event, (e.Request, e.Received, e.StandIn))
        request = event.message
        assert type(request) is m.PutRequest
        under_way = [operation.request for operation in core.pending.operations.values()]
        puts[:] = [put for put in puts if any(put.request is one for one in under_way)]
        puts.append(Put(id, operation, request, {}, []))
        return puts[-1]

    def _showed(self, process: Process, asked: m.Message, write: e.Write, answer: e.Send) -> None:
        """An owner tells a coordinator of versions that it does not know."""
        if type(asked) is m.Hint:
            return  # a page of hints, for which no put waits
        assert isinstance(asked, (m.Replicate, AcceptAll))
        if getattr(asked, "purpose", None) is m.EXPIRY:
            return  # It reports expiries, for which no version is made again.
        assert type(answer.message) is m.Siblings
        rows = dict(write.rows)
        for key, sent, context in zip(
            asked.keys, asked.records, answer.message.contexts, strict=True
        ):
            if context and not is_counter_row(key):
                history = self.history.of(key)
                there = history.seen(rows.get(key) or held(process, key))
                shown = there.known & history.known(records.decode_context(context))
                for dot in records.dots_of(sent):
                    self._shown[answer.peer, key, dot] |= shown

    def _forgotten(self, process: Process, rows: Iterable[Row], replaced: Records) -> None:
        """An owner forgets rows of which nothing is left."""
        wall_ms = process.clock.wall_ms() + self._ahead_ms
        for key, record in rows:
            # A former owner deletes its copy, dead or not.
            if record is None and is_data_row(key) and process.state.ring.holds(partition_of(key)):
                self.history.forgotten(key, replaced[key], wall_ms)
