"""Reads the rows of a ring so that all atomic keys are from one instant. ``SnapshotRows`` takes the
atomic keys from a ``RingSnapshot``, and the ordinary keys from the live ring.

The snapshot reads each partition from a majority of its owners, the *sources*. A *head* is a record
without its values. A *fingerprint* is a hash of a partition's state: if the next backup finds the
same fingerprint, it reuses the partition without reading it.

A transaction *holds* each of its keys by writing an *intent* there, with the old and the new value.
It commits by marking the intent of one key, its *primary*.

Rules:
    - A key that a transaction holds has its new value if the transaction's primary key shows the
      commit in the same snapshot. Reading the primary in the live ring would not do, because its
      intent may be gone by then.
    - So a held key can change while its row stays the same. The next backup must therefore reuse
      neither the key's record nor its partition.
    - A write that only some sources have may have failed. So the write is ignored if the live ring
      still has the value that the write was to replace. Otherwise a failed delete, for example,
      would keep a key out of the backup although the key was never gone.
    - A partition gets a fingerprint only if it has not changed between the snapshot and the reading
      of its ordinary keys. Otherwise the copied rows mix two states, and no fingerprint describes
      them.
"""

from __future__ import annotations

import heapq
from collections.abc import Container, Iterator
from itertools import islice

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.calls import is_shown
from dynamokv.bulk import ring_rows
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.ring_rows import UNSETTLED_HEAD, RingRows, single_version
from dynamokv.bulk.snapshot import RingSnapshot
from dynamokv.records import record as records
from dynamokv.records.intents import HELD_MS, INTENT, WriteIntent, intent_in
from dynamokv.records.keys import ROW_PREFIX_BYTES, is_atomic_row, is_transient_row, partition_of
from dynamokv.records.registers import Register
from dynamokv.wire.messages.pages import UNKNOWN


