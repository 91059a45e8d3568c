"""The lender: a holder of read leases lets clients and other members cache some of its records.

Only owners can hold read leases, so each read of any other process would cost a round trip. A
*loan* extends the lender's leases to such a process, the *borrower*, which renews it several times
in a lease time. Each ``LoanRequest`` names the keys that the borrower wants, and the grant carries
their copies. Before a lent key changes, the lender *recalls* it. A borrower is known by its *run*,
an id that is new at each start. Loans are kept in memory, so one stored row, the *lending row*,
tells this member after a restart that some may be running.

A request has a rising ``number`` and the ``wanted`` keys. It also reports which borrowed keys were
``used`` lately, with their ``hits``, and which were ``unused``, and so dropped by the borrower. If
the lending row is missing, a request for a new loan only causes that row to be written. The loan is
granted when the borrower repeats its request.

This member can lend only the records that it may read locally itself. It counts a borrower's reads
as its own reads. So a request that it refuses because it has no leases may prompt it to ask for
leases.

Rules:
    - A loan ends with the lender's leases. The borrower is told a shorter time, because its clock
      may run slower.
    - No loan is granted before the lending row is durable. No loan is renewed while its borrower is
      overdue with the answer to a recall.
    - A key is lent only if it has not changed while the borrower read it several times. So a
      counter is never lent, nor a session that changes with each request.
    - A borrower's hits count as reads of the lender, for its leases and for eviction.
    - A member with a rate limit lends nothing, because it could not count those hits.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv import limits
from dynamokv.causality.hlc import wall_ms_of
from dynamokv.protocol.base.effects import Effect, Send, Write
from dynamokv.protocol.extensions.leases.borrower.demand import READS_MIN
from dynamokv.protocol.extensions.leases.grantor.answers import OVERDUE_SHARE
from dynamokv.protocol.extensions.leases.holder.holder import RENEWALS, LeaseHolder
from dynamokv.protocol.extensions.leases.holder.leased_records import LeasedCopies
from dynamokv.protocol.extensions.leases.lender.loans import LENDING, NEWCOMERS, Loan
from dynamokv.protocol.extensions.leases.term import MARGIN, LeaseTerm
from dynamokv.protocol.node_state import NodeState
from dynamokv.records import record as records
from dynamokv.records.keys import LENDING_ROW, partition_of
from dynamokv.wire.messages.loans import (
    LoanGranted,
    LoanRefused,
    LoanRequest,
    LoanReturned,
    NoLoan,
    Recalled,
)

BORROWERS_MAX: Final = 64
"""The most borrowers of one lender. Each borrower costs the lender two messages per renewal."""

LENT_MAX: Final = 131_072
"""The most keys in all loans of one lender together."""

COPY_BYTES_MAX: Final = 120 * 1024
"""The largest record that is lent. A larger record would not fit into a client's cache."""

GRANT_BYTES: Final = 512 * 1024
"""No further copy is added to a grant once it has reached this size."""

REFUSAL_MS: Final = 30_000
"""For how long a borrower is refused for a reason that lasts, such as a setting."""

OUTWEIGHED_MS: Final = 2000
"""How long a borrower is refused while this member has no leases because writes outweigh reads. The
borrower's repeated requests would otherwise count as reads, and start leases that cost more than
they save."""

GAP_LEASES: Final = 4
"""A loan that has run out can be renewed for this many lease times, unless a key was recalled
meanwhile."""


