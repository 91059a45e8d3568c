"""The promises under "Eviction", mostly on real members with a size limit."""

from __future__ import annotations

import itertools
import os
from contextlib import ExitStack, suppress

import pytest

import dynamokv
from dynamokv import Indeterminate, Overloaded
from dynamokv.limits import KiB, MiB
from tests.promises.kinds import KINDS, Everything, Large
from tests.protocol.extensions.eviction.caching import FITTING
from tests.protocol.extensions.eviction.test_policy import alone, read
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.slow

LIMIT = 8 * MiB
KEPT = tuple(it for it in KINDS if it is not Large)


@pytest.fixture(params=["memory_bytes_max", "data_bytes_max"])
def members(request, tmp_path):
    with ExitStack() as stack:
        members = []
        for number in range(3):
            options = {request.param: LIMIT, "request_timeout": SECONDS, "durability": "os"}
            if request.param == "data_bytes_max":
                options["data_dir"] = tmp_path / str(number)
            seeds = [it.address for it in members[:1]]
            members.append(stack.enter_context(dynamokv.join(seeds=seeds, partitions=8, **options)))
        yield members


def test_a_flood_of_cache_entries_evicts_nothing_else(members):
    """What must stay is older than all entries, and is never read meanwhile."""
    first, second, third = members
    keys, names = Everything(first, KEPT).create(), [f"key {it}" for it in range(10)]
    for name in names:
        keys.write(name, 1)
    caches = first.bucket("pages", evict=True), first.atomic("pages", evict=True)
    large = os.urandom(200 * KiB)  # Large values go first.
    first.bucket("pages").put("plain", large)
    first.atomic("pages").put("plain", large)
    first.sets("tags").add("set", large)
    caches[1].put("integer", 2**63 - 1)
    numbers = itertools.count()

    def has_evicted_twice_the_limit():
        number = next(numbers)
        with suppress(Overloaded, Indeterminate):  # On a busy machine, room may come too late.
            caches[number % 2].put(f"page {number}", os.urandom(50 * KiB))
        evicted = sum(it.metrics()["counters"]["evicted"] for it in members)
        return evicted * 50 * KiB > 2 * LIMIT

    with first.lock("job", ttl=600):
        until(has_evicted_twice_the_limit, "the cache turns over", 4 * SECONDS)
        assert second.lock("job").locked()
    for name in names:
        Everything(third, KEPT).expect(name, 1)
    assert [it.get("plain") == large for it in caches] == [True, True]
    assert third.sets("tags").get("set") == {large}
    assert caches[1].get("integer") == 2**63 - 1


@pytest.mark.parametrize("has_rivals", [False, True], ids=["at rest", "beside newer demand"])
def test_busy_values_stay_in_70_percent_of_the_capacity(has_rivals):
    """Among entries that nobody reads, they may rest for nearly 30 seconds. Beside entries that
    are read again, they have to keep their pace."""
    cache, busy = alone(), [f"busy {it}" for it in range(31)]
    cache.fill(busy)
    assert 0.67 < cache.share() < 0.7
    read(cache, busy, 4)
    if not has_rivals:
        cache.run(25)
    for number in range(FITTING):
        cache.put(number)
        if has_rivals:
            read(cache, [number, number, *busy])
    assert cache.count("evicted") > FITTING // 2
    assert cache.kept(busy) == busy


def fill(kv):
    """Until not even a small value fits."""
    for size in (100 * KiB, KiB, 10):
        with pytest.raises(Overloaded) as error:  # noqa: PT012
            for number in range(LIMIT // 100):
                with suppress(Indeterminate):
                    kv.put(f"{size} {number}", os.urandom(size), timeout=2)
        assert error.value.no_room


def test_a_full_ring_reads_and_deletes_every_kind_and_applies_no_refused_write(members):
    first, second, third = members
    keys = Everything(first, KEPT).create()
    keys.write("key", 1)
    fill(first)
    refused = 0
    for kind in Everything(second, KEPT, timeout=1).kinds:
        try:
            kind.write("new", 1)
        except Overloaded:
            refused += 1
            assert type(kind)(third).read("new") is None, kind.name
        except Indeterminate:
            pass  # One owner had some room left.
    assert refused
    Everything(third, KEPT).expect("key", 1)
    with third.lock("job") as lock:
        assert lock.held
    keys.delete("key")
    Everything(second, KEPT).expect("key", None)
