"""Custody: the one rule by which a member lets go of data.

A member may have the only copy of an acknowledged write: as a hint, or as a row of a partition that
has moved away while the member was cut off. So it deletes a row or a hint only when a present owner
of the key is known to have that write, or one that replaced it. Until then the member *owes* the
write, and:

    - no tombstone of the partition is collected, or the owners would refuse the write as one that
      was deleted;
    - the member cannot finish leaving the ring;
    - if it loses its place in the ring, its store is kept for the command ``rescue``.

There are two kinds of proof that an owner has a write:

- A *receipt*: the owner's answer to a message that carried the record.
- A copy during a move. In a move's last, *joint* phase, writes go to both the old and the new
  owners. A new owner reports that it has all that this member had at some time in that phase
  (``on_copied``). Then only the rows that were written in that phase still need a receipt, so the
  partition is not sent twice.

Atomic (Paxos) keys need no proof of their own. Their writes are on a majority of the owners before
they are acknowledged, and no move ends before it has copied from at least one owner of every
majority.

A backup reads each partition from the members that owned it when its snapshot was taken, even if
the partition has moved since. So a former owner keeps the rows while a snapshot needs them
(``pinned``). The exception is a partition that is moving back to this member, because that move
waits until the old rows are deleted.

``hinted_handoff/delivery.py`` sends the hints, and ``range_transfer/handoff.py`` the rows. No proof
is stored, so a member that restarts before it has deleted the rows sends the whole partition again.
The partition's tombstones must therefore stay until these rows are deleted. Otherwise the rows
could bring deleted values back to a new owner. That owner could not refuse them, because it has no
*horizon* yet: the time below which it treats unknown versions as deleted.

A partition that moves away gets its ``MoveProof`` when this member sees the joint phase. If the
member misses that phase, the partition gets it once it has moved away. After the move, the
partition is owed, until ``on_receipt`` reports the last page of ``unproved_rows``. It is then
*released*, until ``on_deleted`` says that its rows are gone.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import Reader, WouldBlock
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.base.rpc import RpcResult
from dynamokv.protocol.replica.hint_store import HintStore
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import JointOwners
from dynamokv.types import NodeId
from dynamokv.wire import messages as m

NOTED_KEYS_MAX: Final = 100_000
"""The most written keys that are noted, for all partitions together. They take about 15 MB. If a
write would exceed this number, its partition stops noting keys, and is later sent whole."""


def is_receipt(answer: RpcResult, *, of_owner: bool) -> bool:
    """Whether this answer to a page of records lets their sender delete them.

    An owner refuses a record as outdated if the record is older than its horizon. That proves that
    the record was deleted: a horizon rises only with the consent of every member, and owners take
    records only from members.
    """
    if type(answer) is m.Refused:
        return of_owner and answer.reason == m.RefusedReason.OUTDATED
    # Both kinds of answer say that the records are durable.
    return type(answer) in (m.Replicated, m.Siblings)


@dataclass(slots=True)
class MoveProof:
    """What is known about the rows of one partition that moves away from this member.

    Attributes:
        version: the partition's version in the joint phase of the move.
        successors: the new owners that have copied from this member in that phase.
        written: the keys written since that phase began; ``None`` if they are not known.
        cursor: the rows before this key have their receipt.
    """

    version: int = 0
    successors: set[NodeId] = field(default_factory=set)
    written: set[bytes] | None = None
    cursor: bytes = b""


class Custody:
    """The data of one member that the present owners may lack.

    Attributes:
        proofs: a ``MoveProof`` for each partition that moves away or has moved away, until its
            owners have its rows.
        pinned: the partitions whose rows are needed by the open snapshot of a backup. The runtime
            sets it.
    """

    def __init__(self, reader: Reader, ring: RingMap, hints: HintStore) -> None:
        self._reader = reader
        self._ring = ring
        self._hints = hints
        # The partitions whose writes this member takes; ``None`` before it has a topology.
        self._replicated: set[int] | None = None
        self.proofs: dict[int, MoveProof] = {}
        self.pinned: set[int] = set()
        # The number of keys in the ``written`` sets of all proofs.
        self._noted = 0
        # The partitions whose rows have their proof, and are still to be deleted.
        self._released: set[int] = set()

    # --- the rule ---------------------------------------------------------------------------------

    def owes(self, partition: int) -> bool:
        """Whether a partition has moved away, and its rows may not be deleted yet."""
        is_needed = partition in self.proofs or self._is_pinned(partition)
        # ``holds``: this member owns the partition, or has begun to copy it as a next owner.
        return is_needed and not self._ring.holds(partition)

    def _is_pinned(self, partition: int) -> bool:
        if partition not in self.pinned or self._ring.topology is None:
            return False
        move = self._ring.topology.moves[partition]
        return move is None or self._ring.node_id not in move.next_owners

    def owed(self) -> list[int]:
        """The partitions that have moved away, and whose rows the owners may lack."""
        return [*filter(self.owes, self.proofs)]

    def holds(self, partition: int) -> bool:
        """Whether this member may have a write of a partition that no comparison of its owners
        would find, and may still send it to them. Tombstone collection waits while this is true."""
        has_leftovers = partition in self._released and not self._ring.holds(partition)
        return has_leftovers or self.owes(partition) or self._hints.holds(partition)

    @property
    def is_empty(self) -> bool:
        """Whether the ring is known to have all that this member's store has."""
        unproved = {*(self._replicated or ()), *self.proofs}
        return self._hints.is_empty and not any(map(self._may_have_more, unproved))

    def _may_have_more(self, partition: int) -> bool:
        if (written := self._uncopied_keys(partition)) is not None:
            return bool(written)
        return _may_have_rows(self._reader, *row_keys.partition_range(partition))

    # --- the rows that need a receipt -------------------------------------------------------------

    def unproved_rows(self, partition: int) -> Iterator[tuple[bytes, bytes]]:
        """The next rows of an owed partition, in order. Reading may raise ``StorageError``."""
        # This range leaves out the atomic keys.
        first, end = row_keys.ordinary_range(partition)
        start = max(first, self.proofs[partition].cursor)
        if (written := self._uncopied_keys(partition)) is None:
            return self._reader.scan_visible(start, end)
        keys = sorted(key for key in written if start <= key < end)
        return self._rows_of(keys)

    def _rows_of(self, keys: list[bytes]) -> Iterator[tuple[bytes, bytes]]:
        for at, key in enumerate(keys):
            try:
                if record := self._reader.visible(key):
                    yield key, record
            except WouldBlock:
                # Have the later rows fetched from the disk together with this one.
                self._reader.working_set.prefetch(keys[at:])
                raise

    def on_receipt(self, partition: int, following: bytes) -> None:
        """An owner has the rows before the key ``following``, or all rows if that is empty."""
        if following:
            self.proofs[partition].cursor = following
        else:
            self._forget(partition)
            self._released.add(partition)

    def on_deleted(self, partition: int) -> None:
        """The store has no row of this partition any more."""
        self._released.discard(partition)

    def _uncopied_keys(self, partition: int) -> set[bytes] | None:
        """The keys whose rows the owners may lack, if a present owner has copied all other rows.
        ``None`` if they may lack any row."""
        proof = self.proofs.get(partition, MoveProof())
        ring = self._ring
        successors = proof.successors.intersection(ring.owners[partition], ring.member_ids)
        return proof.written if successors else None

    # --- what a move proves -----------------------------------------------------------------------

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """Begin a proof for each of these partitions that leaves this member, or is about to."""
        ring = self._ring
        replicated_before = self._replicated
        if ring.topology is None:
            self._replicated = None
            self.proofs = {}
            self._noted = 0
            return
        # ``replicas`` are the members that take a partition's writes, in a joint move also its next
        # owners.
        replicated = {p for p in changed if ring.node_id in ring.replicas(p)}
        self._replicated = ((replicated_before or set()) - changed) | replicated
        if replicated_before is None:
            # An earlier run may have left rows anywhere, and what it has noted is gone.
            has_rows = _may_have_rows(self._reader, b"", row_keys.END_OF_DATA)
            self.proofs = {p: MoveProof() for p in sorted(changed - replicated) if has_rows}
            return
        # The partitions that have moved away. If this member saw the joint phase of a move, it
        # keeps the proof that it began then.
        for partition in sorted((changed & replicated_before) - replicated):
            self.proofs.setdefault(partition, MoveProof())
        # This member still has a current copy of the following partitions, and so owes nothing of
        # them. If a move in its joint phase is taking one of them away, note the keys that are
        # written from now on.
        for partition in sorted(filter(ring.holds, replicated)):
            self._forget(partition)
            # ``requested`` is a ``JointOwners`` while the partition's move is joint.
            owners = ring.requested[partition]
            if type(owners) is JointOwners and ring.node_id not in owners.next_owners:
                version = ring.record.versions[partition]
                self.proofs[partition] = MoveProof(version, written=set())

    def on_copied(self, successor: NodeId, partition: int, version: int) -> None:
        """A new owner has durably stored all that this member had at some time while the partition
        had this ``version`` in the topology."""
        proof = self.proofs.get(partition)
        if proof is not None and proof.version == version:
            proof.successors.add(successor)

    def on_written(self, keys: Iterable[bytes]) -> None:
        """The store applies a batch with these keys."""
        for key in keys:
            proof = self.proofs.get(row_keys.partition_of(key))
            if proof is None or proof.written is None or key in proof.written:
                continue
            if self._noted < NOTED_KEYS_MAX:
                proof.written.add(key)
                self._noted += 1
            else:
                self._noted -= len(proof.written)
                proof.written = None

    def _forget(self, partition: int) -> None:
        self._noted -= len(self.proofs.pop(partition, MoveProof()).written or ())


def _may_have_rows(reader: Reader, start: bytes, end: bytes) -> bool:
    """Whether this key range has a row, or cannot be read at once."""
    try:
        # ``attempt`` raises ``WouldBlock`` instead of waiting for the disk.
        return reader.working_set.attempt(any, reader.scan(start, end))
    except StorageError, WouldBlock:
        return True