class Lender:
    """Answers the borrowers of one member.

    Args:
        holder: keeps this member's leases; ``None`` if they are switched off.
        copies: the records that this member may read locally. ``copies.loans`` has what it has
            lent, ``copies.partitions`` are the partitions that have all the leases they need, and
            ``copies.until`` is when the first lease ends.
        term: how long this member's leases last.
    """

    def __init__(
        self, state: NodeState, holder: LeaseHolder | None, copies: LeasedCopies, term: LeaseTerm
    ) -> None:
        self._state = state
        self._copies = copies
        self._term = term
        self._loans = copies.loans
        self._lease_seconds = state.settings.read_lease
        self._holder = holder if state.settings.read_loans else None
        self._has_row = False
        self.handlers: dict[type[Any], Any] = {
            LoanRequest: self.on_request,
            LoanReturned: self.on_returned,
            Recalled: self._loans.on_recalled,
        }

    def start(self) -> None:
        """Honour what this member may have lent before its restart."""
        # A row that cannot be read (``None``) counts as present. And a damaged store may have lost
        # the row.
        self._has_row = self._copies.durable(LENDING_ROW) != b""
        if self._has_row or (self._state.health.store_damaged and self._holder is not None):
            # Writes wait until any loan of the earlier run has ended.
            self._loans.assume(self._term.assumed_until)

    def on_renewal(self, peer: bytes, request: LoanRequest) -> list[Effect] | None:
        """Renew a running loan on the fast path. Returns ``None`` for a new loan, so that the
        router passes the request to ``on_request``."""
        return self.on_request(peer, request) if request.run in self._loans.running else None

    def on_request(self, peer: bytes, request: LoanRequest) -> list[Effect]:
        """Grant, renew or refuse a loan. A request that is ignored comes again."""
        state = self._state
        loans = self._loans
        now = state.clock.monotonic()
        if refusal := self._refusal(request.run, now):
            return [Send(peer, refusal)]
        assert self._holder is not None
        # Count the borrower's reads as the holder's own, so that it keeps or asks for its leases.
        self._holder.on_borrowed(request.hits + len(request.wanted))
        left = self._copies.seconds_left()
        if left <= 0 or not self._copies.partitions:
            # Each wanted key stands for ``READS_MIN`` reads. If leases would not be worth their
            # cost even with those reads, the borrower has to pause. Otherwise it asks again with
            # its next renewal.
            is_in_vain = self._holder.is_outweighed(READS_MIN * len(request.wanted))
            pause_ms = round(OUTWEIGHED_MS * state.settings.lease_time_scale) if is_in_vain else 0
            return [Send(peer, LoanRefused(NoLoan.NO_LEASES, pause_ms))]
        if (loan := loans.running.get(request.run)) is None:
            if self._copies.durable(LENDING_ROW) != LENDING:
                return self._write_row()
            # The new id is the loan's ``generation``. When it changes, the borrower drops its
            # copies from earlier grants.
            loan = loans.running[request.run] = Loan(request.run, state.new_id(), now)
        # Ignore a duplicate or overtaken request, and a borrower that has left a recall unanswered
        # for too long. A distant borrower gets more time.
        patience = state.patience(self._lease_seconds * OVERDUE_SHARE, (peer,))
        if request.number <= loan.number or loans.is_overdue(loan, now - patience):
            return []
        loan.peer = peer
        loan.number = request.number
        loan.until = max(loan.until, self._copies.until.monotonic)
        loans.take_back(loan, [state.ring.locate(name)[0] for name in request.unused])
        if state.store.note_reads is not None:  # eviction needs to know what is read
            state.store.note_reads(request.used)
        lent = self._lend(loan, request) if request.wanted else {}
        grant = LoanGranted(
            run=request.run,
            number=request.number,
            generation=loan.generation,
            term_ms=int(left / MARGIN * 1000),
            period_ms=round(self._term.seconds / RENEWALS * 1000),
            names=[*lent],
            copies=[*lent.values()],
        )
        return [Send(peer, grant)]

    def _refusal(self, run: int, now: float) -> LoanRefused | None:
        loans = self._loans
        pause_ms = round(REFUSAL_MS * self._state.settings.lease_time_scale)
        if self._holder is None:
            return LoanRefused(NoLoan.SWITCHED_OFF, pause_ms)
        if self._state.load.has_rate_limits:
            return LoanRefused(NoLoan.RATE_LIMITED, pause_ms)
        if left_ms := loans.pauses.left_ms(run, now):
            return LoanRefused(NoLoan.SLOW_BORROWER, left_ms)
        if run in loans.running:
            return None
        if left_ms := loans.pauses.left_ms(NEWCOMERS, now):  # all borrowers without a loan
            return LoanRefused(NoLoan.SLOW_OTHERS, left_ms)
        is_full = len(loans.running) >= BORROWERS_MAX
        return LoanRefused(NoLoan.TOO_MANY, pause_ms) if is_full else None

    def _lend(self, loan: Loan, request: LoanRequest) -> dict[bytes, bytes]:
        """Lend the wanted keys that are worth lending, and return their copies by name. For each
        key, ``request.spans_ms`` has the time within which the borrower has read it several
        times."""
        state = self._state
        copies = self._copies
        lent = dict[bytes, bytes]()
        in_all = sum(len(it.keys) for it in self._loans.running.values())
        room = min(LENT_MAX - in_all, limits.LOAN_KEYS_MAX - len(loan.keys))
        size = 0
        # Records have the times of the hybrid logical clock, which may be ahead of the wall clock.
        wall_ms = max(state.clock.wall_ms(), wall_ms_of(state.hybrid.last))
        for name, span_ms in zip(request.wanted, request.spans_ms, strict=True):
            key = state.ring.locate(name)[0]
            has_room = size < GRANT_BYTES and (key in loan.keys or len(lent) < room)
            if not has_room or partition_of(key) not in copies.partitions:
                continue
            if key in state.reader.staged:
                continue  # a write is on its way to the disk, and has made its recalls already
            record = copies.durable(key)  # empty if there is none, and ``None`` if not in memory
            # Too large, or written while the borrower was reading it, and so likely to change.
            if record and (len(record) > COPY_BYTES_MAX or _written_ms(record) > wall_ms - span_ms):
                continue
            # The cache for local reads may have a copy although the record is not in memory. In
            # that case, check the size of the copy.
            if (copy := copies.get(name)) is not None and (record or len(copy) <= COPY_BYTES_MAX):
                self._loans.lend(loan, key)
                lent[name] = copy
                size += len(copy)
        return lent

    def on_returned(self, _: bytes, message: LoanReturned) -> list[Effect]:
        """End a loan, unless the borrower has renewed it after it sent this message."""
        loan = self._loans.running.get(message.run)
        return self._loans.end(loan) if loan is not None and loan.number <= message.number else []

    def upkeep(self, now: float) -> list[Effect]:
        """Forget the loans that nobody renews, and delete the lending row once nobody reads.

        The delete is put off while the disk is idle, so as not to wake it. A lending row that is
        left over does little harm: after a crash, writes wait for one lease time.
        """
        loans = self._loans
        effects = list[Effect]()
        forgotten_before = now - GAP_LEASES * self._lease_seconds
        for loan in [it for it in loans.running.values() if it.until < forgotten_before]:
            effects += loans.end(loan)
        # A busy member keeps storing an upper limit for its hybrid clock, the *ceiling*, which is a
        # little ahead of the time. An idle member writes nothing. So the age of the last ceiling
        # tells whether the disk is at rest.
        ceiling_stored_ms = wall_ms_of(self._state.hybrid.ceiling) - limits.CLOCK_CEILING_STEP_MS
        is_resting = self._state.clock.wall_ms() >= ceiling_stored_ms + limits.CLOCK_CEILING_SYNC_MS
        is_kept = loans.running or self._copies.partitions or is_resting
        return effects if is_kept else effects + self.close()

    def _write_row(self) -> list[Effect]:
        reader = self._state.reader
        self._has_row = True
        if LENDING_ROW in reader.staged:
            return []
        return [Write(reader.stage([(LENDING_ROW, LENDING)]), synced=True)]

    def close(self) -> list[Effect]:
        """Delete the lending row, unless a recall is still open. The member holds no leases by
        now."""
        if not self._has_row or self._loans.recalls:
            return []
        self._has_row = False
        return [Write(self._state.reader.stage([(LENDING_ROW, None)]))]


def _written_ms(record: bytes) -> int:
    return wall_ms_of(max(records.context_of(record).values(), default=0))