class SnapshotRows(RingRows):
    """The rows of a ring, with the atomic keys taken from a snapshot. The methods raise
    ``SnapshotLost`` when the snapshot has ended.

    Attributes:
        is_consistent: the atomic keys are of one instant.
        skips_atomic: the base class lists only the ordinary keys.
        position: the row key at which the base class begins its next page.
        fingerprints: for each partition, its fingerprint while the base class listed it;
            ``UNKNOWN`` if the copied rows do not all come from one state of the partition.
    """

    is_consistent = True
    skips_atomic = True

    def __init__(self, store: BlockingStore, pace: Pacer, snapshot: RingSnapshot) -> None:
        super().__init__(store, pace)
        self._snapshot = snapshot
        self._row_key = Internals(store).row_key
        self._unsettled: set[int] = set()  # partitions with a held key, or with differing copies

    def confirmed(self) -> list[bytes]:
        """The fingerprints at the instant of the snapshot."""
        return self._snapshot.fingerprints

    def keep_alive(self) -> None:
        """Renew the snapshot, if that is due."""
        self._snapshot.keep_alive()

    def pages(self, without: Container[int] = ()) -> Iterator[list[tuple[bytes, bytes]]]:
        """The present ordinary rows, merged with the atomic ones of the snapshot. The partitions in
        ``without`` are skipped."""
        heads = self._heads(without)
        ahead = next(heads, None)

        def heads_before(end: bytes) -> Iterator[tuple[bytes, bytes]]:
            nonlocal ahead
            while ahead and ahead[0] < end:
                yield ahead
                ahead = next(heads, None)

        # Merge each page of ordinary rows with the atomic rows in the same range of keys. There
        # may be very many of those, so the result is cut into pages of a limited size.
        for ordinary in super().pages(without):
            rows = heapq.merge(ordinary, heads_before(self.position))
            size = len(ordinary) + ring_rows.READ_AT_ONCE
            while len(page := [*islice(rows, size)]) == size:
                yield page
            yield page
        for partition, fingerprint in self.fingerprints.items():
            if fingerprint != self.confirmed()[partition] or partition in self._unsettled:
                self.fingerprints[partition] = UNKNOWN

    def atomic_records(self, names: list[bytes]) -> dict[bytes, bytes]:
        """The records in the snapshot, with the outcome of each open transaction."""
        # A *register* is an atomic key's state in Paxos: its content, version and expiry.
        found = self._without_failed_writes(self._registers(names))
        intents = {name: it for name, state in found.items() if (it := intent_in(state.content))}
        primaries = self._registers(sorted({it.primary for it in intents.values()}))
        commits = {
            it.id
            for latest, *_ in primaries.values()
            if (it := intent_in(latest.content)) and it.is_committed
        }
        for name, intent in intents.items():
            found[name] = _released(found[name], intent, is_committed=intent.id in commits)
        wall_ms = self.scope.clock.wall_ms()
        return {
            name: _record_of(it)
            for name, it in found.items()
            if it.content and not 0 < it.expires_ms <= wall_ms
        }

    def _registers(self, names: list[bytes]) -> dict[bytes, list[Register]]:
        found = self._snapshot.registers([*map(self._row_key, names)])
        return {key[ROW_PREFIX_BYTES:]: registers for key, registers in found.items()}

    def _without_failed_writes(self, copies: dict[bytes, list[Register]]) -> dict[bytes, Register]:
        """Choose one Paxos register for each key, normally that with the highest ballot, which
        comes first in ``copies``. If another source has an earlier register that is still the key's
        value in the live ring, the later write has failed, and the earlier register is chosen."""
        found = {name: registers[0] for name, registers in copies.items()}
        earlier = [
            (name, it)
            for name, (first, *others) in copies.items()
            for it in others
            if it.content and it.version != first.version
            if not first.content.startswith(INTENT) and not it.content.startswith(INTENT)
        ]
        present = super().atomic_records(sorted(dict(earlier))) if earlier else {}
        return found | {name: it for name, it in earlier if present.get(name) == _record_of(it)}

    def _heads(self, without: Container[int]) -> Iterator[tuple[bytes, bytes]]:
        """The atomic rows that may have a value, in order."""
        for key, heads in self._snapshot.heads(self.scope.prefix, without):
            # Skip locks, elections, receipts and feeds, which are no data of the application, and
            # keys for which ``get`` would find no value on any source.
            if is_transient_row(key) or not any(is_shown(self.scope, it) for it in heads):
                continue
            # ``heads`` is a set, so it has several elements only if the sources differ. In that
            # case, and also if a transaction holds the key, no head identifies the value.
            # ``UNSETTLED_HEAD`` equals no real head, so no later backup reuses the record.
            if len(heads) > 1 or _is_held(*heads):
                self._unsettled.add(partition_of(key))
                yield key, UNSETTLED_HEAD
            else:
                yield key, heads.pop()


class OrdinaryRows(RingRows):
    """The rows of partitions that had no atomic keys a moment ago, and so need no snapshot and no
    pause. That moment serves as the snapshot's instant, so newer atomic keys are left out."""

    is_consistent = True

    def pages(self, without: Container[int] = ()) -> Iterator[list[tuple[bytes, bytes]]]:
        """The ordinary rows. A partition that now has atomic rows gets no fingerprint."""
        for page in super().pages(without):
            later = {key for key, _ in page if is_atomic_row(key)}
            self.fingerprints |= dict.fromkeys(map(partition_of, later), UNKNOWN)
            yield [(key, head) for key, head in page if key not in later]

    def atomic_records(self, names: list[bytes]) -> dict[bytes, bytes]:
        """No atomic key had a value at the snapshot's instant."""
        return {}


def _record_of(register: Register) -> bytes:
    return single_version(register.version, register.content, register.expires_ms)


def _is_held(head: bytes) -> bool:
    """Whether any of a record's versions is an intent."""
    # A head has no values, so an intent is known by its special expiry.
    return any(expires_ms == HELD_MS for *_, expires_ms, _ in records.version_heads(head)[1])


def _released(held: Register, intent: WriteIntent, *, is_committed: bool) -> Register:
    """What a held key has after its transaction."""
    if not is_committed:
        return held._replace(content=intent.old, expires_ms=intent.old_expires_ms)
    if intent.new is None:  # the transaction has left the value as it was
        return held._replace(content=intent.old, expires_ms=intent.new_expires_ms)
    return held._replace(
        version=intent.new_version, content=intent.new, expires_ms=intent.new_expires_ms
    )
