"""The core workloads of the Yahoo! Cloud Serving Benchmark (Cooper et al., SoCC 2010).

Proportions and key distributions are YCSB's. A record is one value instead of ten fields, so an
update writes all of it. Each value ends with a checksum of its key and its other bytes. So every
read detects a missing, damaged or misplaced value, whoever wrote it, but not a stale one.

Workload E models threaded conversations, and has records of its own. Each conversation is stored
under one partition key, so a scan stops at the end of its conversation. Inserts land between the
initial records.
"""

from __future__ import annotations

import itertools
import random
import zlib
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Any, Final, Protocol

from xxhash import xxh32_digest

from dynamokv.bench.load import Load

WORKLOADS: Final = {
    "A": {"read": 50, "update": 50},
    "B": {"read": 95, "update": 5},
    "C": {"read": 100},
    "D": {"read": 95, "insert": 5},
    "E": {"scan": 95, "insert": 5},
    "F": {"read": 50, "read-modify-write": 50},
}
"""The percentage of each operation."""

MIXES: Final = WORKLOADS | {"B99": {"read": 99, "update": 1}}
"""YCSB's workloads, and a variant of B with fewer writes."""

P99_TARGETS_MS: Final = {
    "read": 10,
    "scan": 50,
    "update": 50,
    "insert": 50,
    "read-modify-write": 50,
}
"""The latency that 99 % of each operation's calls should stay within."""

RECORD_BYTES: Final = 1000
CHECKSUM_BYTES: Final = 4

SCAN_RECORDS_MAX: Final = 100
"""As in YCSB, the length of a scan is uniform from 1 to this."""

CONVERSATION_RECORDS: Final = 1000
"""The records in one conversation. They are so many that only one scan in twenty is cut short by
the end of its conversation."""

INSERTED: Final = "+"
"""Workload E inserts under the key of an initial record, followed by this mark and a number."""

SKEW: Final = 0.99
ZETA_OF_SKEW: Final = -99.423513
"""Riemann's zeta function at ``SKEW``."""

RANKS: Final = 10**10
"""YCSB draws one of this many popularity ranks, and hashes the rank to choose a record. So the most
popular record gets about 4 % of the calls, however many records there are."""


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

    def post(self, conversation: str, records: Mapping[str, bytes], /) -> Awaitable[object]:
        """Insert records that can be scanned. Their keys begin with ``conversation``."""

    def scan(self, conversation: str, start: str, limit: int, /) -> Awaitable[list[Any]]:
        """Return pairs of key and value in the order of their keys, from ``start`` on."""


class RingBinding:
    """A ``Binding`` for an asyncio store or bucket of dynamokv. Every write gets this ``ttl``."""

    def __init__(self, store: Any, ttl: float | None = None) -> None:
        self.get = store.get
        self._read = store.read
        self.put: Any = store.put if ttl is None else partial(store.put, ttl=ttl)
        self._store = store
        self._ttl = ttl

    async def modify(self, key: str, change: Callable[[Any], bytes]) -> None:
        """Read the value, and put the changed value with the context of that read."""
        entry = await self._read(key)
        await self.put(key, change(entry.value), context=entry.context)

    async def post(self, conversation: str, records: Mapping[str, bytes]) -> None:
        """Put the records into the conversation's ordered bucket."""
        bucket = self._store.ordered(conversation)
        await bucket.batch_put(records, ttl=self._ttl)

    async def scan(self, conversation: str, start: str, limit: int) -> list[Any]:
        """Read one page of that bucket."""
        page = self._store.ordered(conversation).items(start=start, limit=limit)
        return [item async for item in page]


