"""Cache invalidation for lent copies: who has borrowed which key, and what waits for its recall.

A member that holds read leases may read its records without a quorum. As a *lender*, it lets a
*borrower*, such as a client, cache them too. A *loan* is one borrower's permission to do so until a
certain time, and a *recall* tells it to drop some keys. A borrower is known by its *run*, an id
that is new at each start. ``Lender`` grants loans, and ``LeasedCopies`` calls ``recall``.

For example, a client has a loan until 10.0 s, and has borrowed the keys ``a`` and ``b``:

1. At 9.2 s, a write of ``a`` reaches the lender. ``recall`` takes ``a`` out of the loan, and queues
   a ``Recall``, which ``flush`` sends. The client goes on reading ``b`` locally.
2. The write is stored, but the client could still show the old value. So ``recalls_of_keys`` finds
   the open recall, and ``after`` puts off the lender's answer.
3. Usually the client drops ``a``, and says so. ``on_recalled`` then releases the answer.
4. A frozen client says nothing. ``tick`` releases the answer at 10.0 s, when the loan has run out:
   it was *outwaited*. The client is then *paused*, which means that it gets no loan for a while.

Loans are kept in memory. One stored row tells this member after a restart that loans may be
running::

    lending row = version u8 = 1             there while the member may have a loan running

Rules:
    - A key is recalled when its lender drops its own copy. A recall ends when the borrower answers,
      or when the loan ends. If the loan ends, the borrower's next loan has a new *generation*
      number, which tells it to drop all its copies.
    - A borrower is paused if it answers one recall very late, or many recalls a little late. All
      its keys are recalled then, so it delays no further write. Time in which the lender itself was
      stalled does not count against a borrower. The lender notices such a stall because its timer
      fires late.
    - If several borrowers are outwaited one after the other, all new borrowers are paused, because
      they may be one process that is killed again and again. A borrower that was paused before is
      not counted for this rule.
    - A member that finds the lending row at its start does not know what it has lent. So writes of
      all keys wait for one lease time.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from math import inf
from typing import Final

from dynamokv.ports import Row
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.extensions.leases.pauses import Pauses, StallBudget
from dynamokv.records.keys import LENDING_ROW, ROW_PREFIX_BYTES
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.loans import Recall, Recalled

LENDING: Final = b"\x01"

QUICK_SHARE: Final = 1 / 25
"""A borrower has this share of the lease time to answer a recall. Only the time beyond that counts
as a delay of the write."""

STALLS_SHARE: Final = 1 / 50
"""A borrower may delay writes for this share of the time: 20 ms in each second."""

STALLED_SHARE_MAX: Final = 1 / 5
"""A borrower is paused once its delays beyond ``STALLS_SHARE`` add up to this share of a lease
time."""

PAUSE_SECONDS: Final = 5.0
"""How long a slow borrower is refused the first time."""

SERIES_LEASES: Final = (2, 120)
"""Detects a borrower in a crash loop, which would delay writes after each restart. If two loans run
out with unanswered recalls, 2 to 120 lease times apart, new borrowers are refused for a while. Two
that run out closer together probably come from one failure."""

NEWCOMERS: Final = -1
"""A placeholder run id. A pause under this id applies to all borrowers that have no loan."""


class Loan(StallBudget):
    """One generation of a borrower's loans. Times are the clock's monotonic seconds.

    Attributes:
        peer, number: the sender of the last request that was granted, and its sequence number.
        until: when the loan runs out, unless it is renewed.
        keys: the rows that the borrower may have, and that are not being recalled.
        stalled_seconds, stalls_counted_at: a leaky bucket of the time for which the borrower has
            delayed writes, and when ``add_stall`` last updated it. Both come from ``StallBudget``.
    """

    def __init__(self, run: int, generation: int, until: float) -> None:
        self.run = run
        self.generation = generation
        self.until = until
        self.peer = b""
        self.number = 0
        self.keys: set[bytes] = set()


class _Recall(NamedTuple):
    """A recall that has not ended.

    Attributes:
        keys: the rows that it recalls; ``None`` if they are unknown, after a restart.
        is_total: whether the lender has dropped all its own copies since it lent these rows, as it
            does after a gap in its leases.
        own_stalls: the total seconds for which the lender itself had stalled when this recall
            began.
    """

    loan: Loan
    peer: bytes
    keys: set[bytes] | None
    since: float
    is_total: bool
    own_stalls: float = 0.0


class Loans:
    """The loans of one lender.

    Attributes:
        running: the loans, by the run of their borrower.
        lent: for each lent row, the loans that include it.
        recalls: the recalls that have not ended, by id.
        unsent: the ``Recall`` messages that are queued, until ``flush`` returns them for sending.
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: ProcessState) -> None:
        self.running: dict[int, Loan] = {}
        self.lent: dict[bytes, list[Loan]] = {}
        self.recalls: dict[int, _Recall] = {}
        self.unsent: list[Effect] = []
        self.pauses = Pauses[int](PAUSE_SECONDS, state.settings.lease_time_scale)
        self.due = inf
        self._state = state
        self._lease_seconds = state.settings.read_lease
        # For ``after``: the ids of the awaited recalls, and what follows them.
        self._waiting: list[tuple[set[int], Callable[[], list[Effect]]]] = []
        self._outwaited_at = -inf  # when a loan last ran out during a recall
        self._own_stalls = 0.0  # the seconds by which this member's ticks have come late

    def row(self) -> Row:
        """The lending row as it should be stored now. A value of ``None`` deletes the row."""
        return LENDING_ROW, LENDING if self.running else None

    def assume(self, until: float) -> None:
        """After a restart, assume that any key may be on loan until the time ``until``. This adds a
        dummy loan with a recall of all keys. The recall is sent to nobody, so it stays open, and
        delays writes, until the dummy loan runs out."""
        loan = self.running[NEWCOMERS] = Loan(NEWCOMERS, generation=0, until=until)
        self.recalls[0] = _Recall(loan, peer=b"", keys=None, since=until, is_total=True)
        self.due = until

    def lend(self, loan: Loan, key: bytes) -> None:
        if key not in loan.keys:
            loan.keys.add(key)
            self.lent.setdefault(key, []).append(loan)

    def take_back(self, loan: Loan, keys: Iterable[bytes]) -> set[bytes]:
        """Remove these keys from the loan. Returns the keys that the loan did include."""
        taken = loan.keys.intersection(keys)
        loan.keys -= taken
        for key in taken:
            self.lent[key].remove(loan)
            if not self.lent[key]:
                del self.lent[key]
        return taken

    # --- recalls ----------------------------------------------------------------------------------

    def recall(self, keys: Collection[bytes]) -> None:
        """Begin to recall those of these rows that are lent."""
        for loan in dict.fromkeys([loan for key in keys for loan in self.lent.get(key, ())]):
            taken = self.take_back(loan, keys)
            self._ask(loan, taken, [key[ROW_PREFIX_BYTES:] for key in sorted(taken)])

    def recall_all(self) -> None:
        self.recalls |= {id: it._replace(is_total=True) for id, it in self.recalls.items()}
        self.lent.clear()
        for loan in self.running.values():
            if loan.keys:
                self._ask(loan, loan.keys, names=[], is_total=True)
                loan.keys = set()

    def _ask(
        self, loan: Loan, keys: set[bytes], names: list[bytes], *, is_total: bool = False
    ) -> None:
        """Queue a recall of these rows. Without ``names``, the borrower drops all its keys."""
        state = self._state
        id = state.new_id()
        now = state.clock.monotonic()
        self._note_own_stall(now)
        self.recalls[id] = _Recall(loan, loan.peer, keys, now, is_total, self._own_stalls)
        self.unsent.append(Send(loan.peer, Recall(id, names)))
        self.due = now
        state.deadlines.idle_until = -inf  # have the node tick at once

    def flush(self) -> list[Effect]:
        """Take the queued ``Recall`` messages for sending, and set the next timer. If nothing else
        calls this, the next ``tick`` does."""
        effects = self.unsent[:]
        self.unsent.clear()
        now = self._state.clock.monotonic()
        self._note_own_stall(now)
        ends = [recall.loan.until for recall in self.recalls.values()]
        # Tick often while a recall is open, so that a late tick reveals a stall of this member. A
        # lease time of 0 turns leases off. Then only the dummy loan of ``assume`` needs a timer.
        look_at = now + (self._lease_seconds * QUICK_SHARE / 2 or inf)
        self.due = max(now, min(look_at, *ends)) if ends else inf
        deadlines = self._state.deadlines
        deadlines.idle_until = min(deadlines.idle_until, self.due)  # have the node tick by then
        return effects

    def _note_own_stall(self, now: float) -> None:
        """Count a late tick as a stall of this member, for which no borrower is to blame."""
        if now > self.due:
            self._own_stalls += now - self.due
            self.due = now

    def _late_from(self, recall: _Recall) -> float:
        """The time from which an unanswered recall counts as a delay by the borrower. Stalls of
        this member since the recall began push that time back."""
        # ``patience`` extends the time to answer for the round trip to the borrower.
        quick = self._state.patience(self._lease_seconds * QUICK_SHARE, (recall.peer,))
        return recall.since + quick + self._own_stalls - recall.own_stalls

    def recalls_of_keys(self, keys: Collection[bytes]) -> set[int]:
        """The ids of the open recalls that may concern these rows. If ``keys`` is empty, the ids of
        all open recalls."""
        recalls = self.recalls.items()
        if not keys:
            return set(self.recalls)
        # A recall whose keys are unknown may concern any row.
        return {id for id, recall in recalls if not recall.keys or not recall.keys.isdisjoint(keys)}

    def recalls_of_earlier_leases(self) -> set[int]:
        """The ids of the open recalls of copies that were made under earlier leases."""
        return {id for id, recall in self.recalls.items() if recall.is_total}

    def after(self, recalls: set[int], then: Callable[[], list[Effect]]) -> list[Effect]:
        """Call ``then`` when these recalls have ended, or at once if there are none."""
        if not recalls:
            return then()
        self._waiting.append((recalls, then))
        return self.flush()

    def is_overdue(self, loan: Loan, since: float) -> bool:
        """Whether the borrower has yet to answer a recall that began before the time ``since``.

        A recall with ``is_total`` is overdue at once. The lender has dropped all its copies because
        writes may have been answered without it, and those writes have not waited for the recall.
        """
        return any(it.is_total or it.since < since for it in self._recalls_of(loan))

    def _recalls_of(self, loan: Loan) -> list[_Recall]:
        return [it for it in self.recalls.values() if it.loan is loan]

    def on_recalled(self, peer: bytes, message: Recalled) -> list[Effect]:
        recall = self.recalls.get(message.id)
        if recall is None or recall.peer != peer:
            return []
        self._judge(recall, self._state.clock.monotonic())
        return self._finish([message.id])

    def _judge(self, recall: _Recall, now: float) -> None:
        """Charge the borrower for a late answer to a recall, and pause it if it has delayed writes
        too much. Time in which several of its recalls were open is charged only once."""
        loan = recall.loan
        self._note_own_stall(now)
        uncounted_from = max(self._late_from(recall), loan.stalls_counted_at)
        loan.add_stall(max(0, now - uncounted_from), STALLS_SHARE, now)
        if loan.stalled_seconds > self._lease_seconds * STALLED_SHARE_MAX:
            self._state.counters["loan_pauses"] += int(self.pauses.begin(loan.run, now))
            if loan.keys:
                self._ask(loan, self.take_back(loan, loan.keys), names=[])

    def _finish(self, ids: Iterable[int]) -> list[Effect]:
        for id in ids:
            del self.recalls[id]
        effects = self.flush()
        is_over = self.recalls.keys().isdisjoint
        ready = [then for recalls, then in self._waiting if is_over(recalls)]
        self._waiting = [(recalls, then) for recalls, then in self._waiting if not is_over(recalls)]
        return effects + [effect for then in ready for effect in then()]

    def end(self, loan: Loan) -> list[Effect]:
        """Forget a loan that was returned or has run out."""
        del self.running[loan.run]
        self.take_back(loan, loan.keys)
        return self._finish([id for id, it in self.recalls.items() if it.loan is loan])

    def tick(self, now: float) -> list[Effect]:
        """End the loans that have run out during a recall."""
        if now < self.due:
            return []
        effects = self.flush()
        for loan in dict.fromkeys([it.loan for it in self.recalls.values()]):
            if loan.until <= now:
                if any(self._late_from(it) < loan.until for it in self._recalls_of(loan)):
                    self._on_outwaited(loan, now)
                effects += self.end(loan)
        return effects

    def _on_outwaited(self, loan: Loan, now: float) -> None:
        """Pause a borrower whose loan has run out during a recall, and detect a crash loop."""
        least, most = SERIES_LEASES
        self._state.counters["loan_waits"] += 1
        if loan.run not in self.pauses:
            if least < (now - self._outwaited_at) / self._lease_seconds < most:
                self.pauses.begin(NEWCOMERS, now)
            self._outwaited_at = now
        self._state.counters["loan_pauses"] += int(self.pauses.begin(loan.run, now))
