"""The keys of the large ring, and the value of each of their versions."""

from __future__ import annotations

import random
from typing import Final

from dynamokv.limits import MiB

DELETED: Final = 0
"""The version of a key without a value."""

POOL_BYTES: Final = 4 * MiB
"""Values are slices of this much noise. Those in one block rarely overlap, so none compresses."""


def key_of(number: int) -> str:
    return f"user:{number:012d}"


class Values:
    """Generates values of one size, at the cost of one copy each."""

    def __init__(self, size_bytes: int) -> None:
        self.size_bytes = size_bytes
        self._pool = random.Random(0).randbytes(POOL_BYTES + size_bytes)

    def of(self, number: int, version: int) -> bytes | None:
        start = (number * 2_654_435_761 + version * 1_000_003) % POOL_BYTES
        return None if version == DELETED else self._pool[start : start + self.size_bytes]
