"""Stores the hints of hinted handoff, counts them, and reads them in pages for delivery.

A hint records that a member, its target, missed a write of one row. There are two kinds:

*with data*     This member is a fallback replica, not an owner of the row. The hint contains the
                record, and may be the last copy of an acknowledged write.
*by reference*  This member is an owner of the row. The hint contains only a digest of the record.

The row of a hint::

    key   = HINTS | target id | row key of the missed write
    value = kind u8 | since u64, wall time in ms | content

Each row has at most one hint for each target, which is stored in the same batch as its write, and
so survives a restart. ``HintDelivery`` sends each ``page`` of hints to its target, and then calls
``forget``.

A long outage can leave millions of hints, so memory holds only totals: for each target, the number
and the bytes of its hints. They serve the size limits, and tell tombstone collection which
partitions have undelivered hints. After a start or a change of owners, a scan of all hints rebuilds
the totals. That scan is the *count*, and ``HintDelivery`` calls ``count`` until it has ended.

The count and the writes run side by side. The totals cover only the hints before ``_cursor``, the
key that the count has reached. So a write updates the totals only for a hint before that key, and
leaves later hints to the count. ``counted`` says that the cursor has reached the end, so that the
totals are complete. A partition with an unreadable hint counts as having hints, so that none of its
tombstones is collected.

Hints are read in pages, whose size the *read budget* limits, so that the event loop is not held up.
If the first row of a page is cold (not in memory), ``WouldBlock`` is raised, and the caller tries
again later. At a later cold row, the page just ends. So an empty page means that there are no
hints, never that they are cold.

Sources: Dynamo (DeCandia et al., SOSP 2007), section 4.6.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from contextlib import suppress
from enum import IntEnum
from itertools import islice, takewhile
from struct import Struct

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.ports import Clock, Reader, Row, WouldBlock
from dynamokv.protocol.base.read_budget import ReadBudget
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.types import Actor, NodeId
from dynamokv.util.classes import NamedTuple

_HEAD = Struct(">BQ")
"""The start of a hint's value: its kind, and ``since``."""

WINDOW_PARTITIONS = 32
"""Partitions of one target whose hints are scanned at once."""


class HintKind(IntEnum):
    """Kind of a hint. The numbers are on disk: append only.

    ``DATA`` contains the record. ``REFERENCE`` contains a digest, and the record is in the local
    store.
    """

    DATA = 1
    REFERENCE = 2


class StoredHint(NamedTuple):
    """A decoded hint; ``since_ms`` is the wall time of the first missed write."""

    target: NodeId
    key: bytes
    kind: HintKind
    since_ms: int
    content: bytes

    @classmethod
    def read(cls, hint_key: bytes, value: bytes) -> StoredHint:
        target, key = row_keys.split_hint_row(hint_key)
        kind, since_ms = _HEAD.unpack_from(value)
        return cls(target, key, HintKind(kind), since_ms, value[_HEAD.size :])

    @staticmethod
    def pack(kind: HintKind, since_ms: int, content: bytes) -> bytes:
        return _HEAD.pack(kind, since_ms) + content

    @property
    def partition(self) -> int:
        return row_keys.partition_of(self.key)


def partitions_of(hint_key: bytes) -> list[int]:
    """The partition of a hint's key, as a list; empty if the key is too short to name one."""
    row = row_keys.split_hint_row(hint_key)[1]
    # A row key begins with two bytes for the partition, and one for the keyspace. A scan's cursor
    # may be cut off right after the partition, which is still enough here (hence the ``- 1``). It
    # may also be cut off before the partition.
    return [row_keys.partition_of(row)] if len(row) >= row_keys.ROW_PREFIX_BYTES - 1 else []


def after_partition(hint_key: bytes) -> bytes:
    """The first key of the next partition of the same target."""
    target, row = row_keys.split_hint_row(hint_key)
    return row_keys.HINTS + target + (row_keys.partition_of(row) + 1).to_bytes(2)


