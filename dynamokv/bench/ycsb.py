"""The core workloads of the Yahoo! Cloud Serving Benchmark (Cooper et al., SoCC 2010).

Proportions and key distributions are YCSB's. A record is one value instead of ten fields, so an
update writes all of it. Each value ends with a checksum of its key and its other bytes. So every
read detects a missing, damaged or misplaced value, whoever wrote it, but not a stale one.
"""

from __future__ import annotations

import itertools
import random
import zlib
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import Any, Final, Protocol

from xxhash import xxh32_digest

from dynamokv.bench.load import Load

WORKLOADS: Final = {
    "A": {"read": 50, "update": 50},
    "B": {"read": 95, "update": 5},
    "C": {"read": 100},
    "D": {"read": 95, "insert": 5},
    "F": {"read": 50, "read-modify-write": 50},
}
"""The percentage of each operation. Workload E is missing, because it needs ordered scans."""

P99_TARGETS_MS: Final = {"read": 10, "update": 50, "insert": 50, "read-modify-write": 50}
RECORD_BYTES: Final = 1000
CHECKSUM_BYTES: Final = 4

SKEW: Final = 0.99
ZETA_OF_SKEW: Final = -99.423513
"""Riemann's zeta function at ``SKEW``."""

RANKS: Final = 10**10
"""YCSB draws from this many ranks, and hashes them to the records. So the most popular record gets
about 4 % of the calls, however many records there are."""


class WrongValue(Exception):
    """A read returned a different value than was written."""


class Binding(Protocol):
    """The calls of a store that the workloads need."""

    def get(self, key: str, /) -> Awaitable[Any]:
        """Return the value, or None."""

    def put(self, key: str, value: bytes, /) -> Awaitable[object]:
        """Insert or replace the value."""

    def modify(self, key: str, change: Callable[[Any], bytes], /) -> Awaitable[object]:
        """Read the value, and write ``change(value)``. As in YCSB, this need not be atomic."""


class RingBinding:
    """The binding of an asyncio store or bucket of dynamokv."""

    def __init__(self, store: Any) -> None:
        self.get, self.put, self._read = store.get, store.put, store.read

    async def modify(self, key: str, change: Callable[[Any], bytes]) -> None:
        """Read the value, and put the changed value with the context of that read."""
        entry = await self._read(key)
        await self.put(key, change(entry.value), context=entry.context)


class YcsbLoad(Load):
    """One process's load of a workload, on a store that has ``initial_records(range(records))``."""

    def __init__(
        self, store: Binding, workload: str, records: int, size: int = RECORD_BYTES
    ) -> None:
        self._store, self._records, self._size = store, records, size
        self._inserted: list[str] = []
        self._new_numbers = itertools.count(random.getrandbits(63))  # Other processes insert too.
        self._rank = zipfian(records if workload == "D" else RANKS)
        mix = list(Counter(WORKLOADS[workload]).elements()) * 10
        random.shuffle(mix)
        calls = {
            "read": self._read,
            "update": self._update,
            "insert": self._insert,
            "read-modify-write": self._modify,
        }
        super().__init__(calls, self._recent_key if workload == "D" else self._popular_key, mix)

    def _popular_key(self) -> str:
        return _key(zlib.crc32(self._rank().to_bytes(8)) % self._records)

    def _recent_key(self) -> str:
        """YCSB's distribution "latest". A process knows only its own acknowledged inserts."""
        index = len(self._inserted) - 1 - self._rank()
        return self._inserted[index] if index >= 0 else _key(self._records + index)

    async def _read(self, key: str) -> None:
        _check(key, await self._store.get(key))

    async def _update(self, key: str) -> None:
        await self._store.put(key, _new_value(key, self._size))

    async def _insert(self, key: str) -> None:
        key = _key(next(self._new_numbers))
        await self._update(key)
        self._inserted.append(key)
        self._rank = zipfian(self._records + len(self._inserted))

    async def _modify(self, key: str) -> None:
        await self._store.modify(key, partial(self._changed, key))

    def _changed(self, key: str, value: object) -> bytes:
        _check(key, value)
        return _new_value(key, self._size)


def initial_records(
    numbers: Iterable[int], size: int = RECORD_BYTES
) -> Iterator[tuple[str, bytes]]:
    """The keys and values to store before a workload runs."""
    return ((key, _new_value(key, size)) for key in map(_key, numbers))


def zipfian(count: int) -> Callable[[], int]:
    """A function that draws ranks below ``count`` by Zipf's law, in constant time.

    The method is from Gray et al., "Quickly Generating Billion-Record Synthetic Databases", 1994.
    """
    power = 1 - SKEW
    # The sum of all ranks' weights, by the Euler-Maclaurin formula.
    total = ZETA_OF_SKEW + count**power / power + count**-SKEW / 2
    first_two = 1 + 2**-SKEW
    slope = (1 - (2 / count) ** power) / (1 - first_two / total)

    def draw() -> int:
        uniform = random.random()
        if uniform * total < first_two:
            rank = int(uniform * total)
        else:
            rank = int(count * (1 - slope * (1 - uniform)) ** (1 / power))
        return rank if rank < count else count - 1

    return draw


def _key(number: int) -> str:
    return f"user{number}"


def _new_value(key: str, size: int) -> bytes:
    body = random.randbytes(size - CHECKSUM_BYTES)
    return body + xxh32_digest(key.encode() + body)


def _check(key: str, value: object) -> None:
    if not isinstance(value, bytes) or (
        xxh32_digest(key.encode() + value[:-CHECKSUM_BYTES]) != value[-CHECKSUM_BYTES:]
    ):
        raise WrongValue(f"a read of {key} returned {value!r:.60}, which was not written to it")
