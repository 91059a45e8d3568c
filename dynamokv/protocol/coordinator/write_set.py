"""The write set of a put: its keys and their new records, from the first attempt to the reply.

A *record* holds the versions of a key and their *context*, a version vector. Each version is named
by a *dot*: its coordinator's id and logical time.

A put without a context must replace all writes that were acknowledged before it began. Its
coordinator may have missed such a write. An owner that has the missed write then reports it as a
sibling, and the put is *reissued*: its value gets a later dot, with a context that covers the
missed write. If the missed value is a set (the data type), owners do not report it, so a reissue
never replaces a set.

An increment of a counter replaces no other writes, but it must expire when the counter does. A
coordinator that has missed the counter's creation or deletion gives the increment a wrong expiry.
So the owners report their whole records of the counter. If the merge of these records calls for
another expiry, the increment is reissued with that expiry and the same total.

The put uses a ``WriteSet`` in these steps:

1. It sends the ``records``, and passes each owner's report to ``note_siblings``.
2. When it has its quorum, it calls ``note_wrong_expiries``. If ``missed`` is empty then, it
   replies.
3. Otherwise it calls ``take_finished`` (only for a batch of several calls), ``why_not_reissue`` and
   ``reissue``, and sends the records again.

If the put makes a further attempt for any other reason, such as a change of the owners, it first
calls ``merge_locally``.

A *token* is a context in the form in which the application holds it. A writer passes a token with
its put, and gets a new token back. An increment passes the constant ``INCREMENT`` as its token.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from copy import copy
from typing import Final

from dynamokv.causality.vector_clock import Context, join_contexts
from dynamokv.ports import Row
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.coordinator.new_versions import (
    NewVersion,
    make_again,
    make_increment_again,
    sent_increment,
)
from dynamokv.protocol.coordinator.quorum import is_replica
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.records import record as records
from dynamokv.records.counters import INCREMENT
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire.messages import FailedCode, PutError, PutRequest

SPLIT_BATCH: Final = FailedCode.NO_COPY
"""The failure code for a batch that was not applied, but whose keys may succeed one by one. It is
an alias of ``NO_COPY``, because senders already react to that code by sending each key alone."""


class WriteSet:
    """The records that one put replicates.

    Args:
        made: for each key, its new record with the new token for its writer, or why it was
            refused. It is empty if the whole batch is too large.
        given: the tokens that the writer gave, if any.
            ``None``: never reissue this write.

    Attributes:
        keys, records: what is replicated, without the keys that were refused.
        contexts, errors: for the reply, the new context and the error code of each requested key.
            ``errors`` is empty if no key was refused.
        missed: maps a position in ``records`` to the context of the missed writes, which the record
            at that position has yet to replace.
        counters: by key, the merge of an increment's record with those that owners have reported.
        parts: maps an owner to the positions of the records that it gets. An owner without an entry
            gets all records.
    """

    def __init__(
        self, keys: list[bytes], made: Sequence[NewVersion | PutError], given: list[bytes] | None
    ) -> None:
        self.keys = keys
        self._given = given
        # For each record, the position of its key in the request.
        self._positions: Sequence[int] = range(len(keys))
        self.records = list[bytes]()
        self.contexts = list[bytes]()
        for version in made:
            self.records.append(version.record if type(version) is NewVersion else b"")
            self.contexts.append(version.token if type(version) is NewVersion else b"")
        self.errors: list[int] = []
        if PutError in map(type, made):
            self.errors = [it if isinstance(it, PutError) else 0 for it in made]
        # A request may name a key twice only if it has a token for each of its keys.
        may_repeat_a_key = given and given[1:]
        if self.errors or not made or may_repeat_a_key:
            # Drop the keys that have no record. If a key is repeated, keep only its last record,
            # which includes the earlier ones. That record goes to the position of the key's first
            # record. The fast path orders its message in the same way, and the owners' answers may
            # refer to that message.
            last = {keys[at]: at for at, one in enumerate(made) if type(one) is NewVersion}
            self._keep(last.values())
        self.missed: dict[int, Context] = {}
        self.counters: dict[bytes, bytes] = {}
        self.parts: dict[NodeId, list[int]] = {}

    def _keep(self, kept: Collection[int]) -> None:
        """Drop all records but those at these positions."""
        self.keys = [*map(self.keys.__getitem__, kept)]
        self.records = [*map(self.records.__getitem__, kept)]
        self._positions = [*map(self._positions.__getitem__, kept)]

    # --- When the owners change during the put ----------------------------------------------------

    def split(self, ring: RingMap, owners: Sequence[NodeId]) -> None:
        """Note in ``parts`` which keys each of these owners stores. With an empty ``owners``, every
        owner gets all keys again."""
        self.parts = {
            owner: [at for at, key in enumerate(self.keys) if is_replica(ring, owner, key)]
            for owner in owners
        }

    def part(self, owner: NodeId) -> tuple[list[bytes], list[bytes]]:
        """The keys and the records for this owner."""
        positions = self.parts.get(owner, range(len(self.keys)))
        return [self.keys[at] for at in positions], [self.records[at] for at in positions]

    def merge_locally(self, state: NodeState, *, abstained: bool) -> list[Row]:
        """Merge the records into the local copy for a further attempt, and return the rows to
        write. Each attempt counts its quorum anew, so this node has to acknowledge again too.

        ``abstained``: this node did not count in the last attempt, because it may have lost writes.
        """
        rows: list[Row] = []
        for at, (key, record) in enumerate(zip(self.keys, self.records, strict=True)):
            if not is_replica(state.ring, state.node_id, key):
                # The key has moved away, so the store may lack this node's own write. A merge would
                # take that as a sign that the disk has lost data.
                continue
            # ``merge_valid`` skips the check for timestamps from the future. This node's own record
            # could fail it, if the clock has been set back.
            joined = state.store.merge_valid(key, record, records.context_of(record))
            # ``joined`` is the new record, unless the merge adds nothing or the record is older
            # than the *horizon*, the time up to which tombstones may have been collected. In these
            # cases, the stored record is written again if it is not durable yet, so that the
            # acknowledgement waits for it.
            merged = joined if isinstance(joined, bytes) else state.store.unsynced(key)
            rows += [(key, merged)] if merged is not None else []
            if abstained:
                # Repair may have restored the lost writes since the last attempt. Note them as
                # missed, just as if another owner had reported them as siblings. ``missed_by``
                # makes such a report.
                held = merged or state.store.peek(key) or record
                missed = state.store.missed_by(key, record, held, state.clock.wall_ms())
                self._note(at, held if self._token(at) == INCREMENT else missed)
        return rows

    # --- When a put without a context has missed earlier writes -----------------------------------

    def note_siblings(self, owner: NodeId, contexts: list[bytes]) -> None:
        """Note the siblings that an owner has reported: one context for each record that it was
        sent, empty if there are none. Raises ``ValueError`` if the report is malformed."""
        positions = self.parts.get(owner, range(len(self.keys)))
        for at, context in zip(positions, contexts, strict=True):
            self._note(at, context)

    def _note(self, at: int, siblings: bytes) -> None:
        """Note an owner's report on the record at the position ``at``. ``siblings`` is the encoded
        context of the siblings, or for an increment the owner's whole record."""
        if not siblings or self._given is None:
            return
        if (token := self._token(at)) == INCREMENT:
            known = self.counters.get(key := self.keys[at], self.records[at])
            with suppress(ValueError):  # If the expiry stands, the owner reports only a context.
                self.counters[key] = records.join_records(known, siblings)
        elif not token:  # A writer that gave a context replaces only what it has seen.
            context = records.decode_context(siblings)
            self.missed[at] = join_contexts(self.missed.get(at, {}), context)

    def _token(self, at: int) -> bytes:
        """The token that the writer gave for this record; empty if it gave none."""
        return self._given[self._positions[at]] if self._given else b""

    def note_wrong_expiries(self, state: NodeState, request: PutRequest) -> None:
        """Add an increment to ``missed`` if the owners' reports show that its expiry is wrong."""
        for at, key in enumerate(self.keys):
            if key in self.counters:
                merged = records.decode(self.counters[key])
                sent = sent_increment(state, request, self._positions[at], self.records[at])
                # ``sent`` is the increment as this node has made it. ``corrected`` returns a new
                # version for it only if ``merged`` calls for another expiry.
                if sent.corrected(merged, state.dots.actor, state.clock.wall_ms()):
                    self.missed[at] = merged.context

    def take_finished(self) -> WriteSet:
        """Move the keys that have missed nothing to a write set with a reply of its own. So the
        calls that share this batch need not wait for the reissue of another call's key.

        Both write sets send a reply with an entry for every key of the batch. In each reply, the
        keys of the other write set have the code ``ELSEWHERE``, which tells the runtime that their
        calls are not ended by this reply.
        """
        finished = copy(self)
        missed = self.missed
        count = len(self.contexts)
        finished._keep([at for at in range(len(self.keys)) if at not in missed])
        self._keep(missed)
        self.missed = dict(enumerate(missed.values()))
        finished.errors = self.errors or [0] * count
        self.errors = [PutError.ELSEWHERE] * count
        for position in self._positions:
            finished.errors[position] = PutError.ELSEWHERE
            self.errors[position] = 0
        return finished

    def why_not_reissue(self, state: NodeState) -> str | None:
        """Why this node must not reissue the put; ``None`` if it may."""
        if not state.health.writable:
            # The reissued version would not be stored here. This node's next version of the key
            # would then replace it at the other owners, though no writer has seen it.
            return "the coordinator's disk refuses writes"
        keys = [self.keys[at] for at in self.missed]
        unfit = state.health.why_not(eligibility.COUNT, map(partition_of, keys))
        has_left = not all(is_replica(state.ring, state.node_id, key) for key in keys)
        if has_left or unfit is eligibility.UNPREPARED:
            # Without a copy, this node does not know its own later writes, and a new dot would
            # replace them unseen. The other reasons for being ``unfit`` do no harm: a member that
            # has lost writes has taken a new actor id, and one with a stalled disk still sees the
            # writes that it has staged.
            return "the key moved to other owners while it was being written concurrently"
        return None

    def reissue(self, state: NodeState, request: PutRequest) -> list[Row]:
        """Make the versions that replace the missed writes. Returns the rows to write locally."""
        rows: list[Row] = []
        self.records = [*self.records]  # Messages under way share the old list.
        for at, missed in self.missed.items():
            key = self.keys[at]
            position = self._positions[at]
            first = NewVersion(self.records[at], self.contexts[position])
            if key in self.counters:
                # Merge the owners' reports into the local copy, and correct the expiry there.
                sent = sent_increment(state, request, position, first.record)
                self.records[at] = make_increment_again(state, key, sent, self.counters[key])
            else:
                self.records[at], self.contexts[position] = make_again(state, key, first, missed)
            rows.append((key, self.records[at]))
        state.counters["puts_made_again"] += len(rows)
        # One reissue is enough: any sibling that is reported from here on is a concurrent write.
        self.missed = {}
        self.counters = {}
        self._given = None
        return rows
