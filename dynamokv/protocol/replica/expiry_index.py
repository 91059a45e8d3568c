"""An index of the tombstones and expiring values of one partition, by the time from which each can
be collected. It is kept in memory, so a write stores no further row for it.

Without an index, the collector would scan a whole partition to find a few tombstones. An index with
every expiring key would not fit into memory. So this one knows exactly only the keys that can be
collected soonest.

A partition's *horizon* is the time up to which its owners have agreed to drop tombstones
(``horizons.py``). It only rises. A row is *dead*, and may be dropped, once the horizon has reached
the time of its deletion or expiry. In this module, that time is called the *row's horizon*, and
variables name it ``at``. The partition's Merkle tree reports each write to this index. The
tombstone collector asks it for the dead rows, and deletes them in a *sweep*.

The index *lists* the keys with the lowest horizons, as many as it has room for. It summarises the
others in one *span* for each bucket (a namespace of keys): their key range, and their lowest
horizon. For example, let the keys a, b, c and d have the horizons 10, 40, 20 and 30. The index may
list a and c, and keep the span from b to d, with the horizon 30. When the partition's horizon
reaches 30, the collector scans from b to d, drops d, and lists b. So a few expiries cause no scan,
however large the store is, and a scan waits until an eighth of its rows are dead.

Each durable row that can ever be collected is listed, or lies in a span. The index only says where
to look, and the row itself decides. So the index may have too low a horizon for a row, which only
costs a read. It never has too high a horizon, because a dead row would then be kept.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import chain
from math import inf
from struct import Struct
from typing import Final

from xxhash import xxh3_64_intdigest

from dynamokv.causality.hlc import time_at
from dynamokv.limits import COLLECT_STEP_ROWS, KiB, MiB
from dynamokv.ports import Range
from dynamokv.records.keys import END_OF_DATA, bucket_prefix, partition_range
from dynamokv.util.classes import NamedTuple

MEMBER_BYTES: Final = 16 * MiB
"""Memory for the lists of all partitions of a member: some 100,000 keys."""

PARTITION_BYTES: Final = MiB // 2
"""Memory for one list at most, so that it is sorted within a millisecond or two."""

ENTRY_BYTES: Final = 130
"""Memory of a listed row besides the bytes of its key: two objects, and their place in a dict."""

KEPT_SHARE: Final = 3 / 4
"""A full list is cut to this share of its room, so that it is not sorted for each new row."""

STORED_BYTES: Final = 8 * KiB
"""The saved copy of a list is cut to this size, so that it is smaller than the Merkle tree with
which it is saved."""

SPANS_MAX: Final = 8
"""At most this many buckets of a partition get a span of their own. Any further buckets share one
span."""

DEAD_SHARE: Final = 1 / 8
DEADLINE_GRACES: Final = 180
"""The scan of a span waits until ``DEAD_SHARE`` of its rows are dead. But it waits at most
``DEADLINE_GRACES`` times the setting ``tombstone_grace``. By default that is three hours, in which
an eighth of the keys with a ``ttl`` of a day expire."""

SAMPLE_ROWS: Final = 64
"""A span keeps the horizons of this many of its keys: those with the lowest hashes (a bottom-k
sketch), in 1 KiB. That random sample tells how many rows the span has, and how many of them are
dead."""

_SHARED: Final = b""
_SCANNED: Final = b"scanned"
"""Spans are named by their buckets' key prefixes, except for these two: the span that several
buckets share, and the one that is being scanned. Neither name can be a bucket's prefix."""

_HORIZON_MAX: Final = (1 << 64) - 1
"""The greatest horizon that can be stored. No partition's horizon gets this far, but a row's expiry
time may be later still, and is then stored as this value."""

_ENTRY: Final = Struct(">QHH")
"""The header of a stored entry: its horizon, and the lengths of ``first`` and ``end``. A listed row
is stored as a span with an empty ``end``."""


class KeySpan(NamedTuple):
    """Rows with first <= key < end that are not listed. None of them is dead before the partition's
    horizon has reached ``at``."""

    at: int
    first: bytes
    end: bytes

    def within(self, partition: int) -> Range:
        """The part of the span's key range that lies in this partition."""
        first, end = partition_range(partition)
        return max(first, self.first), min(end, self.end)


