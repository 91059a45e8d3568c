"""The read set of a get: the records that each owner has answered with, checked and merged.

A *record* holds all versions of a key with their version vector, so a merge of two keeps the
versions that neither has replaced (the Dynamo paper's syntactic reconciliation).

A merge must not bring back a deleted value whose tombstone has been collected. Each partition has a
*horizon*, a time below which this node has seen every write. If another owner answers with a
version from below the horizon that the local copy lacks, that version was deleted, and is dropped.

The get calls ``read_local``, sends ``question`` to other owners, passes their answers to ``add``,
and replies with ``merged``. The question has digests of the local records, so that equal records
need not be sent:

- An owner whose records all match answers ``DigestMatch``. The list object ``local`` itself is then
  noted as its answer, so ``answer is local`` recognises such a confirmation.
- Any other owner sends ``Fetched``, with the placeholder ``SAME`` for each record that matches.
"""

from __future__ import annotations

from itertools import repeat

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.coordinator.quorum import Quorum, is_replica
from dynamokv.protocol.node_state import NodeState
from dynamokv.records import record as records
from dynamokv.records.context import seal_of
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire.messages import Fetch, Fetched, Message


class ReadSet:
    """The answers to one attempt of a get (``get.py``). Each usable one is counted in ``quorum``.

    Args:
        is_split: the keys have different owners, because the ring has changed.

    Attributes:
        answers: by owner, its record of each key. An answer that would exceed the size of a message
            has only the first records.
        local: this node's own answer, if it is an owner and could read its copy.
        may_differ: some owner has answered with records, and has not merely confirmed ``local``.
    """

    local: list[bytes] | None = None
    _merged: list[bytes] | None = None  # of the answers so far
    may_differ = False

    def __init__(self, keys: list[bytes], quorum: Quorum, *, is_split: bool) -> None:
        self.keys = keys
        self._quorum = quorum
        self.is_split = is_split
        self.answers: dict[NodeId, list[bytes]] = {}

    def read_local(self, state: NodeState) -> bool:
        """Read the local copy; False if the store cannot."""
        try:
            # ``fitting`` stops at the size of one message. The caller asks again for the rest.
            local = records.fitting(map(state.reader.visible, self.keys))
        except StorageError as error:
            # This counts like an owner that is down: the other owners still have the records.
            state.health.on_failed_read(map(partition_of, self.keys))
            self._quorum.fail(state.node_id, str(error)[: limits.TEXT_BYTES_MAX])
            return False
        if self.local is not None:
            del local[len(self.local) :]  # The other owners were asked only about these keys.
        if self.is_split:
            local = self._only_owned(state, state.node_id, local)
        for owner, theirs in self.answers.items():
            # There are answers already only if the local copy is read again (``must_reread``). An
            # answer that only confirmed the old copy is replaced by the new copy. The others are
            # filtered again, since more tombstones may have been collected in between.
            is_same = theirs is self.local
            self.answers[owner] = local if is_same else self._without_deleted(state, theirs, local)
        self.add_local(state.node_id, local, state.horizons.raised)
        return True

    def add_local(self, node_id: NodeId, local: list[bytes], raised: int) -> None:
        """Count the local copy as an answer. ``raised`` counts how often this node had raised a
        horizon when it read the copy. ``must_reread`` compares it with the present count."""
        self.local = self.answers[node_id] = local
        self._raised = raised
        self._merged = None
        self._quorum.add(node_id)

    def question(self, id: int, version: int, budget_ms: int) -> Message:
        """The message that asks an owner for its records, unless they match the local digests."""
        digests = records.digests(self.local or ())
        # Ask for the keys whose local records fit, or for all if there is no local copy.
        return Fetch(
            id=id,
            version=version,
            budget_ms=budget_ms,
            keys=self.keys[: len(digests) or None],
            digests=digests,
        )

    def must_reread(self, state: NodeState) -> bool:
        """Whether a horizon has risen since the local copy was read. That copy lacks the versions
        that have arrived since. If another owner answered with such a version, and it is below the
        new horizon, it would be mistaken for a deleted one."""
        return self.local is not None and self._raised != state.horizons.raised

    def add(self, state: NodeState, owner: NodeId, message: Message) -> str | None:
        """Count the answer of another owner and return ``None``, or return why the answer cannot be
        used."""
        if self.must_reread(state) and not self.read_local(state):
            return "its answer cannot be checked, because the coordinator's own copy is unreadable"
        found = self.local  # Any answer but ``Fetched`` is taken for a ``DigestMatch``.
        if type(message) is Fetched:
            try:
                found = self._checked(message.records)
            except ValueError as error:
                state.counters["poison_records"] += 1
                return f"sent a damaged record: {error}"
        if not found or len(found) > len(self.keys):
            return "sent an unexpected reply"
        if self.is_split:
            found = self._only_owned(state, owner, found)
        if found is not self.local:
            self.may_differ = True
            if self.local is not None and state.horizons.adopted:  # if there is any horizon
                found = self._without_deleted(state, found, self.local)
        self.answers[owner] = found
        self._merged = None
        self._quorum.add(owner)
        return None

    def _checked(self, sent: list[bytes]) -> list[bytes]:
        """The records of an answer, with the local ones in place of those that it confirms. Raises
        ``ValueError`` if one is malformed."""
        complete = [*sent]
        local = self.local or ()
        for at, record in enumerate(sent):
            if record == records.SAME:
                if at >= len(local):
                    return complete[:at]  # The local copy was read again, and fewer records fit.
                complete[at] = local[at]
            elif record:
                records.check(record)
        return complete

    def merged(self) -> list[bytes]:
        """The merge of all answers, key by key, as far as the shortest one goes."""
        if self._merged is None:
            merged, *others = self.answers.values()
            for answered in others:
                if answered is not merged:
                    pairs = zip(merged, answered, strict=False)
                    merged = [
                        _joined(held, it) if it and it != held else held for held, it in pairs
                    ]
            self._merged = merged
        return self._merged

    def _only_owned(self, state: NodeState, owner: NodeId, found: list[bytes]) -> list[bytes]:
        """An owner's records, with the keys that it does not own shown as absent. It may have owned
        those keys earlier, and still hold values that were deleted since."""
        pairs = zip(self.keys, found, strict=False)
        return [it if is_replica(state.ring, owner, key) else records.ABSENT for key, it in pairs]

    def _without_deleted(
        self, state: NodeState, found: list[bytes], local: list[bytes]
    ) -> list[bytes]:
        """The records ``found``, without the versions below the horizon that ``local`` lacks. A key
        that has moved away from this node is left as it is: its horizon may still be here, but its
        local copy proves nothing."""
        return [
            state.horizons.without_deleted(key, it, held)
            if it is not held and is_replica(state.ring, state.node_id, key)
            else it
            for key, it, held in zip(self.keys, found, local, strict=False)
        ]


def seals_of(state: NodeState, keys: list[bytes], found: list[bytes]) -> list[bytes]:
    """The *seals* of these records, which may be fewer than the keys: keyed checksums of their
    contexts. A put accepts a context only with its seal, so that none can be forged."""
    assert state.ring.topology is not None
    contexts = map(records.context_bytes, found)
    return [*map(seal_of, contexts, keys, repeat(state.ring.topology.context_key))]


def _joined(held: bytes, other: bytes) -> bytes:
    """The merge of two valid records."""
    return records.join_checked(held, records.context_of(held), other, records.context_of(other))
