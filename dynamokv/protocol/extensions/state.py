"""The state of a member with its extensions: where Paxos and read leases attach to the Dynamo.

Every member runs on an ``ExtendedState``. The Dynamo's code sees only the base class, and calls its
extension points, which do next to nothing there. This file overrides them for two extensions:

- A *read lease* lets its holder answer reads from cached copies, and *lend* those to other
  processes. So a write is answered only when older copies are dropped, and lent ones *recalled*.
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
        acceptor, proposer: the Paxos ballots of atomic keys that it has promised, and its own.
        leases: the read leases that it holds and has granted, and the copies that it has lent.
    """

    def __init__(self, *, table: CopyTable | None = None, **dynamo: Any) -> None:
        super().__init__(**dynamo)
        self.acceptor = Acceptor(self.reader, self.ring)
        self.proposer = Proposer(self.acceptor, self.ring, self.peers, self.dots)
        self.leases = Leases(self, self.reader, table)

    def sent_with_write(self, peers: Iterable[bytes]) -> list[Effect]:
        """The messages that share a write's frames: the recalls of lent copies that it has caused,
        and notices to lease holders that earlier writes have ended."""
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
        """A majority, ``owners``, has confirmed these records, so a holder may serve them alone."""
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
        """Whether an atomic key is deleted here, under a ballot that this member would accept. If a
        majority has the same such record, the delete is chosen. ``head`` is the beginning of the
        record, and is decoded only if it is all of it."""
        register = latest(head) if len(head) == size_of(head) else None
        promised = self.acceptor.promised(partition_of(key))
        return register is not None and not register.content and register.ballot >= promised

    def has_outdated_caches(self) -> bool:
        """Whether a process may still read what it has cached under an earlier topology. Until this
        is false, a move or a ``clear()`` must not count on this member."""
        # A lease of an earlier topology still runs, or what was lent under one is being recalled.
        return bool(self.leases.grants.outdated or self.leases.loans.recalls_of_earlier_leases())

    def owes_answers(self) -> bool:
        """Whether a peer may still wait for an answer that is held back. A clean shutdown waits for
        those. ``leases.waiting`` lists the operations whose answers ``acknowledge`` holds."""
        # While a recall is open, this member's answers as a replica may wait for it too.
        # A get that has ``replied`` only waits to repair, so no peer waits for it.
        return bool(self.leases.recalls) or any(
            operation.origin.peer != LOCAL and not getattr(operation, "replied", False)
            for operation, _ in self.leases.waiting()
        )

    def rows_to_restore(self) -> list[Row]:
        """The rows of the Paxos promises, and the row that says whether loans may be running, as
        memory has them. If one was unreadable at the start, memory has a safe substitute: the
        refusal of all ballots so far, or a loan of all keys for one lease time."""
        return [*self.acceptor.rows(), self.leases.loans.row()]

    def rows_at_shutdown(self) -> list[Row]:
        """The rows to store with the record of a clean shutdown, after which the next run trusts
        the store. ``refused_counter`` is 0 unless the acceptor refuses ballots after a loss."""
        # After a loss, only memory says that earlier ballots are refused.
        has_refusal = self.acceptor.refused_counter and self.ring.topology is not None
        return self.acceptor.rows() if has_refusal else []

    def on_damage(self, partitions: set[int], is_new: bool) -> None:
        """The copies of these partitions are damaged. ``is_new``: that was not known before."""
        if is_new:
            # Repair may restore an older record than this Paxos acceptor has accepted, so it
            # refuses all ballots up to the present time.
            self.acceptor.on_data_loss(self.dots.unused_counter())
        self.leases.on_damage(partitions, is_new=is_new)
        super().on_damage(partitions, is_new)
