"""A sample is bounded, and the scan goes around the store whatever is in it."""

from functools import partial

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.protocol.extensions.eviction import sampling
from dynamokv.protocol.extensions.eviction.sampling import RowScanner, Sample
from dynamokv.protocol.extensions.eviction.use_times import UseTimes
from dynamokv.records.keys import partition_of
from tests.protocol.extensions.eviction.caching import PAGE_BYTES, Cache

KEYS = range(40)


@pytest.fixture
def cache():
    cache = Cache(is_atomic=False, bounds=(None,), n=1)
    cache.fill(KEYS)
    return cache


def one_turn(scanner):
    pages = []
    while not scanner.turns:
        pages.append([key for key, _ in scanner.page()])
    return pages


@pytest.mark.parametrize(("rows", "size"), [(3, 99 * PAGE_BYTES), (99, 3 * PAGE_BYTES)])
def test_a_turn_has_each_row_once_in_bounded_pages(cache, monkeypatch, rows, size):
    state = cache.first.state
    monkeypatch.setattr(sampling, "STEP_ROWS", rows)
    monkeypatch.setattr(state.read_budget, "page", partial(state.read_budget.page, size_bytes=size))
    pages = one_turn(RowScanner(state.ring, state.reader, state.read_budget))
    assert [key for page in pages for key in page] == sorted(map(cache.row, KEYS))
    assert max(map(len, pages)) == 3


def test_a_damaged_partition_is_passed_over(cache):
    state = cache.first.state
    scan = state.reader.scan

    def damaged_scan(start, end):
        if partition_of(start) <= 2 < partition_of(end):
            raise CorruptionError("block 7 is damaged")
        return scan(start, end)

    state.reader.scan = damaged_scan
    found = [
        key
        for page in one_turn(RowScanner(state.ring, state.reader, state.read_budget))
        for key in page
    ]
    assert found == sorted(row for row in map(cache.row, KEYS) if partition_of(row) != 2)


@pytest.mark.parametrize(("name", "limit"), [("SAMPLE_CANDIDATES", 16), ("SAMPLE_BYTES", 1)])
def test_a_large_store_is_sampled_in_parts(cache, monkeypatch, name, limit):
    monkeypatch.setattr(sampling, name, limit)
    monkeypatch.setattr(sampling, "STEP_ROWS", 1)
    state = cache.first.state
    sample = Sample(
        state.ring,
        state.store,
        state.clock,
        RowScanner(state.ring, state.reader, state.read_budget),
        UseTimes(state.clock, None, 64),
    )
    while not sample.is_complete:
        sample.step(0.0)
    assert sample.select(1.0, with_small=True)
    sampled = sorted(sorted(KEYS, key=cache.row)[:16])
    assert [it.key for it in sample.victims(spares=True)] == [*map(cache.row, sampled[:5])]


def test_a_sample_that_begins_anywhere_counts_each_row_once(cache, monkeypatch):
    state, sizes = cache.first.state, set()
    scanner = RowScanner(state.ring, state.reader, state.read_budget)
    for rows in (1, 2, 3):
        sample = Sample(
            state.ring, state.store, state.clock, scanner, UseTimes(state.clock, None, 64)
        )
        while not sample.is_complete:
            sample.step(0.0)
        sizes.add(sample._read_bytes)
        with monkeypatch.context() as patch:
            patch.setattr(sampling, "STEP_ROWS", rows)
            scanner.page()
    assert sizes == {sum(it.size_bytes for it in sample.marked.values())}
