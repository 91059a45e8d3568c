"""The state of read leases, as ``state.leases``: all that the rest of the core needs of them.

The *holder* of a read lease may show a *copy*, a record known to be the latest, without a quorum.
The *grantor* therefore holds back the answer to a write until each holder has confirmed it. This
class builds the objects that keep the state of these roles, and passes on what the core reports,
such as lost writes or a damaged partition. After most such reports, some records stop being copies,
because this member's store may no longer have the latest record.

Only ``extensions/leases/`` and ``extensions/state.py`` use those objects, and the status reads
them. So a change of the rules for leases stays within these files.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sized

from dynamokv.ports import CopyTable, Reader
from dynamokv.protocol.base.effects import Coordinated
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.extensions.leases.grantor.answers import HeldAnswers
from dynamokv.protocol.extensions.leases.grantor.grants import Grants
from dynamokv.protocol.extensions.leases.holder.leased_records import LeasedCopies
from dynamokv.protocol.extensions.leases.term import LeaseTerm
from dynamokv.records.keys import ROW_PREFIX_BYTES, partition_of
from dynamokv.records.record import digest
from dynamokv.types import NodeId


class Leases:
    """The read leases and loans of one member.

    While no leases are in use, a request should not pay even for a function call. So it first tests
    one of the attributes marked *flag* below. Each flag is a collection that is changed in place,
    and is true while it is not empty.

    Attributes:
        term: how long a lease lasts.
        grants: the leases that this member has granted.
        answers: this member's answers that wait for the holders of those leases.
        copies: the records that the holder may show without a quorum.
        loans: the copies that this member has lent to *borrowers*, processes that cache keys which
            they do not own.
        table: the read table, which caches copies for other threads and processes; or None.
        own_writes: how many keys this host's callers have written, not counting batches of atomic
            keys. The router counts them. They are weighed against reads, to judge if leases pay.
        granted: a flag that other members hold leases from this member. A read of an atomic key
            then asks all owners.
        leased: a flag that this member holds leases.
        recalls: a flag that borrowers have yet to drop copies.
        held: the ids of the requests whose answers wait. The owners' replies to these requests go
            to ``on_reply``.
        untold: a flag that some holders have yet to be told that writes were answered.
    """

    def __init__(self, state: ProcessState, reader: Reader, table: CopyTable | None) -> None:
        self._state = state
        self.table = table
        self.own_writes = 0
        self.term = LeaseTerm(state, reader)
        self.grants = grants = Grants(state, self.term)
        self.copies = copies = LeasedCopies(state, reader, table)
        self.loans = copies.loans
        self.answers = answers = HeldAnswers(state, grants, copies)

        self.granted: Sized = grants.leases
        self.leased: Sized = copies.partitions
        self.recalls: Sized = self.loans.recalls
        self.held: Collection[int] = answers.held
        self.untold: Sized = grants.untold
        self.on_reply = answers.on_reply

    @property
    def due(self) -> float:
        """When a held answer or a recall needs a tick. Any request may change that."""
        return min(self.answers.due, self.loans.due)

    @property
    def lacks_a_grantor(self) -> bool:
        """Whether this member uses its leases although it has none from an owner that is away."""
        return bool(self.copies.without)

    def waiting(self) -> Iterator[tuple[Coordinated, Collection[NodeId]]]:
        """The requests whose answers are held, each with the holders that it waits for."""
        return ((held.operation, held.leases) for held in self.answers.held.values())

    def show_no_older(self, key: bytes, record: bytes) -> None:
        """This process has shown a record to a caller, maybe before its write was answered. Drop
        any other copy of the key, or the caller's next read could go back in time."""
        if not self._state.ring.is_owner_of(partition_of(key)):
            self.copies.distrust_borrowed(key[ROW_PREFIX_BYTES:])
        elif self.leased:
            self.copies.drop_differing([key], [digest(record)])  # unless it is this record

    def on_loss(self) -> None:
        """The store has lost writes, so none of its records is a copy."""
        self.copies.clear()
        # Also discard what comparisons with the other owners have shown about the store. ``clear``
        # keeps a part of those results, because that part normally stays true under later leases.
        self.copies.settled.forget(range(len(self._state.ring.owners)))

    def on_damage(self, partitions: Collection[int], *, is_new: bool) -> None:
        """A read of these partitions has failed, so their records are no copies. ``is_new``:
        the damage was not known before."""
        settled = self.copies.settled  # what comparisons with the other owners have shown
        if is_new or any(map(settled.knows, partitions)):
            settled.forget(partitions)
        if is_new:
            self.copies.clear()  # repair may restore an older record, which must be no copy
        settled.damaged.update(partitions)