class YcsbLoad(Load):
    """One process's load of a workload.

    The store must already contain ``initial_records(range(records))``. For workload E, it must
    contain the records that ``load_posts`` writes instead. ``may_miss`` says that the store's reads
    need not see every write. A missing record is then counted, and is not an error.
    """

    def __init__(
        self,
        store: Binding,
        workload: str,
        records: int,
        size: int = RECORD_BYTES,
        *,
        may_miss: bool = False,
    ) -> None:
        self._may_miss = may_miss
        self._store = store
        self._records = records
        self._size = size
        self._inserted: list[str] = []
        self._new_numbers = itertools.count(random.getrandbits(63))  # Other processes insert too.
        self._rank = zipfian(records if workload == "D" else RANKS)
        mix = list(Counter(MIXES[workload]).elements()) * 10  # 1,000 calls in these proportions
        random.shuffle(mix)
        calls = {
            "read": self._read,
            "update": self._update,
            "insert": self._post if workload == "E" else self._insert,
            "scan": self._scan,
            "read-modify-write": self._modify,
        }
        choose_key = self._recent_key if workload == "D" else self._popular_key
        # ``Load`` makes the calls in the order of ``mix``, and counts results in ``_outcomes``.
        super().__init__(calls, among=choose_key, mix=mix)

    def _popular_key(self) -> str:
        return _key(self._popular_number())

    def _popular_number(self) -> int:
        return zlib.crc32(self._rank().to_bytes(8)) % self._records

    def _recent_key(self) -> str:
        """Choose a key by YCSB's distribution "latest", which prefers the newest records. Of the
        inserted records, a process knows only those that it has inserted itself."""
        index = len(self._inserted) - 1 - self._rank()
        return self._inserted[index] if index >= 0 else _key(self._records + index)

    async def _read(self, key: str) -> None:
        self._check_read(key, await self._store.get(key))

    def _check_read(self, key: str, value: object) -> None:
        if value is None and self._may_miss:
            self._outcomes.missed += 1
        else:
            _check(key, value)

    async def _update(self, key: str) -> None:
        await self._store.put(key, _new_value(key, self._size))

    async def _insert(self, key: str) -> None:
        key = _key(next(self._new_numbers))
        await self._update(key)
        self._inserted.append(key)
        self._rank = zipfian(self._records + len(self._inserted))

    async def _post(self, _: str) -> None:
        number = random.randrange(self._records)
        key = f"{_post_key(number)}{INSERTED}{next(self._new_numbers)}"
        await self._store.post(_conversation(number), {key: _new_value(key, self._size)})

    async def _scan(self, _: str) -> None:
        first = self._popular_number()
        limit = random.randint(1, SCAN_RECORDS_MAX)
        end = min(self._records, first - first % CONVERSATION_RECORDS + CONVERSATION_RECORDS)
        found = await self._store.scan(_conversation(first), _post_key(first), limit)
        for key, value in found:
            _check(key, value)
        numbers = range(first, end)
        keys = [key for key, _ in found]
        if fault := _scan_fault(numbers, limit, keys):
            if not (self._may_miss and _has_only_gaps(numbers, limit, keys)):
                raise WrongValue(fault)
            self._outcomes.missed += 1

    async def _modify(self, key: str) -> None:
        await self._store.modify(key, partial(self._changed, key))

    def _changed(self, key: str, value: object) -> bytes:
        self._check_read(key, value)
        return _new_value(key, self._size)


def initial_records(
    numbers: Iterable[int], size: int = RECORD_BYTES
) -> Iterator[tuple[str, bytes]]:
    """The keys and values to store before a workload runs."""
    return ((key, _new_value(key, size)) for key in map(_key, numbers))


async def load_posts(store: Binding, numbers: range, size: int = RECORD_BYTES) -> None:
    """Store one batch of the initial records of workload E."""
    for conversation, same in itertools.groupby(numbers, _conversation):
        await store.post(conversation, {key: _new_value(key, size) for key in map(_post_key, same)})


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


def _conversation(number: int) -> str:
    return f"conversation{number // CONVERSATION_RECORDS}:"


def _post_key(number: int) -> str:
    return f"{_conversation(number)}{number:010}"


def _new_value(key: str, size: int) -> bytes:
    body = random.randbytes(size - CHECKSUM_BYTES)
    return body + xxh32_digest(key.encode() + body)


def _check(key: str, value: object) -> None:
    if not isinstance(value, bytes) or (
        xxh32_digest(key.encode() + value[:-CHECKSUM_BYTES]) != value[-CHECKSUM_BYTES:]
    ):
        raise WrongValue(f"a read of {key} returned {value!r:.60}, which was not written to it")


def _scan_fault(numbers: range, limit: int, keys: list[str]) -> str:
    """Describe what is wrong with the keys of a scan, or return an empty string. The scan must
    return the initial records with these ``numbers``, and may return records that were inserted
    between them. The keys must be in order, and stop at ``limit``."""
    initial = set(map(_post_key, numbers[:limit]))
    expected = sorted(initial.union(key for key in keys if key.partition(INSERTED)[0] in initial))
    for key, due in itertools.zip_longest(keys, expected[:limit]):
        if key != due:
            return f"a scan of {limit} from {expected[0]} had {key} in place of {due}"
    return ""


def _has_only_gaps(numbers: range, limit: int, keys: list[str]) -> bool:
    """Whether a scan's keys are distinct, in order, and within its range and its limit."""
    first = _post_key(numbers[0])
    last = _post_key(numbers[-1])
    within = {key for key in keys if first <= key.partition(INSERTED)[0] <= last}
    return keys == sorted(within)[:limit]
