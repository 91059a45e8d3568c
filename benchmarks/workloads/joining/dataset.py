"""The values that ``joining`` and its parts store, and a load that checks what it reads."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from random import Random
from typing import Any, Final

from xxhash import xxh3_64_intdigest

from benchmarks.harness.calls import VALUE_BYTES
from dynamokv import DistributedKVStore
from dynamokv.bench.load import Load
from dynamokv.bench.ycsb import WrongValue

BATCH: Final = 1000

_NOISE: Final = Random(0).randbytes(16 << 20)
"""Values are slices of this. Neighbours in a block or a file hardly ever overlap."""


def value_of(key: str) -> bytes:
    start = xxh3_64_intdigest(key.encode()) % (len(_NOISE) - VALUE_BYTES)
    return _NOISE[start : start + VALUE_BYTES]


def batches(count: int) -> Iterator[dict[str, bytes]]:
    for first in range(0, count, BATCH):
        keys = [f"key-{number}" for number in range(first, min(count, first + BATCH))]
        yield {key: value_of(key) for key in keys}


def load_redis(client: Any, count: int) -> None:
    for batch in batches(count):
        client.mset(batch)


class CheckedLoad(Load):
    """Puts that append a version to a key's value, and gets that must see each acknowledged put.

    A key has at most one put in flight; another put of that key is made as a get. A failed put may
    still take effect later, so its key is only read from then on.
    """

    def __init__(self, store: DistributedKVStore, keys: int) -> None:
        super().__init__({"put": self.put, "get": self.get}, keys)
        self._store = store
        self._acknowledged = Counter[str]()
        self._read_only: set[str] = set()

    async def put(self, key: str) -> None:
        if key in self._read_only:
            return await self.get(key)
        self._read_only.add(key)
        await self._store.put(key, value_of(key) + b"%d" % (self._acknowledged[key] + 1))
        self._acknowledged[key] += 1
        self._read_only.remove(key)

    async def get(self, key: str) -> None:
        acknowledged, value = self._acknowledged[key], await self._store.get(key)
        if value is None:
            raise WrongValue(f"{key} has no value")
        if (version := int(value[VALUE_BYTES:] or 0)) < acknowledged:
            raise WrongValue(f"{key} has version {version}, but {acknowledged} was acknowledged")

    async def check_written(self) -> None:
        """Read each key that was put."""
        for key in self._acknowledged:
            await self.get(key)
