"""A bucket of people, with a unique index of their addresses, and an index by city and age.

The *resident* keeps its city and age. The indexes are created beside the writers.

Rules:
    - A query shows only matching items, in order, and none whose write was refused. It never
      misses the resident.
    - No two people have one address, also of those who were written before the index existed.
    - ``check_index`` never finds a fault in a ready index, nor ``create_index`` in its function.
    - At the end, the stored entries are exactly those of the items, and expire after them. Entries
      are read as ``docs/formats`` describes them.
"""

from functools import partial
from itertools import count
from math import inf
from typing import Final

from dynamokv import Index, IndexNotReady, UsageError, sort_key
from tests.simulation.campaign.applications.transactions import NOT_APPLIED, TransactionUsers
from tests.simulation.campaign.tasks import pause

PEOPLE: Final = ("ada", "bob", "eve", "joe")
RESIDENT: Final = "resident"
KEYS: Final = (*PEOPLE, RESIDENT)
PARTITION_KEYS: Final = {"address": ("a", "b", "c", "d"), "city": ("Oslo", "Rome")}
INDEXES: Final = (
    Index("city", lambda it: (it["city"], it["age"])),
    Index("address", lambda it: it["address"], unique=True),
)

SHORT_TTL, LONG_TTL = 0.5, 86_400.0
MARGIN_SECONDS: Final = 5.0
"""An entry outlives its item by this much. Wrong clocks differ by more, and so get no ttl."""


class IndexUsers(TransactionUsers):
    """All users of that bucket in one run."""

    name = "indexes"
    evidence = "calls of an indexed bucket"

    def __init__(self, world):
        super().__init__(world)
        self._ttls = (None,) if self.wrong_clocks else (None, None, SHORT_TTL, LONG_TTL)
        self._numbers, self._refused, self._has_resident = count(), set(), False
        self._are_ready = False

    def begin(self):
        if host := self.some_host():
            self.start(host.process, self._create)
        super().begin()

    def start(self, at, job):
        super().start(at, partial(self._minding_refusals, job))

    async def _minding_refusals(self, job, kv):
        try:
            await job(kv)
        except IndexNotReady:
            self.world.happened["calls of indexes that were not ready"] += 1
        except UsageError as error:
            self.report(f"a call is refused: {error}")

    async def _create(self, kv, timeout=1.0):
        for index in INDEXES:
            await _people(kv).create_index(index, timeout=timeout)
        self._are_ready = True

    def mix(self):
        writes = {self._put: 7, self._delete: 1, self._expire: 1, self._swap: 1}
        return writes | {
            self._query: 3,
            self._repair: 1,
            self._create: 1 if self._are_ready else 10,
        }

    def all_keys(self, kv):
        return ((_people(kv), key) for key in KEYS)

    def _person(self, key):
        choice = self.random.choice
        return {
            "number": next(self._numbers),
            "address": choice((*PARTITION_KEYS["address"], None)) if key in PEOPLE else None,
            "city": "Rome" if key == RESIDENT else choice(PARTITION_KEYS["city"]),
            "age": 1 if key == RESIDENT else choice((1, 2)),
        }

    async def _put(self, kv):
        key, ttl = self.random.choice(KEYS), self.random.choice(self._ttls)
        person = self._person(key)
        try:
            await _people(kv).put(key, person, ttl=LONG_TTL if ttl and key == RESIDENT else ttl)
        except (*NOT_APPLIED, UsageError):
            self._refused.add(person["number"])
            raise
        self._has_resident |= key == RESIDENT

    async def _delete(self, kv):
        await _people(kv).delete(self.random.choice(PEOPLE))

    async def _expire(self, kv):
        await _people(kv).expire(self.random.choice(PEOPLE), self.random.choice(self._ttls))

    async def _swap(self, kv):
        async def swap(tx, keys):
            people = tx[_people(kv)]
            found = [await people.pop(it) for it in keys]
            for key, person in zip(keys, reversed(found), strict=True):
                if person:
                    await people.put(key, person)

        await kv.transact(swap, self.random.sample(PEOPLE, 2))

    async def _repair(self, kv):
        index = self.random.choice(INDEXES)
        was_ready = self._are_ready
        found = await _people(kv).check_index(index.name, repair=True)
        self.world.happened["indexes checked beside writers"] += 1
        if found.duplicates or (was_ready and (found.missing or found.stale)):
            self.report(f"all writers keep {index}, but its check gives {found}")

    async def _query(self, kv):
        index = self.random.choice(INDEXES).name
        await self._matches(kv, index, self.random.choice(PARTITION_KEYS[index]))

    async def _matches(self, kv, index, wanted):
        """The keys that a query shows."""
        needs_resident = self._has_resident and wanted == "Rome"
        found = [it async for it in _people(kv).query(index, wanted)]
        self.world.happened["matches of queries"] += len(found)
        keys, order = [it.key for it in found], [(it.value["age"], it.key) for it in found]
        if any(it.value[index] != wanted or it.value["number"] in self._refused for it in found):
            self.report(f"a query for {wanted!r} shows a wrong item: {found}")
        if order != sorted({*order}):
            self.report(f"a query for {wanted!r} is out of order: {found}")
        if needs_resident and RESIDENT not in keys:
            self.report(f"a query for {wanted!r} misses the resident: {found}")
        return keys

    async def judge(self, kv):
        await self._create(kv, timeout=None)
        await pause(SHORT_TTL)
        items = {key: it for key in KEYS if (it := await _people(kv).read(key)).version}
        await self._compare(kv, items, "address")
        await self._compare(kv, items, "city")

    async def _compare(self, kv, items, index):
        """Compare the entries and the queries of an index with the items."""
        for wanted in PARTITION_KEYS[index]:
            expected = [key for key, it in items.items() if it.value[index] == wanted]
            entries = kv.atomic("dynamokv.indexes").ordered(sort_key("people", index, wanted))
            stored = []
            async for name in entries.keys():
                entry = await entries.read(name)
                if entry.version and (inf if entry.ttl is None else entry.ttl) > MARGIN_SECONDS:
                    stored.append(key := entry.value.decode())
                    if key in items and items[key].ttl is None and entry.ttl:
                        self.report(f"{key} does not expire, but its entry does: {entry}")
            lists = expected, stored, await self._matches(kv, index, wanted)
            if len({tuple(sorted(it)) for it in lists}) > 1:
                self.report(f"the items, entries and matches of {wanted!r} differ: {lists}")


def _people(kv):
    return kv.atomic("people", indexes=INDEXES)
