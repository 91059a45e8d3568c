"""The *copies* of a lease holder: the records that it may show without a quorum.

A read lease promises that the holder misses no write from now on. That does not make each stored
record safe to show: it may be older than the lease, or be a Paxos proposal that is never chosen. So
only the records of *settled* keys are copies. A key is settled if the holder knows that its own
store has the key's latest write.

The *read table* caches some copies for other threads and processes. *Borrowers* are other processes
that cache the copies which were lent to them, until these are *recalled*. This file keeps the
settled keys, the read table and the loans correct as writes, reads and messages of the other owners
come in. A write is *staged* while it is on its way to the disk.

For example, an atomic key is in the table, and is then written:

1. The write is staged (``_on_stage``). The key leaves the table, is recalled from borrowers, and
   is *unsettled*: reads now need a quorum.
2. The write is answered. If another member has coordinated it, that member sends a notice, which
   comes to ``after_write``. If this member has, the write is queued in ``ended``, for
   ``settle_ended``. Either way, the key returns to the table.

Suppose instead that the write does not reach this holder. Its coordinator then sends the record's
digest before it answers (``drop_differing``). The key counts as *missed* until a quorum read
(``after_read``) or a comparison of Merkle trees shows that the holder has caught up.

Rules:
    - A key leaves the table, and is recalled from borrowers, when a write of it is staged. That is
      before any message shows or acknowledges the write. The key returns to the table only when no
      write of it is staged.
    - An ordinary key stays settled while a write of it is staged, and reads show its durable
      record. That is safe: the store has every acknowledged write that the holder has not missed,
      and a quorum read promises no more.
    - A staged write unsettles an atomic key, because Paxos may never choose the new value. Removing
      a key's row unsettles that key too, because the other owners may still have the row.
    - A *barrier* is a dummy write that stands for the unknown writes of a member that has crashed.
      Normally another owner then tells the holder to drop all copies. But if the holder lacks the
      lease of an absent owner, that owner and the holder may be the barrier's whole quorum, and
      nobody would tell the holder. So in that case, it drops all copies when a barrier is staged.
    - A quorum read settles a key if its result equals the holder's own record. If the key's Merkle
      branch is not settled as a whole, the key is read locally only while it is in the table.
    - A read that began before the time ``since`` settles nothing. It may have missed a write that
      this holder lacks, and that has been answered meanwhile.
    - A read also settles nothing if its quorum includes an owner whose lease the holder lacks. That
      owner may be about to store a write for which the other owners have stopped waiting for this
      holder.
    - The news that an atomic write was answered settles its key, unless the holder has missed a
      write of the key. The key returns to the table only if it was there before, so keys that are
      only written take no room.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence, Set
from math import inf
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import CopyTable, Reader, Row, WouldBlock
from dynamokv.protocol.base.cleared import has_cleared_value
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.extensions.leases.gate import ENDED
from dynamokv.protocol.extensions.leases.holder.settled import SettledKeys
from dynamokv.protocol.extensions.leases.lender.loans import Loans
from dynamokv.records import record as records
from dynamokv.records.context import seal_of
from dynamokv.records.intents import INTENT
from dynamokv.records.keys import (
    ROW_PREFIX_BYTES,
    is_atomic_row,
    is_barrier_row,
    is_lock_row,
    partition_of,
)
from dynamokv.records.registers import latest
from dynamokv.types import NodeId
from dynamokv.wire.messages.atomic import AtomicDone, encode_outcome

WAS_CACHED_MAX: Final = 4096
"""The most keys that wait to return to the table after a write. Beyond this, all are forgotten, and
return only when they are read."""

ENDED_MAX: Final = 1024
"""The most answered writes that wait for ``settle_ended``. Beyond this, the oldest are dropped, and
their keys stay unsettled until something else settles them."""

_NO_VALUE: Final = encode_outcome(applied=False, version=0, content=b"", expires_ms=0)
_HELD: Final = encode_outcome(applied=False, version=0, content=b"", expires_ms=records.LONG_AGO_MS)
"""The copy of a key that a transaction holds. It looks long expired, and a reader shows no
expired copy, but asks the owners."""


class LeasedCopies:
    """The copies of one member; without a table, it has none.

    Attributes:
        settled: the settled keys, for the test ``key in settled``. It knows them by whole branches
            of the Merkle trees, and lists the exceptions: ``unsettled`` has keys with the time at
            which they became so, and ``missed`` those of them whose write this holder may lack.
            ``was_cached`` has the keys that have left the table only because of a staged write.
        loans: the copies that are lent to borrowers.
        distrust_borrowed: drops the borrowed copy of a key, by its name.
        partitions: the partitions that have all the leases they need, though the leases may have
            run out.
        until: when the first of these leases ends, in monotonic seconds and in wall milliseconds.
        without: the absent owners, from which the holder has no lease.
        since: reads that began before this time settle no key; in the clock's monotonic seconds.
        writes: counts the rows that were staged since ``follow_writes`` began.
        unsettling: counts the staged rows that have unsettled their keys.
        table_reads, store_reads: count the copies that were found in the table, and in the store.
        ended: the keys and digests of the atomic writes that this member has answered, and that
            ``settle_ended`` has yet to settle.
        allowance: how many more keys reads may add to the table. The holder raises it at each
            renewal of its leases.
    """

    def __init__(self, state: ProcessState, reader: Reader, table: CopyTable | None) -> None:
        self.table = table
        self.settled = SettledKeys()
        self.loans = Loans(state)
        self.distrust_borrowed: Callable[[bytes], None] = lambda _: None
        self.partitions: set[int] = set()
        self.until = ENDED  # a time in the past: there are no leases yet
        self.without: frozenset[NodeId] = frozenset()
        self.since = inf
        self.writes = self.unsettling = self.table_reads = self.store_reads = self.allowance = 0
        self.ended: deque[tuple[Sequence[bytes], list[int]]] = deque(maxlen=ENDED_MAX)
        self._state = state
        self._clock = state.clock
        self._reader = reader

    def seconds_left(self) -> float:
        """How long the leases still run, by whichever clock says less."""
        until, until_ms = self.until
        return min(until - self._clock.monotonic(), (until_ms - self._clock.wall_ms()) / 1000)

    def get(self, name: bytes, *, waits: bool = True) -> bytes | None:
        """A key's copy, from the table or else the store. Only the member's thread may call
        this."""
        assert self.table is not None
        if (copy := self.table.get(name)) is not None:
            self.table_reads += 1
            return copy
        return self.from_store(name, waits=waits)

    def from_store(self, name: bytes, *, waits: bool) -> bytes | None:
        """The copy of a settled key that the table lacks, or ``None``. If the row is not in memory,
        ``waits`` decides. If it is true, the request is repeated once the row has been fetched.
        Otherwise the result is ``None``."""
        assert self.table is not None
        key = self._state.ring.locate(name)[0]
        if self.ended and key in self.settled.unsettled:
            self.settle_ended()
        if key not in self.settled or self.seconds_left() <= 0:
            return None
        record = self._visible(key, waits=True) if waits else self._in_memory(key)
        # The marks of unfinished ``clear()`` calls hide values that are still stored.
        clears = self._state.ring.clears
        if record is None or (clears and has_cleared_value(clears, key, record)):
            return None
        self.store_reads += 1
        copy = self._copy_of(key, record)
        # A key that left the table only because of a write returns to it without using up
        # ``allowance``.
        is_back = key in self.settled.was_cached
        if (is_back or self.allowance) and key not in self._reader.staged:
            if not is_back:
                self.allowance -= 1
            self.settled.was_cached.discard(key)
            self.table.put(name, copy)
        return copy

    def settled_records(self, keys: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the records of these ordinary rows. Stop at the first row that is not settled, is
        not in memory, or has siblings. For siblings, a reader also needs the checksum of their
        context, which a bare record lacks."""
        for key in keys:
            record = key in self.settled and self._in_memory(key)
            if not record or record[records.VERSION_COUNT] > records.ONE_VERSION:
                return
            self.store_reads += 1
            yield record

    def settled_outcomes(self, keys: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the copies of these atomic rows. Stop at the first row without a copy in memory."""
        for key in keys:
            if (copy := self.get(key[ROW_PREFIX_BYTES:], waits=False)) is None:
                return
            yield copy

    def are_all_settled(self, prefix: bytes) -> bool:
        """Whether every atomic key whose row has this prefix is settled, present or not."""
        self.settle_ended()
        is_complete = self.settled.is_complete(partition_of(prefix))
        return is_complete and not any(key.startswith(prefix) for key in self.settled.unsettled)

    def _in_memory(self, key: bytes) -> bytes | None:
        """Like ``_visible``, but it starts no read of the disk, and pins no row in memory."""
        try:
            return self._reader.cached(key) or b""
        except WouldBlock, StorageError:
            return None

    def durable(self, key: bytes, *, head: bool = False) -> bytes | None:
        """This member's record of a key. It is ``None`` if the record is being written, is not in
        memory, or cannot be read. With ``head``, read only its beginning, which is enough for its
        digest."""
        return None if key in self._reader.staged else self._visible(key, head=head)

    def _visible(self, key: bytes, *, waits: bool = False, head: bool = False) -> bytes | None:
        """This member's record of a key, without staged writes. It is ``b""`` if there is no
        record, and ``None`` if the row cannot be read, or is *cold* (not in memory). With
        ``waits``, a cold row makes the request wait and be repeated instead, unless this member's
        disk takes no writes."""
        rows = self._reader.working_set
        read = self._reader.visible_head if head else self._reader.visible
        # While ``may_retry`` is set, reading a cold row raises ``WouldBlock`` and does not block.
        # That error is passed on only if the current step really can be repeated.
        could_retry = rows.may_retry
        rows.may_retry = True
        try:
            return read(key) or b""
        except WouldBlock:
            if could_retry and waits and self._state.can_store():
                raise
            return None
        except StorageError:
            return None
        finally:
            rows.may_retry = could_retry

    # --- what unsettles ---------------------------------------------------------------------------

    def reset(self, partitions: Set[int]) -> None:
        """Drop all copies. From now on, new copies may be made in these partitions."""
        self._begin_with(partitions)
        # No branch of a Merkle tree counts as equal to the other owners' until it is compared
        # again.
        self.settled.distrust()

    def withdraw(self, changed: Set[int]) -> None:
        """These partitions lose their leases. The caller has already made ``settled`` forget them.
        The records of the other partitions remain copies, and return to the table as they are
        read."""
        self._begin_with(self.partitions - changed)

    def _begin_with(self, partitions: Set[int]) -> None:
        """Set the partitions that have leases. This empties the table and recalls all lent copies,
        because neither the table nor a loan can drop a single partition."""
        if self.table is not None and self.partitions:
            self.table.clear()
        # Change the set in place, because others hold a reference to it.
        self.partitions &= partitions
        self.partitions |= partitions
        self.loans.recall_all()
        self.since = self._clock.monotonic()

    def extend(self, partitions: Set[int]) -> bool:
        """Add partitions that have got their leases, and return whether any is new. Until now, the
        holder may have missed writes in the new partitions, so they have no copies yet."""
        if partitions <= self.partitions:
            return False
        self.partitions |= partitions
        self.settled.losses += 1  # this starts a new comparison with the other owners
        self.since = self._clock.monotonic()
        return True

    def clear(self) -> None:
        """Drop all copies."""
        self.reset(self.partitions)

    def follow_writes(self, *, follows: bool) -> None:
        """Start or stop following the writes of the store. There can be no copies while the writes
        are not followed."""
        self._reader.on_stage = self._on_stage if follows else None
        # Rows change unnoticed while writes are not followed, so forget what is known of all
        # partitions.
        self.settled.forget(range(len(self._state.ring.owners)))

    def _on_stage(self, rows: Sequence[Row]) -> None:
        """The store calls this for all rows that are staged. A record of ``None`` removes its
        row."""
        self.writes += len(rows)
        if self.without and any(is_barrier_row(key) for key, _ in rows):
            self.clear()
        if self.loans.lent:
            self.loans.recall(dict(rows))
        settled = self.settled
        leased = self.partitions
        table = self.table
        assert table is not None  # only a holder follows writes, and a holder has a table
        now = self._clock.monotonic()
        for key, record in rows:
            # An atomic key is unsettled even without leases, because the proof that Paxos has
            # chosen the values of its branch is kept for later leases. An ordinary key is unsettled
            # only under leases, and only if its row is removed. If it is unsettled already, its
            # time is updated.
            if is_atomic_row(key) or (leased and (record is None or key in settled.unsettled)):
                settled.unsettled[key] = now
                self.unsettling += 1
            if leased and table.drop(key[ROW_PREFIX_BYTES:]):
                partition = partition_of(key)
                # Note that the key may return to the table after the write. It may not if a read of
                # its partition has failed (``damaged``): repair may then store an older record.
                if partition in leased and partition not in settled.damaged:
                    settled.was_cached.add(key)
        if len(settled.was_cached) > WAS_CACHED_MAX:
            settled.was_cached.clear()

    def drop_differing(self, keys: Sequence[bytes], digests: Sequence[int]) -> None:
        """Drop the copy of each key whose stored record does not have the given digest. Such a key
        counts as missed, because a write of it may be answered although this holder lacks it."""
        if not self.partitions:
            return
        assert self.table is not None
        for key, digest in zip(keys, digests, strict=True):
            if (head := self.durable(key, head=True)) is None or records.digest(head) != digest:
                self.table.drop(key[ROW_PREFIX_BYTES:])
                self.settled.was_cached.discard(key)
                self.loans.recall([key])
                self.settled.missed.add(key)
                self.settled.unsettled[key] = self.since = self._clock.monotonic()

    # --- what settles -----------------------------------------------------------------------------

    def after_read(
        self, began: float, keys: Iterable[bytes], found: Iterable[bytes], quorum: Iterable[bytes]
    ) -> None:
        """Settle the keys for which a quorum read has found the record that this member has.
        ``began`` is when the read began, and ``quorum`` are the owners whose answers it counted."""
        if began > self.since and self.without.isdisjoint(quorum):
            for key, shown in zip(keys, found, strict=False):
                # Nothing to do: the key is not unsettled, and the table may take no new key.
                if not self.allowance and key not in self.settled.unsettled:
                    continue
                if (record := self._record_with(key, records.digest(shown))) is not None:
                    self.settled.settle(key)
                    self.allowance = max(0, self.allowance - 1)
                    self._cache(key, record)

    def after_write(self, keys: Iterable[bytes], digests: Iterable[int]) -> bool:
        """Settle the keys of writes that have been answered. Returns whether any of these keys has
        returned to the table."""
        settled = self.settled
        any_returned = False
        for key, digest in zip(keys, digests, strict=True):
            if key not in settled.missed and (record := self._record_with(key, digest)):
                settled.unsettled.pop(key, None)
                if key in settled.was_cached:
                    self._cache(key, record)
                    any_returned = True
        return any_returned

    def settle_ended(self) -> bool:
        """Call ``after_write`` for each write in ``ended``. Returns whether any key has returned to
        the table."""
        returned = [self.after_write(*write) for write in self.ended] if self.partitions else ()
        self.ended.clear()
        return any(returned)

    def after_forwarded_read(self, began: float, key: bytes, done: AtomicDone) -> None:
        """Treat a read that another coordinator has answered like a quorum read of this member, if
        the key has not changed meanwhile."""
        is_unchanged = self.settled.unsettled.get(key, -inf) < began
        record = self.durable(key) if is_unchanged else None
        # ``done`` is the coordinator's reply: an id, and then the fields of a copy. Its quorum is
        # unknown, so all owners are taken to have counted.
        if record and self._copy_of(key, record) == encode_outcome(*done[1:]):
            self.after_read(began, [key], [record], self._state.ring.owners[partition_of(key)])

    def _record_with(self, key: bytes, digest: int) -> bytes | None:
        record = self.durable(key)
        return record if records.digest(record) == digest else None

    def _cache(self, key: bytes, record: bytes) -> None:
        assert self.table is not None
        self.settled.was_cached.discard(key)
        # Locks and elections are never read from a copy.
        if partition_of(key) in self.partitions and not is_lock_row(key):
            self.table.put(key[ROW_PREFIX_BYTES:], self._copy_of(key, record))

    def _copy_of(self, key: bytes, record: bytes) -> bytes:
        """A record as the table has it. For an ordinary key, that is the checksum of its context
        and then the record. For an atomic key, it is the encoded result of a read."""
        if not is_atomic_row(key):
            topology = self._state.ring.record
            return seal_of(records.context_bytes(record), key, topology.context_key) + record
        register = latest(record)
        if register is None or not register.content:
            return _NO_VALUE
        if register.content[:2] == INTENT:
            return _HELD
        return encode_outcome(
            applied=True,
            version=register.version,
            content=register.content,
            expires_ms=register.expires_ms,
        )
