"""Keeps the times that say when a tombstone may be dropped, and that keep the deleted value from
coming back afterwards. All are times of the hybrid logical clock, and 0 means none.

A tombstone keeps a late copy of the deleted value from returning, so dropping it after a fixed time
is unsafe: a hint, or a member that was down, may bring the value even later. Instead, the owners
agree on a time below which they refuse every write that they do not know. This module keeps three
such times:

- The *write watermark* of a member: it has promised to create no write below this time.
- The *horizon* of a partition: of the writes below this time, this member knows all that any owner
  knows, and no coordinator creates such a write any more. So an unknown version below it was
  deleted, and is refused.
- The *collected* time of a partition: all owners have a horizon at least this high. So rows that
  were dead by then may be dropped, and older entries of vector clocks pruned.

The owners agree on a higher horizon in a *round*, which one of them leads as its *driver*.
Meanwhile a *write fence* refuses unknown versions below the proposed time, so that the compared
copies stay equal.

For example, a key is written at 10 and deleted at 20. At horizon 30, its tombstone is dropped. If a
late hint then brings the version of time 10, that is unknown and below 30, and so is refused.

A member that has lost data cannot conclude that an unknown version was deleted, because it may have
lost that version. So it drops the horizon, and deletes the horizon's row before any other write.

``repair/tombstone_gc/`` runs the rounds, which call ``promise``, ``fence``, ``adopt`` and
``collect``.

::

    horizon row   = version u8 = 1 | horizon u64 | collected u64      one for each partition
    watermark row = version u8 = 1 | watermark u64

Sources: Scylla issues 3560, 14870, 23712 (data can come back after its tombstone was collected).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from enum import Enum
from struct import Struct
from typing import Final

from dynamokv import limits
from dynamokv.causality.vector_clock import Context
from dynamokv.errors import StorageError
from dynamokv.ports import Clock, Reader, Row
from dynamokv.protocol.base.effects import Effect, HorizonsGone, Write
from dynamokv.records import horizon_rules
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.util.classes import NamedTuple

HORIZON_VERSION: Final = 1
_HORIZON: Final = Struct(">BQQ")
_WATERMARK: Final = Struct(">BQ")


class KeptOut(Enum):
    """Why a record from another node is refused as a whole."""

    FENCED = "the write is older than a tombstone collection that is in progress"
    OUTDATED = "the write is older than the tombstone collection horizon, so it counts as deleted"


class WriteFence(NamedTuple):
    """A refusal of unknown writes below ``time``, while a round agrees on that time as horizon.

    ``set_by`` is the driver of the round, or the peer whose horizon this member is adopting, and
    ``until`` the expiry in monotonic seconds. Each fence has its own ``number``, so a fence that
    expired and was set again is another one.
    """

    time: int
    set_by: bytes
    until: float
    number: int


class HorizonTable:
    """All horizons of one node.

    Attributes:
        watermark: this node creates no write below it.
        adopted: the horizons, by partition that has one.
        collected: by partition, the time below which all dead rows may be deleted.
        wanted: by partition, the time that the horizon has to pass before a long vector clock can
            be pruned.
        heard: members whose watermarks this node has received in this run. ``HorizonGossip`` enters
            them. When a partition moves to this node, only the data copied from these members
            counts, so that this node has adopted their watermarks before it becomes an owner.
        fences_set: number of fences set so far, which is the ``number`` of the latest.
        raised: number of horizons adopted so far. A get reads its local copy again if this has
            changed meanwhile, because versions that have reached this member since the first read
            would otherwise be mistaken for deleted ones.
        dropped: partitions whose horizons were dropped, and whose horizon rows have yet to be
            deleted. Each has the serial number of its drop.
    """

    def __init__(self, reader: Reader, clock: Clock, counters: Counter[str]) -> None:
        self.watermark = 0
        self.adopted: dict[int, int] = {}
        self.collected: dict[int, int] = {}
        self.wanted: dict[int, int] = {}
        self.heard: set[bytes] = set()
        self.fences_set = 0
        self.raised = 0
        # The highest horizon so far.
        self._highest = 0
        self._fences: dict[int, WriteFence] = {}
        self.dropped: dict[int, int] = {}
        # The serial number of the latest drop, and of the latest for which a deletion was issued.
        self._drops = self._drops_written = 0
        self._clock = clock
        self._counters = counters
        self._reader = reader

    def load(self, *, forgot: bool, partitions: int) -> None:
        """Read all horizons from the store.

        Args:
            forgot: the store has lost writes of unknown partitions, so all horizons are dropped.
                The same happens if a horizon cannot be read.
            partitions: number of partitions in the ring.
        """
        for read in (self._load_watermark, self._load_horizons):
            try:
                read()
            except StorageError:
                self._counters["damaged_reads"] += 1
                forgot = True
        if forgot:
            # The other owners send their horizons again, and this node then catches up with them.
            for partition in list(self.adopted):
                self.drop(partition)
            self._drops += 1
            # An unreadable row is deleted too: it may be readable at the next start. Rows that the
            # store does not have are left out, because there may be very many.
            there = (p for p in range(partitions) if _may_be_there(self._reader, p))
            self.dropped |= dict.fromkeys(there, self._drops)

    def _load_watermark(self) -> None:
        row = self._reader.newest(row_keys.WATERMARK_ROW)
        if row is not None and len(row) == _WATERMARK.size and row[0] == HORIZON_VERSION:
            _, self.watermark = _WATERMARK.unpack(row)

    def _load_horizons(self) -> None:
        for key, value in self._reader.scan(row_keys.HORIZONS, row_keys.WATERMARK_ROW):
            if len(value) == _HORIZON.size and value[0] == HORIZON_VERSION:
                partition = int.from_bytes(key[len(row_keys.HORIZONS) :])
                _, self.adopted[partition], self.collected[partition] = _HORIZON.unpack(value)
                self._highest = max(self._highest, self.adopted[partition])

    def rows(self, partitions: int) -> list[Row]:
        """The horizon rows of all partitions, given their number, and the watermark row, for a
        member that has to store them all again."""
        return [*map(self._row, range(partitions)), *self.promise(self.watermark)]

    def _row(self, partition: int) -> Row:
        """The row of a partition's horizon; a deletion if it has none."""
        if partition not in self.adopted:
            return row_keys.horizon_row(partition), None
        numbers = self.adopted[partition], self.collected.get(partition, 0)
        return row_keys.horizon_row(partition), _HORIZON.pack(HORIZON_VERSION, *numbers)

    # --- refusing old writes ----------------------------------------------------------------------

    def admit(self, key: bytes, incoming: bytes, ours: Context) -> bytes | KeptOut:
        """The part of a record from another node that may be merged, or why nothing may be.
        Every such record has to pass here. ``ours`` is this node's vector clock of the key."""
        if not self.adopted and not self._fences:
            return incoming
        partition = row_keys.partition_of(key)
        fence = self._fence(partition)
        if fence is not None and horizon_rules.unknown_below(incoming, ours, fence.time):
            # Nothing proves yet that the version was deleted, so the whole record is refused.
            self._counters["fenced"] += 1
            return KeptOut.FENCED
        # This leaves out the versions below the horizon that ``ours`` does not cover. It returns
        # the same object if there are none.
        admitted = horizon_rules.admit(incoming, ours, self.adopted.get(partition, 0))
        if admitted is incoming:
            return incoming
        # Deleted versions were left out. If no version remains, the sender is told so. If it has
        # sent a hint, it may then delete the hint. If it has sent a new write, the write fails: its
        # coordinator must have lost its write watermark, or it would not have created such an old
        # version.
        self._counters["below_horizon"] += 1
        return admitted if admitted and records.dots_of(admitted) else KeptOut.OUTDATED

    def let_in(self, time: int) -> bool:
        """Whether ``admit`` is certain to accept all writes with this timestamp or a later one."""
        return not self._fences and time >= self._highest

    def is_outdated(self, record: bytes) -> bool:
        """Whether every version in a record is older than this node's write watermark."""
        latest = max((dot.time for dot in records.dots_of(record)), default=self.watermark)
        return latest < self.watermark

    def without_deleted(self, key: bytes, shown: bytes, held: bytes) -> bytes:
        """The part of another owner's record, ``shown``, that is not known to be deleted. ``held``
        is this node's current record. The other owner may have been down, or restored from a
        backup."""
        horizon = self.adopted.get(row_keys.partition_of(key), 0)
        if not shown or not horizon:
            return shown
        return horizon_rules.admit(shown, records.context_of(held) if held else {}, horizon)

    def forgets(self, key: bytes, claimed: int, known: int) -> bool:
        """Whether a peer's knowledge proves that this node lost some of its own writes to a key.

        ``claimed`` is the time up to which the peer's vector clock of the key covers this node's
        writes, and ``known`` is the time up to which this node's own vector clock covers them.
        Writes below the horizon prove nothing, because their row may have been collected.
        """
        return claimed > known and claimed >= self.adopted.get(row_keys.partition_of(key), 0)

    # --- raising horizons -------------------------------------------------------------------------

    def want(self, partition: int, context: Context) -> None:
        """Note a long vector clock. Its entries can be pruned only once the horizon has passed
        them, so a round is wanted even if nothing was deleted."""
        collected = self.collected.get(partition, 0)
        if times := [time for time in context.values() if time >= collected]:
            self.wanted[partition] = min(*times, self.wanted.get(partition, times[0]))

    def promise(self, time: int) -> list[Row]:
        """Create no write below this time from now on. Returns rows that must be durable before the
        watermark is announced, so that the promise survives a restart."""
        self.watermark = max(self.watermark, time)
        return [(row_keys.WATERMARK_ROW, _WATERMARK.pack(HORIZON_VERSION, self.watermark))]

    def fence(self, partition: int, time: int, set_by: bytes) -> None:
        """Refuse unknown writes below this time during a round. If the fence of this round is still
        active, extend it."""
        until = self._clock.monotonic() + limits.FENCE_SECONDS
        if self.is_fenced(partition, time, set_by):
            self._fences[partition] = self._fences[partition]._replace(until=until)
            return
        self.fences_set += 1
        self._fences[partition] = WriteFence(time, set_by, until, self.fences_set)

    def is_fenced(
        self, partition: int, time: int, set_by: bytes, fences_set: int | None = None
    ) -> bool:
        """Whether the fence that ``set_by`` has set for this time is active. ``fences_set`` is an
        earlier value of ``self.fences_set``: the fence must then have stood without a break
        since."""
        fence = self._fence(partition)
        if fence is None or (fence.time, fence.set_by) != (time, set_by):
            return False
        return fences_set is None or fence.number <= fences_set

    def lift(self, partition: int, time: int, set_by: bytes) -> None:
        """Remove the fence of this round, if it is active."""
        if self.is_fenced(partition, time, set_by):
            del self._fences[partition]

    def lift_all(self, partitions: Collection[int]) -> None:
        for partition in self._fences.keys() & partitions:
            del self._fences[partition]

    def _fence(self, partition: int) -> WriteFence | None:
        fence = self._fences.get(partition)
        if fence is not None and fence.until <= self._clock.monotonic():
            del self._fences[partition]
            return None
        return fence

    def adopt(self, partition: int, horizon: int) -> Row:
        """Set the horizon of a partition. Returns its row, which has to be written synced.

        The log keeps the order of writes. So if the horizon survives a power cut, all earlier
        writes survive it too.
        """
        self._fences.pop(partition, None)
        self.dropped.pop(partition, None)
        self.adopted[partition] = max(horizon, self.adopted.get(partition, 0))
        self.raised += 1
        self._highest = max(horizon, self._highest)
        return self._row(partition)

    def collect(self, partition: int, time: int) -> list[Row]:
        """All owners have a horizon of at least this time. Returns the row to write, if the time is
        new."""
        time = min(time, self.adopted.get(partition, 0))
        if time <= self.collected.get(partition, 0):
            return []
        self.collected[partition] = time
        # The long vector clocks can be pruned now, so no further round is wanted for them.
        if self.wanted.get(partition, time) < time:
            del self.wanted[partition]
        return [self._row(partition)]

    def drop(self, partition: int) -> None:
        """Drop the horizon of a partition, because a write below it may be lost. Call this before
        any further merge, which would refuse the lost write as deleted."""
        self._fences.pop(partition, None)
        self.collected.pop(partition, None)
        if self.adopted.pop(partition, 0):
            self._counters["horizons_forgotten"] += 1
            self._drops += 1
            self.dropped[partition] = self._drops

    def before(self, effects: list[Effect]) -> list[Effect]:
        """Put the deletion of dropped horizon rows before these effects. The node passes the
        effects of each event through here while any such row is left.

        The disk may refuse the deletion, so every later write repeats it until it is applied. No
        record may be stored while the store still has a dropped horizon.
        """
        if not self.dropped:
            return effects
        # The deletion of the latest drop was already issued, and no write needs it repeated.
        if self._drops == self._drops_written and not any(type(x) is Write for x in effects):
            return effects
        self._drops_written = self._drops
        rows = [(row_keys.horizon_row(partition), None) for partition in sorted(self.dropped)]
        return [Write(self._reader.stage(rows), HorizonsGone(self._drops)), *effects]

    def on_gone(self, gone: HorizonsGone) -> list[Effect]:
        """The store has deleted the horizon rows that had been dropped when this write was issued.
        ``gone.last_drop`` is the serial number of the latest drop at that time."""
        self.dropped = {p: number for p, number in self.dropped.items() if number > gone.last_drop}
        return []


def has_ended(horizons: HorizonTable, key: bytes, held: bytes) -> KeptOut | None:
    """Why the expiry of a stored record must not be extended; ``None`` if it may. If the record had
    expired before the horizon, or before the time of a fence, other owners may have dropped it
    already."""
    partition = row_keys.partition_of(key)
    # The time from which the whole record is dead; ``None`` if it never expires.
    ended = horizon_rules.collectable_at(held)
    if ended is None:
        return None
    fence = horizons._fence(partition)
    if fence is not None and ended <= fence.time:
        return KeptOut.FENCED
    return KeptOut.OUTDATED if ended <= horizons.adopted.get(partition, 0) else None


def _may_be_there(reader: Reader, partition: int) -> bool:
    """Whether the store has a horizon row, readable or not."""
    try:
        return reader.newest(row_keys.horizon_row(partition)) is not None
    except StorageError:
        return True