UNKNOWN_ROWS: Final = KeySpan(at=0, first=b"", end=END_OF_DATA)
"""Covers all keys, and is due at once. It stands for rows that were loaded in bulk, unindexed."""


class ExpiryIndex:
    """The index of one partition.

    Attributes:
        room: bytes of memory for the list.
        listed: by key, the lowest horizon at which its row can be collected.
    """

    __slots__ = ("_lowest", "_samples", "_size_bytes", "_spans", "listed", "room")

    def __init__(self, room: int = PARTITION_BYTES) -> None:
        self.room = room
        self.listed: dict[bytes, int] = {}
        # By name: a bucket's key prefix, ``_SHARED`` or ``_SCANNED``.
        self._spans: dict[bytes, KeySpan] = {}
        # By span, its sample: hash, horizon, hash, horizon and so on, sorted by hash. A span that
        # covers rows which were never listed has no sample, because a sample would miss those rows.
        self._samples: dict[bytes, array[int]] = {}
        self._size_bytes = 0
        # No listed row has a lower horizon than this. The removal of a row may leave this value too
        # low, which ``has_dead`` corrects.
        self._lowest: float = inf

    # --- changes ----------------------------------------------------------------------------------

    def add(self, key: bytes, at: int) -> None:
        """List a row. If the row is listed already, the lower horizon stays, because a scan may
        report an older record than the one that the last write reported."""
        known = self.listed.get(key)
        if known is not None and known <= at:
            return
        self.listed[key] = at
        if at < self._lowest:
            self._lowest = at
        if known is None:
            self._size_bytes += len(key) + ENTRY_BYTES
            if self._size_bytes > self.room:
                self.cut_to(self.room * KEPT_SHARE)

    def remove(self, key: bytes) -> None:
        """Take a row off the list, if it is there."""
        if self.listed.pop(key, None) is not None:
            self._size_bytes -= len(key) + ENTRY_BYTES

    def cut_to(self, size_bytes: float) -> None:
        """Move the rows with the highest horizons into spans, until the list has this size."""
        listed = self.listed
        cut = list[bytes]()
        size = self._size_bytes
        for key in sorted(listed, key=listed.__getitem__, reverse=True):
            if size <= size_bytes:
                break
            cut.append(key)
            size -= len(key) + ENTRY_BYTES
        self._size_bytes = size
        cut.sort()
        while cut:
            # Make one span of the keys of the last bucket, which are at the end of the sorted list.
            first = bisect_left(cut, bucket_prefix(cut[-1]))
            rows = [(xxh3_64_intdigest(key), listed.pop(key)) for key in cut[first:]]
            self.cover(KeySpan(min([at for _, at in rows]), cut[first], cut[-1] + b"\0"), rows)
            del cut[first:]

    def cover(self, span: KeySpan, rows: Sequence[tuple[int, int]] = ()) -> None:
        """Add a span, or widen the span that its bucket already has. ``rows`` has the hash and the
        horizon of each key in the new span."""
        spans = self._spans
        name = bucket_prefix(span.first)
        # The span reaches beyond one bucket, or there are too many buckets.
        if not span.end.startswith(name) or (name not in spans and len(spans) >= SPANS_MAX):
            name = _SHARED
        sample = self._samples.pop(name, ())
        # Keep a sample only if it stands for all rows: both those added, and those covered before.
        if rows and (sample or name not in spans):
            merged = dict([*zip(sample[::2], sample[1::2], strict=True), *rows])
            kept = [(it, min(merged[it], _HORIZON_MAX)) for it in sorted(merged)[:SAMPLE_ROWS]]
            self._samples[name] = array("Q", chain(*kept))
        at, first, end = spans.get(name, span)
        spans[name] = KeySpan(min(at, span.at), min(first, span.first), max(end, span.end))

    # --- what is dead -----------------------------------------------------------------------------

    def has_dead(self, horizon: int) -> bool:
        """Whether a row may be dead below this horizon."""
        if self._lowest <= horizon:
            self._lowest = min(self.listed.values(), default=inf)
        return self._lowest <= horizon or any(it.at <= horizon for it in self._spans.values())

    def is_worth_sweeping(self, horizon: int, grace: float) -> bool:
        """Whether the scans at this horizon are short, overdue, or find enough dead rows, as far as
        the samples tell. ``grace`` is ``tombstone_grace``, in seconds."""
        overdue = horizon - time_at(round(DEADLINE_GRACES * grace * 1000))
        rows = 0.0
        dead = 0.0
        for name in [name for name, it in self._spans.items() if it.at <= horizon]:
            if not (sample := self._samples.get(name)) or self._spans[name].at <= overdue:
                return True
            horizons = sample[1::2]
            # Each sampled key stands for ``weight`` rows. A full sample has the keys whose 64-bit
            # hashes are at most ``sample[-2]``, and a shorter one has all keys.
            weight = 2**64 / sample[-2] if len(horizons) == SAMPLE_ROWS else 1
            rows += weight * len(horizons)
            dead += weight * bisect_right(sorted(horizons), horizon)
        # The dead rows of the list wait for the same sweep, so they too make the sweep worth its
        # cost.
        dead += bisect_right(sorted(self.listed.values()), horizon) if rows else 0
        return rows <= COLLECT_STEP_ROWS or dead >= DEAD_SHARE * rows

    def dead(self, horizon: int, since: int = -1) -> list[bytes]:
        """The listed rows that are dead below this horizon, and were not dead yet at the horizon
        ``since``."""
        return sorted([key for key, at in self.listed.items() if since < at <= horizon])

    def spans(self) -> Iterator[KeySpan]:
        return iter(self._spans.values())

    # --- scanning spans ---------------------------------------------------------------------------

    def to_scan(self, horizon: int) -> KeySpan | None:
        """Go on with the span that is being scanned, or else begin one that the horizon has
        reached. Returns the part that is still to be scanned. The span is renamed ``_SCANNED`` for
        the scan. That frees its bucket's name for a new span, which takes the scanned rows for
        which the list has no room."""
        spans = self._spans
        if _SCANNED not in spans:
            name = next((name for name, it in spans.items() if it.at <= horizon), None)
            if name is None:
                return None
            spans[_SCANNED] = spans.pop(name)
            self._samples.pop(name, None)
        return spans[_SCANNED]

    def scanned(self, following: bytes | None) -> None:
        """Record the progress of the scan that ``to_scan`` began. The caller has listed or deleted
        all rows before the key ``following``. ``None`` means that the span is finished."""
        span = self._spans.pop(_SCANNED)
        if following is not None:
            self._spans[_SCANNED] = span._replace(first=following)

    # --- saving and loading -----------------------------------------------------------------------

    def encode(self) -> bytes:
        """The index as bytes, with its list cut to ``STORED_BYTES``."""
        cut = ExpiryIndex()
        cut.listed = self.listed.copy()
        cut._spans = self._spans.copy()
        cut._size_bytes = self._size_bytes
        cut.cut_to(STORED_BYTES)
        listed = [KeySpan(at, key, b"") for key, at in cut.listed.items()]
        return b"".join(
            _ENTRY.pack(min(at, _HORIZON_MAX), len(first), len(end)) + first + end
            for at, first, end in sorted([*listed, *cut.spans()])
        )

    def load(self, data: bytes) -> None:
        """Add what ``encode`` has returned.

        Raises:
            ValueError: the bytes end inside an entry.
        """
        offset = 0
        while offset + _ENTRY.size <= len(data):
            at, first_bytes, end_bytes = _ENTRY.unpack_from(data, offset)
            middle = offset + _ENTRY.size + first_bytes
            first = data[middle - first_bytes : middle]
            offset = middle + end_bytes
            if end_bytes:
                self.cover(KeySpan(at, first, data[middle:offset]))
            else:
                self.add(first, at)
        if offset != len(data):
            raise ValueError("the stored expiry index ends inside an entry")
