"""YCSB's workloads, on a dictionary: their operations, their keys, and the check of values."""

import asyncio
import bisect
import random
from collections import Counter, defaultdict
from unittest.mock import AsyncMock

import pytest

from dynamokv.bench import ycsb


@pytest.fixture(autouse=True)
def seeded(monkeypatch):
    monkeypatch.setattr(ycsb, "random", random.Random(0))


class Dictionary:
    def __init__(self):
        self.values = dict(ycsb.initial_records(range(1000), 20))
        self.reads = Counter()

    async def get(self, key):
        self.reads[key] += 1
        return self.values.get(key)

    async def put(self, key, value):
        await asyncio.sleep(0)
        self.values[key] = value

    async def modify(self, key, change):
        await self.put(key, change(await self.get(key)))

    def thousand_calls(self, workload):
        return asyncio.run(ycsb.YcsbLoad(self, workload, 1000, 20).offer(64_000, 1 / 64))


@pytest.mark.parametrize(
    ("workload", "operations"),
    [
        ("A", {"read": 500, "update": 500}),
        ("B", {"read": 950, "update": 50}),
        ("C", {"read": 1000}),
        ("D", {"read": 950, "insert": 50}),
        ("F", {"read": 500, "read-modify-write": 500}),
    ],
)
def test_a_workload_has_the_published_proportions(workload, operations):
    store = Dictionary()
    outcomes = store.thousand_calls(workload)
    assert {kind: counts.total() for kind, counts in outcomes.histograms.items()} == operations
    assert Counter(map(len, store.values.values())) == {20: 1000 + operations.get("insert", 0)}


@pytest.mark.parametrize("count", [1, 2, 3, 1000])
def test_ranks_follow_zipfs_law(count):
    draw = ycsb.zipfian(count)
    ranks = [draw() for _ in range(10_000)]
    weights = [rank**-0.99 for rank in range(1, count + 1)]
    assert set(ranks) <= set(range(count))
    for first in (1, 2, 100):
        share = sum(rank < first for rank in ranks) / len(ranks)
        assert share == pytest.approx(sum(weights[:first]) / sum(weights), abs=0.025)


def test_the_most_popular_record_gets_four_percent_of_the_calls():
    store = Dictionary()
    store.thousand_calls("C")
    assert 25 < max(store.reads.values()) < 55


@pytest.mark.asyncio
async def test_d_prefers_the_latest_records():
    store = Dictionary()
    initial = set(store.values)
    load = ycsb.YcsbLoad(store, "D", 1000, 20)
    load.start_closed_loop(1)
    for _ in range(300):
        await asyncio.sleep(0)
    assert not (await load.stop()).errors
    assert sum(store.reads[key] for key in initial) < 0.6 * store.reads.total()


@pytest.mark.parametrize(
    "spoil",
    [lambda value: None, lambda value: value[1:], lambda _: next(ycsb.initial_records([-1]))[1]],
    ids=["missing", "damaged", "of another key"],
)
def test_every_read_checks_its_value(spoil):
    store = Dictionary()
    store.values = {key: spoil(value) for key, value in store.values.items()}
    assert store.thousand_calls("F").errors == {"WrongValue": 1000}


class Conversations:
    """Two sorted lists, of which the second is short. ``page`` cuts a scan out of one."""

    def __init__(self, page=lambda rows, at, limit: rows[at : at + limit]):
        self.rows, self.limits, self.page = defaultdict(list), set(), page
        asyncio.run(ycsb.load_posts(self, range(1200), 20))

    async def post(self, conversation, records):
        for record in records.items():
            bisect.insort(self.rows[conversation], record)

    async def scan(self, conversation, start, limit):
        self.limits.add(limit)
        rows = self.rows[conversation]
        return self.page(rows, bisect.bisect(rows, (start,)), limit)

    def calls(self, count, may_miss=False):
        load = ycsb.YcsbLoad(self, "E", 1200, 20, may_miss=may_miss)
        return asyncio.run(load.offer(64 * count, 1 / 64))


def test_e_scans_up_to_a_hundred_records_among_its_inserts():
    store = Conversations()
    counts = {kind: it.total() for kind, it in store.calls(1000).histograms.items()}
    assert counts == {"scan": 950, "insert": 50}
    assert store.limits == set(range(1, 101))
    assert (len(store.rows), sum(map(len, store.rows.values()))) == (2, 1250)


WRONG_PAGES = {
    "short": lambda rows, at, limit: rows[at:][: limit - 1],
    "long": lambda rows, at, limit: rows[at:][: limit + 1],
    "late": lambda rows, at, limit: rows[at + 1 :][:limit],
    "gaps": lambda rows, at, limit: rows[at::2][:limit],
    "repeats": lambda rows, at, limit: [rows[at], *rows[at:]][:limit],
    "reversed": lambda rows, at, limit: rows[at:][:limit][::-1],
    "damaged": lambda rows, at, limit: [(key, value[1:]) for key, value in rows[at:][:limit]],
}


@pytest.mark.parametrize("fault", WRONG_PAGES)
def test_a_scan_checks_its_page(fault):
    assert Conversations(WRONG_PAGES[fault]).calls(20).errors["WrongValue"] > 10


@pytest.mark.parametrize("fault", WRONG_PAGES)
def test_a_weak_level_excuses_only_the_gaps_of_a_page(fault):
    outcomes = Conversations(WRONG_PAGES[fault]).calls(20, may_miss=True)
    is_gap = fault in ("short", "late", "gaps")
    assert (outcomes.missed > 10, bool(outcomes.errors)) == (is_gap, not is_gap)


@pytest.mark.parametrize(("value", "missed"), [(None, 20), (b"damaged", 0)])
def test_a_weak_level_excuses_only_a_missing_value(value, missed):
    load = ycsb.YcsbLoad(AsyncMock(**{"get.return_value": value}), "C", 9, may_miss=True)
    outcomes = asyncio.run(load.offer(64 * 20, 1 / 64))
    assert (outcomes.missed, outcomes.errors.total()) == (missed, 20 - missed)


def test_a_ring_modifies_with_the_context_of_its_read():
    store = AsyncMock(**{"read.return_value.value": b"a", "read.return_value.context": b"seen"})
    asyncio.run(ycsb.RingBinding(store).modify("key", bytes.upper))
    store.put.assert_awaited_once_with("key", b"A", context=b"seen")
