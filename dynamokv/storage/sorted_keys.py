"""Sorted set of keys: a B+ tree of two levels, which gives the rows of a dict their order.

The writer inserts each new key at its sorted place. If readers did the sorting, the first reader
after many writes would hold up the event loop. To list one page of a large partition would also
cost as much as to sort all its keys.

One thread writes and any thread reads, without a lock. To change a list in one place, and to copy
it, is atomic with and without the GIL. So:

- A reader searches a copy of a leaf, because positions in the leaf itself shift.
- The root is replaced whole, and a leaf that is split keeps its keys for readers of the old root.
- A reader finds its next leaf by a key, not by a position.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator
from typing import Final

LEAF_KEYS: Final = 256
"""The number of keys in a new leaf. A leaf is split when it has twice as many, so that copying one
takes only a few microseconds."""


class SortedKeys:
    """A sorted set of keys. ``_root`` is a pair of lists: the separators, and the leaves. Each leaf
    is a sorted list of keys, and ``separators[n]`` is the least key that leaf n + 1 may hold."""

    __slots__ = ("_root",)

    def __init__(self, keys: Iterable[bytes] = ()) -> None:
        ordered = sorted(keys)
        leaves = [ordered[at : at + LEAF_KEYS] for at in range(0, len(ordered), LEAF_KEYS)]
        self._root = ordered[LEAF_KEYS::LEAF_KEYS], leaves or [[]]

    def add(self, key: bytes) -> None:
        """Add a key that is not in the set."""
        separators, leaves = self._root
        leaf = leaves[at := bisect_right(separators, key)]
        insort(leaf, key)
        if len(leaf) >= 2 * LEAF_KEYS:
            separators = separators.copy()
            leaves = leaves.copy()
            separators.insert(at, leaf[LEAF_KEYS])
            leaves[at : at + 1] = leaf[:LEAF_KEYS], leaf[LEAF_KEYS:]
            self._root = separators, leaves

    def discard(self, key: bytes) -> None:
        """Remove a key, if it is in the set."""
        separators, leaves = self._root
        leaf = leaves[at := bisect_right(separators, key)]
        place = bisect_left(leaf, key)
        if place < len(leaf) and leaf[place] == key:
            del leaf[place]
        if not leaf and separators:
            separators = separators.copy()
            leaves = leaves.copy()
            del separators[max(at - 1, 0)], leaves[at]
            self._root = separators, leaves

    def spread(self, count: int) -> list[bytes]:
        """About this many keys from all over the set, or all if it has fewer."""
        _, leaves = self._root
        chosen = leaves[:: max(1, len(leaves) // count)]
        step = max(1, sum(map(len, chosen)) // count)
        # The sample begins at a different position in each leaf (61 is an arbitrary prime). If it
        # always began at the first key, even the shortest leaf would contribute a key, and short
        # leaves would be overrepresented.
        return [key for at, leaf in enumerate(chosen) for key in leaf[at * 61 % step :: step]]

    def slices(self, start: bytes, end: bytes, *, reverse: bool = False) -> Iterator[list[bytes]]:
        """The keys with start <= key < end, in order or in reverse, a leaf at a time."""
        while start < end:
            separators, leaves = self._root
            at = bisect_left(separators, end) if reverse else bisect_right(separators, start)
            low = max(start, separators[at - 1]) if at else start
            high = min(end, separators[at]) if at < len(separators) else end
            leaf = leaves[at].copy()
            keys = leaf[bisect_left(leaf, low) : bisect_left(leaf, high)]
            if reverse:
                keys.reverse()
            yield keys
            start, end = (start, low) if reverse else (high, end)
