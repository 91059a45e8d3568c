"""A hand-over that would not end in time evicts large cache entries, and nothing else."""

from math import inf

import pytest

from dynamokv.errors import StorageError
from dynamokv.protocol.base import effects as e
from dynamokv.wire import messages as m
from tests.protocol.extensions.eviction.caching import Cache
from tests.protocol.membership.leaving.test_hand_over import stall_copies

pytestmark = pytest.mark.slow

GRACE = 6.0
PAGES, SESSIONS, SMALL = range(160), ["s1", "s2", "s3", "s4", "s5"], ["a", "b", "c", "d", "e"]


def handing_over(*, is_atomic=True, n=1):
    """The first member stays, and its copies make no progress. The others stop."""
    bounds = (10**10,) * (n + 1)
    cache = Cache(is_atomic=is_atomic, bounds=bounds, n=n, partitions=2 * n, grace_period=GRACE)
    cache.fill(PAGES)
    cache.fill(SESSIONS, evict=False, ttl_ms=10**6)
    cache.fill(SMALL, 500)
    go_on = stall_copies(cache.first)
    for one in cache.members[1:]:
        one.feed(e.Manage(10**6, m.ManageRequest(0, 0, 0, m.Management.HAND_OVER, [one.address])))
    return cache, go_on


def readable(cache, keys):
    cache.cluster.run_until(lambda: len(cache.first.state.ring.member_ids) == 1, every=0.1)
    return [key for key in keys if cache.get(key)]


@pytest.mark.parametrize(("is_atomic", "n"), [(True, 1), (False, 2)])
def test_only_large_cache_entries_of_orphans_are_shed(is_atomic, n):
    cache, go_on = handing_over(is_atomic=is_atomic, n=n)
    owned = cache.kept(PAGES)
    assert 0 < len(owned) < len(PAGES)
    cache.run(GRACE / 2)
    go_on()
    assert readable(cache, [*PAGES, *SESSIONS, *SMALL]) == [*owned, *SESSIONS, *SMALL]


def test_a_hand_over_in_time_sheds_nothing():
    cache, go_on = handing_over()
    cache.run(GRACE / 5)
    go_on()
    assert readable(cache, PAGES) == [*PAGES]


def test_shedding_reports_damage_and_ends_with_the_hand_over():
    cache, _ = handing_over()
    leaving = cache.members[1]

    def scan(*_):
        raise StorageError("a damaged table")

    cache.run(GRACE / 5)
    leaving.state.reader.scan = scan
    shedding, late = leaving.core.eviction._shedding, leaving.clock.monotonic() + GRACE / 2
    shedding.begin_if_needed(late)
    shedding.tick(late)  # alone, because other background jobs would meet the damage first
    assert leaving.state.counters["damaged_reads"] == 1
    assert shedding.due < inf
    leaving.core.life.hand_over.stop.callers.clear()
    shedding.tick(shedding.due)
    assert shedding.due == inf
