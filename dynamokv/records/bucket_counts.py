"""Row counts for each bucket of one partition, so that a count or a listing need not scan it.

A *bucket* is a namespace of keys. The Merkle tree of a partition reports each changed row to
``BucketCounts.replace``.

A bucket has up to three *groups* of rows: its items (the keys of an ordered bucket), its counters,
and its other keys. A group is named by the prefix that the names of its rows share. Each write has
to update four sums for its group. To do that in one addition, the sums are packed into one number
modulo 2^128, the group's *tally*. What a row adds to it is the row's *weight*. A tally has four
fields of 32 bits, from the highest::

    sum of the hashes of the live keys | live rows | uncertain rows | all rows

A row is *live* if it has one version, which does not expire. It is *uncertain* if it is neither
live nor a tombstone, for example because it expires. Only a read can tell whether its key exists.

Rules:
    - A tally depends only on the rows, so changes may be added in any order.
    - Equal numbers of live rows do not show that two replicas have the same keys. Equal sums of the
      keys' hashes do show that, reliably enough for a count.
    - At most ``GROUPS_MAX`` groups are counted. Once a group was left out, the counts are
      *partial*. From then on no group is added, even if there is room again, because its tally
      might lack its earlier rows.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from xxhash import xxh32_intdigest

from dynamokv.records.key_kinds import COUNTERS, ITEMS
from dynamokv.records.keys import ROW_PREFIX_BYTES, bucket_prefix, row_key
from dynamokv.records.record import DELETED, LIVE, NO_ROW, UNCERTAIN, Existence

GROUPS_MAX: Final = 256
"""The most groups of one partition that are counted. Their tallies take about as much memory as the
partition's Merkle tree, 25 KB."""

_MARKS: Final = ITEMS, COUNTERS
_TALLY_BYTES: Final = 16
_MASK: Final = (1 << 8 * _TALLY_BYTES) - 1
_FIELD: Final = (1 << 32) - 1
_ROW: Final = 1
_UNCERTAIN: Final = 1 << 32
_ANY_UNCERTAIN: Final = _FIELD * _UNCERTAIN
_LIVE_SHIFT: Final = 64
_HASH_SHIFT: Final = 96
_WEIGHTS: Final = {
    NO_ROW: 0,
    LIVE: _ROW + (1 << _LIVE_SHIFT),  # and the hash of its key
    DELETED: _ROW,
    UNCERTAIN: _ROW + _UNCERTAIN,
}


class BucketCounts:
    """The tallies of one partition in one store.

    Attributes:
        is_partial: a group that has no tally may have rows all the same.
    """

    __slots__ = ("_tallies", "is_partial")

    def __init__(self, *, is_partial: bool = False) -> None:
        self.is_partial = is_partial
        self._tallies: dict[bytes, int] = {}

    @property
    def is_blank(self) -> bool:
        """Whether nothing is known of any group."""
        return self.is_partial and not self._tallies

    def replace(self, key: bytes, old: Existence, new: Existence) -> None:
        """Count the change of a row from the kind ``old`` to ``new``."""
        if old is not new:
            live_change = (new is LIVE) - (old is LIVE)  # 1, 0 or -1
            key_hash = xxh32_intdigest(key) * live_change
            self._add(_group_of(key), (key_hash << _HASH_SHIFT) + _WEIGHTS[new] - _WEIGHTS[old])

    def add(self, other: BucketCounts) -> None:
        """Add the counts of further rows."""
        for group, tally in other._tallies.items():
            self._add(group, tally)
        if other.is_partial:
            self.is_partial = True
            # A group that ``other`` has not counted may have rows there, so its tally is unknown.
            tallies = self._tallies.items()
            self._tallies = {group: tally for group, tally in tallies if group in other._tallies}

    def _add(self, group: bytes, change: int) -> None:
        tallies = self._tallies
        if group not in tallies and (self.is_partial or len(tallies) >= GROUPS_MAX):
            self.is_partial = True
        elif tally := (tallies.get(group, 0) + change) & _MASK:
            tallies[group] = tally
        else:
            del tallies[group]

    def may_have(self, groups: tuple[bytes, ...]) -> bool:
        """Whether any of these groups may have a row, even if only a tombstone."""
        return self.is_partial or not self._tallies.keys().isdisjoint(groups)

    def live(self, keys: bytes, items: bytes) -> int | None:
        """The number of live rows and the sum of their hashes, packed as the two highest fields of
        a tally. Both fields cover two groups: a bucket's ``keys`` and its ``items``. ``None`` if
        only a scan can tell which keys exist."""
        tallies = self._tallies
        if self.is_partial and not (keys in tallies and items in tallies):
            return None
        total = tallies.get(keys, 0)
        if items in tallies:
            both = total + tallies[items]
            total = both & _MASK
        return None if total & _ANY_UNCERTAIN else total >> _LIVE_SHIFT

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, BucketCounts):
            return NotImplemented
        return (self.is_partial, self._tallies) == (other.is_partial, other._tallies)

    def encode(self) -> bytes:
        """``is_partial`` u8, and for each group: length of its name u8 | name | tally u128."""
        groups = sorted(self._tallies.items())
        entries = [
            bytes((len(group),)) + group + tally.to_bytes(_TALLY_BYTES) for group, tally in groups
        ]
        return bytes((self.is_partial,)) + b"".join(entries)

    @classmethod
    def decode(cls, data: bytes) -> BucketCounts:
        """Raises ``ValueError`` if the bytes end too early."""
        counts = cls(is_partial=data[:1] != b"\0")
        at = 1
        while at < len(data):
            end = at + 1 + data[at]
            counts._tallies[data[at + 1 : end]] = int.from_bytes(data[end : end + _TALLY_BYTES])
            at = end + _TALLY_BYTES
        if at != len(data):
            raise ValueError("the saved counts of the buckets end too early")
        return counts


def keys_in(live: Iterable[int | None]) -> int:
    """The number of keys in these results of ``BucketCounts.live``."""
    return sum([it & _FIELD for it in live if it])


def groups_with(prefix: bytes) -> tuple[bytes, ...]:
    """The groups that can have names with this prefix; none if the prefix does not include a
    bucket's whole name."""
    row = row_key(0, prefix)
    # The added byte makes the result longer than a prefix that is empty or ends within the bucket's
    # name, so that such a prefix fails the test below.
    bucket = bucket_prefix(row + b"\0")[ROW_PREFIX_BYTES:]
    if not prefix.startswith(bucket):
        return ()
    group = _group_of(row)
    return (bucket, bucket + ITEMS, bucket + COUNTERS) if group == bucket else (group,)


def _group_of(key: bytes) -> bytes:
    """The name of a row's group: its bucket, and for an item or a counter also the bytes with which
    all keys of that kind begin."""
    bucket = bucket_prefix(key)
    if key.startswith(_MARKS, end := len(bucket)):
        bucket += ITEMS if key.startswith(ITEMS, end) else COUNTERS
    return bucket[ROW_PREFIX_BYTES:]
