"""Answers reads without a quorum where possible, and counts why the other reads need a quorum.

A *copy* is a record that this member may show without a quorum. It is either the member's own
record, under its read leases, or a record that an owner has lent to it. The router offers each read
to ``read`` before it starts a quorum. A read that finds no copy is a *miss*. From the misses, the
member's ``holder`` and ``borrower`` learn that leases or loans would be worth their cost.

The *grantors*, the owners that have granted the leases, keep the copies correct with two messages.
``DropCopies`` names a write that is about to be answered, and that this member may lack.
``WritesSettled`` says that atomic writes have been answered.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from dynamokv.protocol.base.effects import LOCAL, Effect, Origin, Send, answer
from dynamokv.protocol.extensions.leases.borrower.borrower import Borrower
from dynamokv.protocol.extensions.leases.gate import TableGate
from dynamokv.protocol.extensions.leases.holder.holder import LeaseHolder
from dynamokv.protocol.extensions.leases.holder.leased_records import LeasedCopies
from dynamokv.protocol.extensions.leases.replies import MISS_CAUSES, READS, may_be_local, reply_from
from dynamokv.protocol.node_state import NodeState
from dynamokv.records.keys import is_atomic_row, partition_of
from dynamokv.records.record import fitting
from dynamokv.types import MAJORITIES
from dynamokv.wire.messages.ranges import ListRange
from dynamokv.wire.messages.read_leases import CopiesDropped, DropCopies, WritesSettled


class LocalReads:
    """The local reads of one member. Without a ``holder`` it has none, but still answers grantors.

    Args:
        gate: knows which leases and loans are running.
        copies: the records that this member may show under its own leases.
        excuse: tells a coordinator that its request, given by id, waits for this member's
            borrowers. So the delay does not cost this member its lease.
        run: a random id that is new at each start of this member.

    Attributes:
        requests: the types of requests to pass to ``read``.
        own_reads, reads_for_others: how many keys this class has read from copies, for callers on
            this host and for peers.
        misses: how many keys this host has had to read from other hosts, by cause. The cause for
            the first key of a batch counts for all its keys.
    """

    def __init__(
        self,
        state: NodeState,
        gate: TableGate | None,
        holder: LeaseHolder | None,
        borrower: Borrower | None,
        copies: LeasedCopies,
        excuse: Callable[[bytes, int], list[Effect]],
        run: int,
    ) -> None:
        self._state = state
        self._copies = copies
        self._excuse = excuse
        self._run = run
        self._holder = holder
        self._borrower = borrower
        # When each running lease or loan ends. The gate keeps this dict up to date.
        self._running = gate.ends if gate else {}
        self.requests = READS if holder else frozenset()
        self.own_reads = self.reads_for_others = 0
        self.misses = dict.fromkeys(MISS_CAUSES, 0)
        self.handlers: dict[type[Any], Any] = {
            DropCopies: self._on_drop,
            WritesSettled: self._on_settled,
        }
        if borrower is not None:
            # This drops a borrowed copy when a watch has shown a write of its key.
            copies.distrust_borrowed = borrower.distrust

    @property
    def hits(self) -> int:
        """How many keys this host has read locally: through this class, or from the *read table*,
        the cache of copies that other threads and processes read directly."""
        table = self._copies.table
        # The table counts all its hits. Subtract ``table_reads``, the hits that came through this
        # class, to get the hits of callers that read the table directly.
        in_callers = 0 if table is None else table.hits - self._copies.table_reads
        return max(0, in_callers) + self.own_reads

    def read(self, origin: Origin, request: Any) -> list[Effect] | None:
        """Answer a request from the copies; ``None`` if that is not possible."""
        state = self._state
        names = request.names
        assert self._holder is not None
        # A reply names one set of owners, but a peer with an old topology may mix keys of several.
        # The second result of ``locate_all``, the common owners, is then ``None``.
        if self._running and (origin.peer == LOCAL or state.ring.locate_all(names)[1]):
            reply = reply_from(self._copies, state, origin.id, request)
            if reply is not None:
                if origin.peer == LOCAL:
                    self.own_reads += len(names)
                else:
                    self.reads_for_others += len(names)
                return [answer(origin, reply)]
        if not (state.ring.owners and may_be_local(state, request)):
            return None
        if state.ring.owns_all or state.ring.owns(names[0]):
            self._holder.on_miss(len(names))
            # *Unsettled*: the leases run, but this member's record is not known to be the latest.
            cause = "unsettled" if self._running and self._is_leased(names[0]) else "no_lease"
        else:
            cause = "not_borrowed"
            if self._borrower is not None:
                self._borrower.demand.note(names)
        if origin.peer == LOCAL:
            self.misses[cause] += len(names)
        return None

    def _is_leased(self, name: bytes) -> bool:
        key = self._state.ring.locate(name)[0]
        return partition_of(key) in self._copies.partitions and self._copies.seconds_left() > 0

    def stored_copy(self, name: bytes) -> bytes | None:
        """A copy that the read table lacks, for a task on the member's own event loop. If a store
        is nearly full, eviction has to see each read. This then returns ``None``, so that the read
        goes through the router."""
        # ``note_reads`` is set only while some member is near its size limit.
        if not self._running or self._state.store.note_reads:
            return None
        if (copy := self._copies.from_store(name, waits=False)) is not None:
            self.own_reads += 1
        return copy

    def may_list_alone(self, request: ListRange) -> bool:
        """Whether this member's store has every item of a range that a quorum would list."""
        ring = self._state.ring
        copies = self._copies
        # A copy stands for a majority of all owners. It cannot serve a level that counts only one
        # region, because a write at such a level waits for no holder.
        if request.level not in MAJORITIES or request.level in ring.regional:
            return False
        prefix = ring.locate(request.names[0])[0]
        if is_atomic_row(prefix) and not copies.are_all_settled(prefix):
            return False  # only a majority knows whether a delete is chosen
        return copies.settled.has_every_write(prefix) and copies.seconds_left() > 0

    def items(self, origin: Origin, keys: list[bytes]) -> list[bytes]:
        """The records, or for atomic keys the read results, of as many of these rows as can be read
        locally, from the first row on. Call it only if ``may_list_alone`` is true. If a store is
        nearly full, the list is empty, so that the rows are read by a get, which eviction sees."""
        are_atomic = keys and is_atomic_row(keys[0])
        read = self._copies.settled_outcomes if are_atomic else self._copies.settled_records
        # ``fitting`` takes as many records as fit into one answer.
        found = [] if self._state.store.note_reads else fitting(read(keys))
        if origin.peer == LOCAL:
            self.own_reads += len(found)
        else:
            self.reads_for_others += len(found)
        return found

    def _on_drop(self, peer: bytes, message: DropCopies) -> list[Effect]:
        """Drop the named copies, and confirm that once the borrowers have dropped them too."""
        loans = self._copies.loans
        confirmation = list[Effect]([Send(peer, CopiesDropped(message.id))])
        # A message without keys is for all copies.
        if message.keys:
            # A copy stays if this member has stored the very record that the digest names.
            self._copies.drop_differing(message.keys, message.record_digests)
        else:
            self._copies.clear()
        # Dropping a lent copy has begun its recall. Answer only when that has ended.
        if recalls := loans.recalls_of_keys(message.keys):
            # ``then`` is a function that returns the effects, here the method ``list.copy``.
            return loans.after(recalls, then=confirmation.copy) + self._excuse(peer, message.id)
        return confirmation

    def _on_settled(self, _: bytes, message: WritesSettled) -> list[Effect]:
        if message.run == self._run:  # not meant for an earlier start
            # Keys whose stored records have these digests may be read locally again.
            self._copies.after_write(message.keys, message.record_digests)
        return []
