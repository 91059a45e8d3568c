"""Consistent hashing: the fixed hash function that puts keys on the ring, and its partitions.

A *position* is an unsigned 64-bit integer on a circle. Keys and virtual nodes are hashed to
positions with the seed of the cluster. So two clusters distribute the same keys differently, and a
client that does not know the seed cannot overload a chosen partition.

Rules:
    - The algorithms never change, because they determine where data on disk belongs. Golden values
      in the tests fix them.
    - Python's built-in hash is never used: it differs between processes.
    - xxh3 is fast, not cryptographic. No hash here authenticates a member or a client.

Sources: Dynamo (DeCandia et al., SOSP 2007) section 4.2 and 6.2, strategy 3: equal partitions.
xxHash, XXH3 64 bits.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from xxhash import xxh3_64_intdigest

POSITION_BITS: Final = 64


position_of: Final[Callable[[bytes, int], int]] = xxh3_64_intdigest
"""``position_of(key, seed)``: the position of a key. ``position_of(key, seed) >>
partition_shift(partitions)`` is its partition. This is the hash function itself, without a Python
wrapper, because every request calls it."""


def partition_shift(partitions: int) -> int:
    """The number of bits by which a position is shifted right to get its partition. Compute it once
    for each ring.

    Raises:
        ValueError: ``partitions`` is not a power of two.
    """
    if partitions < 1 or partitions & (partitions - 1):
        raise ValueError(f"partitions must be a power of two, not {partitions}")
    return POSITION_BITS + 1 - partitions.bit_length()


def partition_of(key: bytes, seed: int, partitions: int) -> int:
    """The partition of a key, 0 to ``partitions`` - 1: the top bits of its position.

    Raises:
        ValueError: ``partitions`` is not a power of two.
    """
    return position_of(key, seed) >> partition_shift(partitions)
