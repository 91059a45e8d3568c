"""Bloom filter of an SSTable: tells whether a key is certainly absent, without reading a block.

A register-blocked Bloom filter (Putze, Sanders and Singler, "Cache-, Hash- and Space-Efficient
Bloom Filters", WEA 2007). All bits of a key are in one word of 64 bits, so a check is one array
access and one ``&`` with the key's *mask*, a word that has the key's bits set. That costs a few
more false positives than a classic filter, and saves most of the time. Words are stored inverted:
all bits start set, and adding a key clears its bits. So a bit of the key's mask that is still set
means "absent", without a comparison.

The choice of hash, word and mask is part of the disk format and must never change.
"""

from __future__ import annotations

import sys
from array import array
from collections.abc import Iterable
from functools import cache
from typing import Final

from xxhash import xxh3_64_intdigest

from dynamokv.errors import CorruptionError

key_hash = xxh3_64_intdigest
"""The 64-bit hash of a key. Not Python's ``hash``, which differs between processes."""

WORD_BITS: Final = 64
MASK_SHIFT: Final = 52
"""The upper 12 bits of a hash choose one of 4,096 masks. The whole hash, modulo the number
of words, chooses the word."""

MASK_BITS: Final = 5
"""Bits per mask. Five is best for 10 to 14 bits per key, with words of this size."""

_EVERY: Final = (1 << WORD_BITS) - 1

OPEN: Final = array("Q", [0])
"""The words of a filter that accepts every key."""


@cache
def masks() -> tuple[int, ...]:
    """The five bits to check, for each value of a hash's upper bits.

    To compute mask ``i``, encode ``i`` as two bytes, and hash them with xxh3-64. Read the hash as
    digits to base 64, lowest first. The first five distinct digits are the positions of the mask's
    bits. If there are fewer, the digits for ``i + 4096`` follow, and so on.
    """
    return tuple(_mask(i) for i in range(1 << WORD_BITS - MASK_SHIFT))


@cache
def _keeps() -> tuple[int, ...]:
    """The complement of each mask."""
    return tuple(_EVERY ^ mask for mask in masks())


def _mask(i: int) -> int:
    mask = 0
    while True:
        digits = xxh3_64_intdigest(i.to_bytes(2, "big"))
        for _ in range(10):  # a hash has ten whole digits of 6 bits
            mask |= 1 << (digits & 63)
            if mask.bit_count() == MASK_BITS:
                return mask
            digits >>= 6
        i += 4096


def build(hashes: Iterable[int], count: int, bits: int) -> array[int]:
    """Build a filter for ``count`` hashes, with ``bits`` bits per key. With 0 bits: ``OPEN``."""
    if not bits or not count:
        return OPEN
    size = -(-count * bits // WORD_BITS)  # the number of words, rounded up
    keep = _keeps()
    words = [_EVERY] * size
    for hash in hashes:
        words[hash % size] &= keep[hash >> MASK_SHIFT]
    return array("Q", words)


def encode(words: array[int]) -> bytes:
    """Encode the words, big-endian."""
    return _big_endian(words).tobytes()


def decode(payload: bytes) -> array[int]:
    """Decode the words.

    Raises:
        CorruptionError: the payload is empty, or not a multiple of the word size.
    """
    words = array("Q")
    if not payload or len(payload) % words.itemsize:
        raise CorruptionError(f"invalid Bloom filter size in SSTable: {len(payload)} bytes")
    words.frombytes(payload)
    return _big_endian(words)


def _big_endian(words: array[int]) -> array[int]:
    if sys.byteorder == "little":
        words = words[:]
        words.byteswap()
    return words
