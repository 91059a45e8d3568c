"""The state of a member with its extensions: where Paxos and read leases attach to the core.

Every member runs on an ``ExtendedState``. The code of the plain Dynamo design sees only the base
class, ``NodeState``. It calls hook methods that do next to nothing in the base class. This file
overrides them for two extensions:

- A *read lease* lets its holder answer reads from cached copies, and *lend* those to other
  processes. So a write is answered only after the holders have dropped their older copies, and have
  *recalled* the copies that they lent.
- Paxos decides the values of atomic keys. Its acceptor must never go back on a promise, even if the
  store has lost it.

While no lease is in use, a request should not pay for further function calls. So the methods first
test an attribute of ``leases`` that is empty if there is nothing to do.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from dynamokv.ports import CopyTable, Row
from dynamokv.protocol.base.effects import LOCAL, AcknowledgedRecords, Coordinated, Effect, answer
from dynamokv.protocol.extensions.leases.facade import Leases
from dynamokv.protocol.extensions.paxos.acceptor import Acceptor
from dynamokv.protocol.extensions.paxos.proposer import Proposer
from dynamokv.protocol.node_state import NodeState
from dynamokv.records.keys import partition_of
from dynamokv.records.record import size_of
from dynamokv.records.registers import latest
from dynamokv.wire.messages import Message
from dynamokv.wire.messages.atomic import READ, AtomicDone


class ExtendedState(NodeState):
    """The shared state of one member, as the extensions and the fast path see it.

    Args:
        table: holds the copies that may be read without a quorum, under a read lease.
        dynamo: the arguments of ``NodeState``.

    Attributes:
        acceptor, proposer: the Paxos ballots that this member has promised, and the ballots under
            which it proposes.
        leases: the read leases that it holds and has granted, and the copies that it has lent.
    """

    def __init__(self, *, table: CopyTable | None = None, **dynamo: Any) -> None:
        super().__init__(**dynamo)
        self.acceptor = Acceptor(self.reader, self.ring)
        self.proposer = Proposer(self.acceptor, self.ring, self.peers, self.dots)
        self.leases = Leases(self, self.reader, table)

    def sent_with_write(self, peers: Iterable[bytes]) -> list[Effect]:
        """The messages that are sent together with a write. They recall the lent copies that the
        write outdates, and tell lease holders that earlier writes have been answered.
        """
        leases = self.leases
        recalls = leases.loans.flush() if leases.loans.unsent else []
        # ``untold``: some holders have yet to be told that a write was answered.
        return recalls + leases.grants.notices(peers) if leases.untold else recalls

    def acknowledge(
        self, operation: Coordinated, done: Message, records: AcknowledgedRecords
    ) -> list[Effect]:
        """Send the reply ``done``, once no lease lets a process show anything older than
        ``records``."""
        leases = self.leases
        # This member has granted leases, holds some itself, or is still recalling lent copies.
        if (leases.granted or leases.leased or leases.recalls) and records.keys:
            return leases.answers.answer(operation, done, records)
        return [answer(operation.origin, done)]

    def after_read(
        self, began: float, keys: list[bytes], records: list[bytes], owners: Iterable[bytes]
    ) -> None:
        """A majority, ``owners``, has confirmed these records, so this member may serve them from
        its cache while it holds read leases.
        """
        if self.leases.leased:
            self.leases.copies.after_read(began, keys, records, owners)

    def after_forward(self, began: float, request: Any, done: Message) -> None:
        """An owner has answered a forwarded request. Under a lease, the result of an atomic read
        may be cached before the caller gets it."""
        if type(done) is AtomicDone and self.leases.leased and request.action == READ:
            self.leases.copies.after_forwarded_read(
                began, self.ring.locate(request.names[0])[0], done
            )

    def is_accepted_delete(self, key: bytes, head: bytes) -> bool:
        """Whether an atomic key is deleted here, under a ballot that this member would accept. If
        that is true of the same record at a majority, the delete is chosen. ``head`` is the
        beginning of the record, and is decoded only if the record has no further bytes.
        """
        register = latest(head) if len(head) == size_of(head) else None
        promised = self.acceptor.promised(partition_of(key))
        return register is not None and not register.content and register.ballot >= promised

    def has_outdated_caches(self) -> bool:
        """Whether a process may still read what it has cached under an earlier topology. Until this
        is false, a move or a ``clear()`` must not count on this member."""
        # A lease of an earlier topology still runs, or copies that were lent under such a lease are
        # being recalled.
        return bool(self.leases.grants.outdated or self.leases.loans.recalls_of_earlier_leases())

    def owes_answers(self) -> bool:
        """Whether a peer may still wait for an answer that is held back. A clean shutdown waits for
        those. ``leases.waiting`` lists the operations whose answers ``acknowledge`` holds."""
        # While a recall is open, this member's answers as a replica may be held back too. A get
        # that has ``replied`` only waits to repair, so no peer waits for it.
        return bool(self.leases.recalls) or any(
            operation.origin.peer != LOCAL and not getattr(operation, "replied", False)
            for operation, _ in self.leases.waiting()
        )

    def rows_to_restore(self) -> list[Row]:
        """The rows of the Paxos promises, and the row that says whether copies may be on loan,
        built from what is in memory. If such a row was unreadable at the start, memory has a safe
        substitute. For a promise, the acceptor refuses all ballots used so far. For loans, the
        member assumes that all keys are on loan for one lease period.
        """
        return [*self.acceptor.rows(), self.leases.loans.row()]

    def rows_at_shutdown(self) -> list[Row]:
        """The rows to store with the record of a clean shutdown, after which the next run trusts
        the store. ``refused_counter`` is 0 unless the acceptor refuses ballots after a loss."""
        # After a loss of data, the acceptor refuses all earlier ballots. That refusal is only in
        # memory, so it has to be stored now.
        has_refusal = self.acceptor.refused_counter and self.ring.topology is not None
        return self.acceptor.rows() if has_refusal else []

    def on_damage(self, partitions: set[int], is_new: bool) -> None:
        """The copies of these partitions are damaged. ``is_new``: that was not known before."""
        if is_new:
            # Repair may restore an older record than this Paxos acceptor has accepted, so it
            # refuses all ballots up to a counter that is above all those used so far.
            self.acceptor.on_data_loss(self.dots.unused_counter())
        self.leases.on_damage(partitions, is_new=is_new)
        super().on_damage(partitions, is_new)
