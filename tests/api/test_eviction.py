"""Real members with a bound, used as a cache."""

import contextlib
import itertools
import os

import pytest

import dynamokv
from dynamokv.limits import KiB, MiB
from tests.waiting import SECONDS, until

PAGE = os.urandom(100 * KiB)


@contextlib.contextmanager
def ring(tmp_path, setting):
    with contextlib.ExitStack() as stack:
        members = []
        for number in range(3):
            options = {setting: 8 * MiB, "request_timeout": SECONDS, "durability": "os"}
            if setting == "data_bytes_max":
                options["data_dir"] = tmp_path / str(number)
            seeds = [member.address for member in members[:1]]
            members.append(stack.enter_context(dynamokv.join(seeds=seeds, **options)))
        yield members


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "kind"), [("memory_bytes_max", "bucket"), ("data_bytes_max", "atomic")]
)
def test_a_ring_takes_more_than_fits_and_a_watcher_sees_the_eviction(tmp_path, setting, kind):
    with ring(tmp_path, setting) as members:
        pages = getattr(members[0], kind)("pages", evict=True)
        members[1]["session"] = PAGE
        pages.put("first", PAGE)
        with getattr(members[2], kind)("pages").watch("first") as watch:
            assert next(watch).exists
            numbers = itertools.count()

            def is_displaced():
                # The watch has read the value, so it may outlast several fillings of the cache.
                _is_stored(pages, f"page-{next(numbers)}")
                entry = watch.get(timeout=0)
                return entry is not None and not entry.exists

            until(is_displaced, "the watcher sees the eviction", 3 * SECONDS)
        assert (pages.get("first"), members[2]["session"]) == (None, PAGE)
        assert sum(member.metrics()["counters"]["evicted"] for member in members) > 0


def _is_stored(pages, key):
    """On a machine that stalls, a write may have waited for room in vain."""
    with contextlib.suppress(dynamokv.Overloaded, dynamokv.Indeterminate):
        return pages.put(key, PAGE)
