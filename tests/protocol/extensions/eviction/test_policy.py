"""Eviction weighs size and use, and busy values stay whatever else arrives."""

import pytest

from dynamokv.protocol.extensions.eviction.policy import BUSY_MS, BUSY_USES
from dynamokv.wire import messages as m
from tests.protocol.extensions.eviction.caching import BYTES_MAX, FITTING, PAGE_BYTES, Cache

LITTLE = BYTES_MAX // 4
BUSY = [f"busy{number}" for number in range(5)]


def alone(bytes_max=BYTES_MAX, **settings):
    return Cache(bounds=(bytes_max,), n=1, **settings)


def read(cache, keys, times=1, via=None):
    for _ in range(times):
        cache.run(0.03)
        for key in keys:
            cache.get(key, via)


def crawl(cache, size, meanwhile=lambda: None):
    """Write new keys until one is refused. Returns the others."""
    keys = []
    while type(cache.ask(cache.writing(key := f"{size}:{len(keys)}", size))) is not m.Failed:
        keys.append(key)
        cache.run(0.005)
        if len(keys) % 16 == 0:
            meanwhile()
    return keys


def test_of_values_that_are_used_alike_the_larger_goes():
    cache = alone()
    cache.put("small", PAGE_BYTES // 8), cache.put("large", 4 * PAGE_BYTES)
    cache.fill_to_start()
    cache.push()
    assert cache.kept(["small", "large"]) == ["small"]


@pytest.mark.slow
def test_a_value_that_was_asked_for_repeatedly_outlasts_a_scan():
    cache = alone()
    read(cache, ["thrice"], 2), read(cache, ["thrice", "once"])
    cache.fill(["thrice", "once", *range(2 * FITTING)])
    assert cache.kept(["thrice", "once"]) == ["thrice"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_atomic", "size", "ring"),
    [(True, 200, "alone"), (True, 600, "one down"), (False, 600, "leases"), (False, 20, "all up")],
)
def test_neither_a_crawler_nor_its_tombstones_push_out_busy_values(is_atomic, size, ring):
    settings = {"leases": {"read_lease": 1.0, "lease_reads_min": 1}, "alone": {"n": 1}}
    bounds = (LITTLE,) * (1 if ring == "alone" else 3)
    cache = Cache(is_atomic=is_atomic, bounds=bounds, **settings.get(ring, {}))
    if ring == "one down":
        cache.cluster.kill(cache.members.pop(1))
    cache.fill(BUSY)
    cache.run(2.5)
    read(cache, BUSY, BUSY_USES, cache.members[-1])
    crawl(cache, size, lambda: read(cache, BUSY, via=cache.members[-1]))
    cache.run(2.0)
    assert cache.count("evicted")
    assert cache.kept(BUSY) == BUSY


def busy_among_tombstones():
    cache = alone(LITTLE)
    cache.fill(BUSY)
    read(cache, BUSY, BUSY_USES)
    crawl(cache, 600)
    assert cache.kept(BUSY) == BUSY
    return cache


@pytest.mark.slow
def test_busy_values_make_room_for_unmarked_ones():
    cache = busy_among_tombstones()
    cache.fill(range(4), evict=False)
    assert len(cache.kept(BUSY)) < len(BUSY)


@pytest.mark.slow
def test_a_value_is_busy_only_while_it_is_read():
    cache = busy_among_tombstones()
    cache.run(BUSY_MS / 1000 + 2)
    assert cache.kept(BUSY) != BUSY


@pytest.mark.slow
def test_a_cache_of_busy_values_takes_new_ones():
    cache = alone()
    old = cache.fill_to_start()
    read(cache, old, BUSY_USES)
    cache.fill(range(FITTING // 2))
    assert len(cache.kept(range(FITTING))) >= 3
    assert len(cache.kept(old)) > len(old) * 2 / 3


@pytest.mark.slow
def test_values_whose_reads_have_stopped_give_way_to_those_in_demand():
    cache, new = alone(), list(range(FITTING // 2))
    read(cache, cache.fill_to_start(), BUSY_USES)
    cache.run(2.0)
    for _ in range(BUSY_USES - 1):
        for key in new:
            cache.get(key) or cache.put(key)
        cache.run(0.03)
    assert cache.kept(new) == new


@pytest.mark.slow
def test_small_values_do_not_empty_the_cache_for_their_like():
    cache = alone(LITTLE, tombstone_grace=5.0)
    keys = crawl(cache, 20)
    assert len(keys) * 2 / 3 < len(cache.kept(keys)) < len(keys)
    cache.run(30.0)
    cache.put("after the collection", 20)


@pytest.mark.slow
def test_a_cache_of_small_values_follows_when_larger_ones_come():
    cache = alone(LITTLE, tombstone_grace=5.0)
    crawl(cache, 200)
    cache.put("at once", PAGE_BYTES // 2)
    pages = list(range(8))
    for _ in range(20):
        for key in pages:
            cache.get(key) or cache.ask(cache.writing(key))
        cache.run(2.0)
    assert cache.kept(pages) == pages