def after_window(cursor: bytes, partitions: int) -> bytes:
    """The key at which a scan from this cursor ends, in a ring with this many partitions:
    ``WINDOW_PARTITIONS`` further on. The range is kept short because a scan copies all its rows
    that are in memory, however few are read. A target's last window is open-ended, so that the scan
    finds the next target, whose id is not known."""
    for partition in partitions_of(cursor):  # at most one
        if partition + WINDOW_PARTITIONS < partitions:
            # The last two bytes of that key are the partition.
            return after_partition(cursor)[:-2] + (partition + WINDOW_PARTITIONS).to_bytes(2)
    return row_keys.END_OF_HINTS


STRAY_ITEMS = 8
"""A *stray* is a hint whose key has moved to other owners. Reassigning one takes as long as
counting this many hints."""

_DIGEST_BYTES = 8
_END = row_keys.END_OF_HINTS

HINT_READS = "hints"
"""The name under which the read budget charges the reads of counts and deliveries."""


class HintPage(NamedTuple):
    """Hints to deliver to one target in one message.

    ``rows`` are the hints as stored; ``keys`` and ``records`` are what they stand for. ``gone`` are
    hints by reference whose record is not in the store any more. The following page begins at
    ``next``.
    """

    rows: list[tuple[bytes, bytes]]
    keys: list[bytes]
    records: list[bytes]
    gone: list[tuple[bytes, bytes]]
    next: bytes


class HintStats:
    """Totals of the hints for one target: their number (``keys``), their bytes (``size``), and
    their number in each partition. No hint is older than ``oldest_ms``, a wall time."""

    __slots__ = ("keys", "oldest_ms", "partitions", "size")

    def __init__(self, since_ms: int) -> None:
        self.keys = 0
        self.size = 0
        self.oldest_ms = since_ms
        self.partitions: Counter[int] = Counter()


