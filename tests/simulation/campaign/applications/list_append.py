"""Transactions and plain atomic calls that read lists, and append to them.

``checkers/serializability.py`` judges their history. Half of the lists are atomic items. A page is
no snapshot, so it counts as a separate read of each item, also of those that it leaves out.
"""

from contextlib import suppress
from typing import Final

from dynamokv.records.keys import atomic_name
from dynamokv.types import Consistency
from tests.simulation.campaign.applications.transactions import NOT_APPLIED, TransactionUsers
from tests.simulation.campaign.checkers.serializability import Attempt, why_not_serializable

ITEMS: Final = ("item 1", "item 2", "item 3")
KEYS: Final = ("key 1", "key 2", "key 3", *ITEMS)


class Rollback(Exception):
    """The function gives up after its writes. Its reads must still fit into the history."""


class ListAppend(TransactionUsers):
    """All users of the lists in one run."""

    name = "list-append"
    evidence = "calls for lists"

    def __init__(self, world):
        super().__init__(world)
        self._attempts: list[Attempt] = []

    def mix(self):
        return {self._transact: 6, self._get: 1, self._append: 1, self._page: 2}

    def all_keys(self, kv):
        return ((_bucket_of(kv, key), key) for key in KEYS)

    def busiest(self):
        return atomic_name(b"lists", KEYS[0].encode())

    def write(self, at, level=Consistency.QUORUM):
        self.start(at, lambda kv: self._transact(kv, [KEYS[0], self.random.choice(ITEMS)]))

    def read(self, at, level=Consistency.QUORUM):
        self.start(at, lambda kv: self._get(kv, KEYS[0]))

    async def judge(self, kv):
        await self._page(kv)
        final = {key: await bucket.get(key, []) for bucket, key in self.all_keys(kv)}
        if anomaly := why_not_serializable(self._attempts, final):
            self.report(anomaly)

    def _new_attempt(self):
        self._attempts.append(attempt := Attempt(len(self._attempts), self.world.now_ns))
        return attempt

    async def _transact(self, kv, written=()):
        keys = written or self.random.sample(KEYS, self.random.randint(1, 4))
        written = written or [it for it in keys if self.random.random() < 0.6]
        rolls_back, attempt = self.random.random() < 0.1, self._new_attempt()

        async def append(tx):
            nonlocal attempt
            attempt.is_aborted = True
            attempt = self._new_attempt()
            for key in keys:
                lists = tx[_bucket_of(kv, key)]
                attempt.reads[key] = await lists.get(key, [])
                if key in written:
                    await lists.put(key, [*attempt.reads[key], attempt.number])
            if rolls_back:
                raise Rollback
            attempt.appends = written

        try:
            with suppress(Rollback):
                await kv.transact(append)
        except NOT_APPLIED:
            attempt.is_aborted = True
            raise
        attempt.end_ns = self.world.now_ns

    async def _get(self, kv, key=""):
        key, attempt = key or self.random.choice(KEYS), self._new_attempt()
        attempt.reads[key] = await _bucket_of(kv, key).get(key, [])
        attempt.end_ns = self.world.now_ns

    async def _append(self, kv):
        key, attempt = self.random.choice(KEYS), self._new_attempt()
        lists = _bucket_of(kv, key)
        entry = await lists.read(key, [])
        attempt.reads[key], attempt.appends = entry.value, [key]
        try:
            longer = [*entry.value, attempt.number]
            if not await lists.compare_and_set(key, longer, version=entry.version):
                attempt.appends = []
        except NOT_APPLIED:
            attempt.is_aborted = True
            raise
        attempt.end_ns = self.world.now_ns

    async def _page(self, kv):
        attempts, reverse = {it: self._new_attempt() for it in ITEMS}, self.random.random() < 0.5
        page = [it async for it in _bucket_of(kv, ITEMS[0]).items(reverse=reverse)]
        self.world.happened["pages of atomic items"] += 1
        if page != sorted(dict(page).items(), reverse=reverse):
            self.report(f"a page is out of order: {page}")
        for key, attempt in attempts.items():
            attempt.reads[key], attempt.end_ns = dict(page).get(key, []), self.world.now_ns


def _bucket_of(kv, key):
    return kv.atomic("lists").ordered("shelf") if key in ITEMS else kv.atomic("lists")
