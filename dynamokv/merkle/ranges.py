"""Range-based set reconciliation: finds where a few keys differ, without listing the others.

A Merkle tree has a fixed number of leaves, so the list of a leaf's keys grows with its partition.
The owner that starts a comparison therefore cuts a long list into key ranges, and sends one sum of
hashes for each range. It cuts each range that differs in the same way, until the list is short. The
bytes sent grow with the logarithm of the list's length, and each repetition reads only its own
range of the store.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Final

from xxhash import xxh3_64_intdigest

RANGES: Final = 16
"""A list is divided into this many ranges. Two such divisions reduce the longest list, of 4,096
keys, to 16 keys."""

KEY_BYTES: Final = 18
RANGE_BYTES: Final = 10
"""The bytes that a message needs to list one key, and to describe one range (not counting the
range's boundary)."""


class RangeSums:
    """A sum of salted hashes for each of several adjacent key ranges. Each ``prefix + cut`` is the
    boundary between two ranges, and a key that equals it belongs to the later range."""

    def __init__(self, prefix: bytes, cuts: Sequence[bytes], seed: int) -> None:
        self.sums = [0] * (len(cuts) + 1)
        self._boundaries = [prefix + cut for cut in cuts]
        self._seed = seed

    def add(self, key: bytes, digest: int) -> None:
        at = bisect_right(self._boundaries, key)
        hashed = xxh3_64_intdigest(digest.to_bytes(8) + key, self._seed)
        self.sums[at] = (self.sums[at] + hashed) % (1 << 64)


def cut_evenly(keys: Sequence[bytes]) -> tuple[bytes, list[bytes]] | None:
    """Divide sorted keys into ``RANGES`` ranges of equal length. Returns the keys' common prefix,
    and for each boundary the shortest suffix that separates the keys on its two sides.

    Asking about ranges costs a round trip. So the result is ``None`` unless that message would be
    less than half as large as a list of the keys.
    """
    if len(keys) < RANGES:
        return None
    shared = _shared_bytes(keys[0], keys[-1])
    places = (len(keys) * number // RANGES for number in range(1, RANGES))
    cuts = [keys[at][shared : _shared_bytes(keys[at - 1], keys[at]) + 1] for at in places]
    size_bytes = shared + sum(map(len, cuts)) + RANGES * RANGE_BYTES
    return (keys[0][:shared], cuts) if 2 * size_bytes < len(keys) * KEY_BYTES else None


def _shared_bytes(lower: bytes, higher: bytes) -> int:
    """The length of the common prefix of two keys."""
    return next((at for at, byte in enumerate(lower) if byte != higher[at]), len(lower))