class HintStore:
    """All hints that a member holds.

    Args:
        owns: whether this member takes the writes of a partition.
        is_departing: whether it is about to leave the ring, and so has no room for new hints.
        target_bytes, all_bytes: the size limits, for the hints of one target and for all hints.

    Attributes:
        by_target: totals, by target with at least one hint.
        size: bytes of all hints.
        is_cold: the last step of the count has stopped because the first row of a page was cold.
        was_refused: a write of hints has failed before this count. The count then returns one stray
            (a hint whose key has moved) at a time, because a small store may never have room to
            reassign them all at once.
        doubtful: partitions with hints that could not be read in the last count.
        unhinted: partitions in which an owner missed a write without a hint; anti-entropy has to
            compare them.
        missed_ms: by owner, the wall time of the first write without a hint that it may still lack.
            Anti-entropy reports the replication lag from it, and compares with these owners even
            if they are in another region. It removes an entry when that owner has caught up.
        arriving_until: a time in monotonic seconds, which this class does not use itself.
            ``HintDelivery`` sets it when hints arrive from another region. Until that time,
            anti-entropy does not compare with other regions, because that would carry the same
            records.
        actors: by partition, the *actor* id (a name in vector clocks) under which this member makes
            versions if it does not own the partition. The coordinator builds such a version on the
            key's hints, and enters a random id here if the partition has none. The ids are not
            stored on disk. This class removes an id as soon as a hint that was made under it may be
            gone, because a version covers all earlier ones of its actor. Suppose that a value x was
            written, and its hint was delivered and deleted. A later value y under the same id would
            erase x, although the writer of y never saw x.
    """

    def __init__(
        self,
        reader: Reader,
        clock: Clock,
        counters: Counter[str],
        budget: ReadBudget,
        *,
        target_bytes: int,
        all_bytes: int,
        owns: Callable[[int], bool] = lambda _: True,
        is_departing: Callable[[], bool] = lambda: False,
    ) -> None:
        self.by_target: dict[NodeId, HintStats] = {}
        self.size = 0
        self.unhinted: set[int] = set()
        self.missed_ms: dict[NodeId, int] = {}
        self.arriving_until = -math.inf
        self.actors: dict[int, Actor] = {}
        self._reader = reader
        self._budget = budget
        self._working_set = reader.working_set
        # ``_had_none``: the store was known to have no hints when the present count began.
        self._had_none = False
        self.is_cold = False
        self.was_refused = False
        self._clock = clock
        self._counters = counters
        self._target_bytes = target_bytes
        self._all_bytes = all_bytes
        self._owns = owns
        self._is_departing = is_departing
        # The totals include all rows before this key, except unreadable ones (``doubtful``).
        self._cursor = row_keys.HINTS
        self.doubtful: set[int] = set()
        # The targets of unreadable hints.
        self._unreadable_targets: set[NodeId] = set()
        # By target: the bytes of the largest hints that did not fit.
        self._refused: dict[NodeId, int] = {}

    # --- totals -----------------------------------------------------------------------------------

    @property
    def counted(self) -> bool:
        """Whether the totals include every hint that can be read."""
        return self._cursor == _END

    @property
    def total(self) -> int:
        """The number of hints that have been counted. A target's totals may be negative after
        damage (see ``_update_totals``)."""
        return sum(max(0, stats.keys) for stats in self.by_target.values())

    @property
    def is_empty(self) -> bool:
        """Whether the store is known to have no hint. It need not have been counted."""
        try:
            # Under ``attempt``, a read raises instead of waiting for the disk.
            return not self._working_set.attempt(any, self._reader.scan(row_keys.HINTS, _END))
        except WouldBlock:
            return self._has_none
        except StorageError:
            return False

    @property
    def _has_none(self) -> bool:
        """Whether the totals prove that there are no hints, or proved it when the present count
        began."""
        return not (self.by_target or self.doubtful) and (self.counted or self._had_none)

    def _is_absent(self, hint_key: bytes) -> bool:
        """Whether a read of the disk can be skipped for this hint: its row is not in memory, and
        the totals prove that it does not exist."""
        target, key = row_keys.split_hint_row(hint_key)
        stats = self.by_target.get(target)
        partition = row_keys.partition_of(key)
        is_exact = self.counted and not (self.doubtful or self._unreadable_targets)
        is_proved = self._has_none or (is_exact and not (stats and stats.partitions[partition]))
        return is_proved and not self._working_set.has([hint_key])  # whether it is in memory

    def require(self, targets: Iterable[NodeId], keys: Sequence[bytes]) -> None:
        """Read the stored hints that new hints for these targets and keys would replace. If some
        are cold, this begins to fetch them, and raises ``WouldBlock``."""
        rows = [row_keys.hint_row(target, key) for target in targets for key in keys]
        self._working_set.require([it for it in rows if not self._is_absent(it)])

    def full_for(self) -> list[NodeId]:
        """For alerts and metrics, the targets whose limit is reached: the largest hints that were
        refused still do not fit. If no refusal is known, as after a restart, a target counts as
        full when less than a hundredth of the limit is free."""
        room_min = min(self._target_bytes, self._all_bytes) // 100
        targets = sorted({*self.by_target, *self._refused})
        return [it for it in targets if not self._has_room(it, self._refused.get(it, room_min))]

    def forget_refusals(self, absent: Container[NodeId]) -> None:
        """Forget the refused hints of each target that is up again, and has no hints left. That
        ends its alert. ``absent`` are the members that are down."""
        self._refused = {
            it: size for it, size in self._refused.items() if it in absent or it in self.by_target
        }

    def holds(self, partition: int) -> bool:
        """Whether this partition has undelivered hints here, or may have some."""
        if not self.counted or partition in self.doubtful:
            return True
        return any(stats.partitions[partition] for stats in self.by_target.values())

    def status(self) -> dict[str, dict[str, float]]:
        """For each target, in hex: the number of keys and bytes that wait for it, and the greatest
        possible age of its oldest hint in seconds."""
        now_ms = self._clock.wall_ms()
        return {
            target.hex(): {
                "keys": max(0, stats.keys),
                "bytes": max(0, stats.size),
                "oldest_seconds": max(0, now_ms - stats.oldest_ms) / 1000,
            }
            for target, stats in sorted(self.by_target.items())
        }

    # --- reading ----------------------------------------------------------------------------------

    def durable_record(self, key: bytes, owners: Iterable[NodeId]) -> bytes:
        """The merge of a key's durable hints with data, ``ABSENT`` for none. Raises
        ``StorageError``."""
        return self._joined(key, owners, self._reader.visible)

    def newest_record(self, key: bytes, owners: Iterable[NodeId]) -> bytes:
        """The merge of a key's readable hints with data, durable or not, on which a new version
        builds."""
        return self._joined(key, owners, self._read)

    def _joined(
        self, key: bytes, owners: Iterable[NodeId], read: Callable[[bytes], bytes | None]
    ) -> bytes:
        joined = records.ABSENT
        # Until the count after a start has ended, ``by_target`` may lack some owners.
        for target in sorted({*owners, *self.by_target}):
            at = row_keys.hint_row(target, key)
            # The totals may already exclude a hint whose deletion has not reached the disk yet (is
            # *staged*). Such a hint has to be read.
            is_absent = self._is_absent(at) and at not in self._reader.staged
            value = None if is_absent else read(at)
            if value and value[0] == HintKind.DATA:
                joined = records.join_records(joined, value[_HEAD.size :])
        return joined

    # --- adding -----------------------------------------------------------------------------------

    def add_unhinted(self, owners: Iterable[NodeId], keys: Iterable[bytes]) -> None:
        """These owners miss a write of these rows, and get no hint of it."""
        self.unhinted.update(map(row_keys.partition_of, keys))
        for owner in owners:
            self.missed_ms.setdefault(owner, self._clock.wall_ms())

    def add_reference(
        self, target: NodeId, keys: Sequence[bytes], new: Sequence[bytes]
    ) -> list[Row]:
        """Rows with hints by reference, to be written in one batch with ``new``, the records of
        these keys. Empty if ``_add_hints`` refuses them."""
        rows = self._add_hints(target, keys, new, HintKind.REFERENCE)
        if rows is None:
            # The record itself is stored here, so anti-entropy can deliver it.
            self._counters["hints_dropped"] += len(keys)
            self.add_unhinted([target], keys)
            return []
        self._counters["hints_owed"] += len(rows)
        return rows

    def add_data(
        self, target: NodeId, keys: Sequence[bytes], new: Sequence[bytes], *, bounded: bool = True
    ) -> list[Row] | None:
        """Rows with hints that contain these records; ``None`` if ``_add_hints`` refuses them. The
        caller has validated the records.

        ``bounded=False`` ignores the size limits. It is for stored hints that are reassigned to a
        row's new owners, because refusing those could lose an acknowledged write.
        """
        rows = self._add_hints(target, keys, new, HintKind.DATA, bounded=bounded)
        if rows is None:
            # No acknowledged write is lost: the coordinator has not counted this member as a
            # replica yet.
            self._counters["hints_refused"] += len(keys)
        else:
            self._counters["hints_kept"] += len(rows)
        return rows

    def _add_hints(
        self,
        target: NodeId,
        keys: Sequence[bytes],
        new: Sequence[bytes],
        kind: HintKind,
        *,
        bounded: bool = True,
    ) -> list[Row] | None:
        """Add the hints of these keys and their ``new`` records to the totals, and return their
        rows. If ``bounded``, the result is ``None`` when there is no room, the member is departing,
        or an old hint that has to be merged is cold."""
        # Usually, a read of a cold row raises ``WouldBlock``, and the runtime repeats the whole
        # step once the row is in memory. This step is about to change the totals, and a repetition
        # would count its hints twice. So forbid that: its later reads wait for the disk instead.
        self._working_set.may_retry = False
        try:
            # ``_changes`` changes nothing, so for its duration ``attempt`` lets cold rows raise
            # again. The exception is caught here, and never reaches the runtime.
            changes = self._working_set.attempt(self._changes, target, keys, new, kind)
        except WouldBlock:
            if bounded:
                # An owner has failed in the middle of the request, so ``require`` has not fetched
                # its hints. Refuse them, rather than make the event loop wait.
                return None
            changes = self._changes(target, keys, new, kind)  # This read waits for the disk.
        # The bytes that the hints add. If a hint replaces another, its key takes no further room.
        grown = sum(
            len(value) - len(old) if old else len(hint_key) + len(value)
            for hint_key, old, value in changes
        )
        if bounded and self._is_departing():
            return None
        # At the limit, refuse the new hints. Old ones are never evicted to make room, because each
        # may be the last copy of an acknowledged write.
        if bounded and not self._has_room(target, grown):
            self._refused[target] = max(grown, self._refused.get(target, 0))
            return None
        for hint_key, before, value in changes:
            if before is not None:
                self._update_totals(hint_key, before, sign=-1)
            self._update_totals(hint_key, value, sign=1)
        return [(hint_key, value) for hint_key, _, value in changes]

    def _changes(
        self, target: NodeId, keys: Sequence[bytes], new: Sequence[bytes], kind: HintKind
    ) -> list[tuple[bytes, bytes | None, bytes]]:
        """The row of each hint, with its old and its new value."""
        changes = []
        for key, record in zip(keys, new, strict=True):
            hint_key = row_keys.hint_row(target, key)
            before = None if self._is_absent(hint_key) else self._read(hint_key)
            changes.append((hint_key, before, self._merged(hint_key, before, kind, record)))
        return changes

    def _merged(
        self, hint_key: bytes, before: bytes | None, kind: HintKind, record: bytes
    ) -> bytes:
        """The new value of a hint, merged with the record that it stood for before."""
        since_ms = self._clock.wall_ms()
        if before is not None:
            held = StoredHint.read(hint_key, before)
            since_ms = held.since_ms
            if kind is HintKind.DATA or held.kind is HintKind.DATA:
                # Keep both writes. If the kinds differ, the row's owners changed between the two.
                kind = HintKind.DATA
                stood_for = self.record_of(held)
                record = records.join_records(stood_for, record)
        content = record
        if kind is HintKind.REFERENCE:
            # The digest makes the hint change with each write, which ``forget`` relies on.
            content = records.digest(record).to_bytes(_DIGEST_BYTES)
        return StoredHint.pack(kind, since_ms, content)

    def _has_room(self, target: NodeId, grown: int) -> bool:
        stats = self.by_target.get(target)
        held = stats.size if stats is not None else 0
        return held + grown <= self._target_bytes and self.size + grown <= self._all_bytes

    # --- delivering -------------------------------------------------------------------------------

    def page(self, target: NodeId, start: bytes, items: int) -> HintPage:
        """Up to ``items`` hints for a target, from the hint key ``start`` on; from the first one if
        none follow ``start``.

        Raises:
            StorageError: the target has hints, and none can be read.
            WouldBlock: the page's first hint, or its record, is cold.
        """
        first = row_keys.HINTS + target
        if start > first:
            with suppress(StorageError):
                page = self._page(start, first, items)
                if page.rows or page.gone:
                    return page
        return self._page(first, first, items)

    def _page(self, start: bytes, first: bytes, items: int) -> HintPage:
        """Read one page from ``start`` on. ``first`` is the prefix of the target's hints. After an
        unreadable row, try the readable rest of its partition, and then the later partitions."""
        page = HintPage(rows=[], keys=[], records=[], gone=[], next=start)
        stats = self.by_target.get(NodeId(first[len(row_keys.HINTS) :]))
        partitions = sorted(stats.partitions) if stats is not None else []
        begins = [first + partition.to_bytes(2) for partition in partitions]
        damage: StorageError | None = None
        # Usually the first pass is the only one. Another follows only if damage has left the page
        # empty. A target's hints end at ``first + END_OF_DATA``, which is above every row key.
        for begin in [start, *(begin for begin in begins if begin > start)]:
            try:
                self._fill(page, self._reader.scan(begin, first + row_keys.END_OF_DATA), items)
            except StorageError as error:
                damage = error
                self.unhinted.update(partitions_of(begin))
                if not (page.rows or page.gone) and partitions_of(begin):
                    # This scan skips the key ranges whose files are corrupt.
                    with suppress(StorageError):
                        rest = self._reader.scan_readable(begin, after_partition(begin))
                        self._fill(page, rest, items)
            else:
                break
            if page.rows or page.gone:
                break
        seen = [hint_key for hint_key, _ in page.rows[-1:] + page.gone[-1:]]
        if damage is not None:
            if not seen:
                raise damage
            self._counters["damaged_reads"] += 1
        return page._replace(next=max(seen) + b"\x00") if seen else page

    def _fill(self, page: HintPage, found: Iterable[tuple[bytes, bytes]], items: int) -> None:
        """Add the hint rows ``found`` to a page, one by one, so that the page keeps the hints
        before an unreadable row. The generator adds each hint as the read budget draws it."""

        def added() -> Iterator[tuple[bytes, bytes]]:
            for row in (rest := iter(found)):
                try:
                    yield self._add_to(page, *row)
                except WouldBlock:
                    self._prefetch_records(islice(rest, items))
                    raise

        # The budget stops drawing rows when the page is full, so no hint is added beyond that.
        self._budget.page(HINT_READS, added(), items, limits.HINT_PAGE_BYTES)

    def _prefetch_records(self, hints: Iterable[tuple[bytes, bytes]]) -> None:
        """Have the records of the next hints by reference fetched from the disk together."""
        keys: list[bytes] = []
        with suppress(StorageError, WouldBlock):
            references = takewhile(lambda row: row[1][0] == HintKind.REFERENCE, hints)
            keys.extend(row_keys.split_hint_row(at)[1] for at, _ in references)
        self._working_set.prefetch(keys)

    def _add_to(self, page: HintPage, hint_key: bytes, value: bytes) -> tuple[bytes, bytes]:
        """Add a hint to a page. Returns the row that was read for it."""
        hint = StoredHint.read(hint_key, value)
        record = self.record_of(hint)
        if record is None:
            page.gone.append((hint_key, value))
        else:
            page.rows.append((hint_key, value))
            page.keys.append(hint.key)
            page.records.append(record)
        return hint.key, record or b""

    def record_of(self, hint: StoredHint) -> bytes | None:
        """The record that a hint stands for: its content, or the current one in the local store."""
        if hint.kind is HintKind.DATA:
            return hint.content
        return self._read(hint.key)

    def forget(self, rows: Sequence[tuple[bytes, bytes]], *, are_new: bool = False) -> list[Row]:
        """Rows that delete these hints, which their target has acknowledged. A hint that has
        changed since it was sent stays, or the newer write would be lost. ``are_new``: the hints
        were read in this step, so none can have changed."""
        unchanged = [at for at, value in rows if are_new or self._read(at) == value]
        values = dict(rows)
        for hint_key in unchanged:
            self._update_totals(hint_key, values[hint_key], sign=-1)
            # Stop using this partition's actor id. A new write under it would supersede the
            # delivered write, although its author never saw that value.
            self.actors.pop(partitions_of(hint_key)[0], None)
        return [(hint_key, None) for hint_key in unchanged]

    # --- counting ---------------------------------------------------------------------------------

    def recount(self, *, was_exact: bool = False) -> None:
        """Start a new count, because the totals are wrong, or with ``was_exact`` because owners
        have changed. Targets stay listed meanwhile."""
        self._had_none = was_exact and self._has_none
        self.by_target = {
            target: HintStats(stats.oldest_ms) for target, stats in self.by_target.items()
        }
        self.size = 0
        self._cursor = row_keys.HINTS
        self.doubtful.clear()
        # Forget the actor ids, because the disk may have refused a hint that was made under one of
        # them. If only the owners have changed, that is unnecessary, but does no harm.
        self.actors.clear()
        self._unreadable_targets.clear()

    def count(
        self, owners: Sequence[Sequence[NodeId]], items: int = limits.HINT_COUNT_ITEMS
    ) -> list[tuple[bytes, bytes]]:
        """Count up to ``items`` more rows, or skip one unreadable partition. Returns the strays:
        hints whose target does not own the row, or that refer to a row which has moved away. The
        caller reassigns them. ``owners`` has the owners of each partition."""
        strays: list[tuple[bytes, bytes]] = []
        end = after_window(self._cursor, len(owners))
        self.is_cold = False
        try:
            try:
                if self._count(self._reader.scan(self._cursor, end), owners, strays, items):
                    self._cursor = end
            except StorageError:
                self._skip_unreadable(owners, strays)
        except WouldBlock:
            self.is_cold = True
        if self.counted:
            self.was_refused = False
            self.by_target = {
                target: stats
                for target, stats in self.by_target.items()
                if stats.keys or target in self._unreadable_targets
            }
            for target, stats in self.by_target.items():
                if not self._has_room(target, limits.BATCH_GROUP_BYTES):
                    # This target's hints are so near their limit that one full message of a batch
                    # would not fit. So hints may have been refused before a restart, and the
                    # restart has forgotten ``missed_ms``. Assume that the target has missed writes.
                    # If it has not, the entry only costs some comparisons, and overstates the
                    # replication lag meanwhile.
                    self.missed_ms.setdefault(target, stats.oldest_ms)
        return strays

    def _count(
        self,
        found: Iterable[tuple[bytes, bytes]],
        owners: Sequence[Sequence[NodeId]],
        strays: list[tuple[bytes, bytes]],
        items: int = limits.HINT_COUNT_ITEMS,
    ) -> bool:
        """Add a page of the hint rows ``found`` to the totals, and its strays to ``strays``.
        Returns whether it was the last page. The generator counts each hint as the read budget
        draws it."""

        def counted() -> Iterator[tuple[bytes, bytes]]:
            for hint_key, value in found:
                hint = StoredHint.read(hint_key, value)
                has_moved = hint.kind is HintKind.REFERENCE and not self._owns(hint.partition)
                is_stray = has_moved or hint.target not in owners[hint.partition]
                if is_stray and hint.kind is HintKind.DATA:
                    # Reassigning the stray will merge it with these rows, so bring them into
                    # memory.
                    others = [row_keys.hint_row(it, hint.key) for it in owners[hint.partition]]
                    self._working_set.require([hint.key, *others])
                self._cursor = hint_key + b"\x00"
                self._update_totals(hint_key, value, sign=1)
                if is_stray:
                    strays.append((hint_key, value))
                yield hint_key, value
                if is_stray:
                    # The reassignment will take time too. These empty rows charge the page's budget
                    # for it. After a refused write, they end the page at once.
                    yield from [(hint_key, b"")] * (items if self.was_refused else STRAY_ITEMS)

        # The budget draws only the rows that it has time for, so only those are counted.
        return self._budget.page(HINT_READS, counted(), items).is_last

    def _skip_unreadable(
        self, owners: Sequence[Sequence[NodeId]], strays: list[tuple[bytes, bytes]]
    ) -> None:
        """Count past an unreadable row. If it is in the current partition, count only the rows
        there that the store has not quarantined."""
        partitions = [p for p in partitions_of(self._cursor) if p < len(owners)]
        if partitions:
            end = after_partition(self._cursor)
        else:
            # The cursor names no partition, so the unreadable hints may belong to any of them.
            partitions = list(range(len(owners)))
            # Go on at the next target's first hint, that of partition 0.
            begins = {row_keys.HINTS + owner + bytes(2) for ids in owners for owner in ids}
            end = min((begin for begin in begins if begin > self._cursor), default=_END)
        is_done = True
        try:
            is_done = self._count(self._reader.scan(self._cursor, end), owners, strays)
        except StorageError:
            self._counters["damaged_reads"] += 1
            # These partitions count as having hints, until a later count can read every row.
            self.doubtful.update(partitions)
            self._unreadable_targets.add(row_keys.split_hint_row(self._cursor)[0])
            self.unhinted.update(partitions)
            with suppress(StorageError):
                is_done = self._count(self._reader.scan_readable(self._cursor, end), owners, strays)
        self._cursor = end if is_done else self._cursor

    def _update_totals(self, hint_key: bytes, value: bytes, sign: int) -> None:
        """Add a hint to the totals, or subtract it if ``sign`` is -1."""
        hint = StoredHint.read(hint_key, value)
        stats = self.by_target.get(hint.target)
        if hint_key >= self._cursor:
            # The count will reach this row later. List its target already.
            if stats is None and sign > 0:
                self.by_target[hint.target] = HintStats(hint.since_ms)
            return
        if stats is None:
            stats = self.by_target[hint.target] = HintStats(hint.since_ms)
        stats.keys += sign
        size = sign * (len(hint_key) + len(value))
        stats.size += size
        self.size += size
        stats.oldest_ms = min(stats.oldest_ms, hint.since_ms)
        stats.partitions[hint.partition] += sign
        # An unreadable hint may become readable, and be subtracted from totals that never included
        # it. For such a target, only a scan proves that no hints are left.
        if self.counted and not stats.keys and hint.target not in self._unreadable_targets:
            del self.by_target[hint.target]

    def _read(self, key: bytes) -> bytes | None:
        """The newest value of a row, including writes in progress; ``None`` also if it cannot be
        read."""
        try:
            return self._reader.newest(key)
        except StorageError:
            self._counters["damaged_reads"] += 1
            self.actors.clear()  # The row may be a hint that was made under one of these ids.
            return None
