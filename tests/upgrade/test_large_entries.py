"""A process from before large entries never takes a head for a value, and its writes hold."""

import subprocess
import sys

import celery
import pytest

import dynamokv
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache
from tests.api.large.test_large_entries import TEXT, A
from tests.support.small_rings import small_environment
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.program

OLD = """
import sys
import celery, dynamokv
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.celery import DynamoKVBackend
from dynamokv.contrib.django import DynamoCache

assert dynamokv.__file__.startswith(sys.argv[2])
with dynamokv.connect([sys.argv[1]]) as kv:
    django, cachelib = DynamoCache("", {"OPTIONS": {"store": kv}}), DynamoKVCache(kv)
    assert django.get("skipped", "default") == "default"
    try:
        sys.exit(f"a head was read as {django.get('plain')!r}")
    except TypeError:
        pass
    assert [cachelib.get("plain"), *cachelib.get_many("packed")] == [None, None]
    for cache in (django, cachelib):
        assert cache.delete("plain")
        cache.set("packed", "old")
    assert kv.cached(name="f")(lambda: "old")() == "old"
    backend = DynamoKVBackend(celery.Celery(), f"dynamokv://{sys.argv[1]}")
    with backend.store:
        assert backend.get_state("task") == "PENDING"
        backend.forget("task")
"""


@pytest.mark.parametrize("old_source", ["f58fdc5"], indirect=True)
def test_an_earlier_process_shares_the_caches(old_source):
    with dynamokv.join("127.0.0.1:0") as kv:
        DynamoCache("", {"OPTIONS": {"store": kv, "LARGE_ENTRIES": False}}).set("skipped", TEXT)
        django = DynamoCache("", {"OPTIONS": {"store": kv, "LARGE_ENTRIES": True}})
        caches = django, DynamoKVCache(kv)
        for cache in caches:
            cache.set_many({"plain": A, "packed": TEXT}, 3600)
        function = kv.cached(name="f")(lambda: TEXT)
        assert function() == TEXT
        url = f"dynamokv://{kv.address}"
        backend = celery.Celery(broker="memory://", backend=url, set_as_current=False).backend
        with backend.store:
            backend.mark_as_done("task", TEXT)
            subprocess.run(
                [sys.executable, "-c", OLD, kv.address, old_source],
                env=small_environment(PYTHONPATH=str(old_source)),
                cwd=old_source,
                timeout=4 * SECONDS,
                check=True,
            )
            assert backend.get_state("task") == "PENDING"
        for cache in caches:
            assert (cache.get("plain"), cache.get("packed")) == (None, "old")
        assert function() == "old"


@pytest.mark.parametrize("old_source", ["f58fdc5"], indirect=True)
def test_django_writes_no_head_while_a_member_is_of_an_earlier_release(old_release):
    old = old_release.join("127.0.0.1:0")
    [address] = [member["address"] for member in old.status()["members"].values()]
    with dynamokv.join(seeds=[address]) as member, dynamokv.connect([address]) as client:
        for kv in (member, client):
            cache = DynamoCache("", {"OPTIONS": {"store": kv}})
            cache.set("page", TEXT)
            assert not cache.has_key("page")
        until(lambda: member.wait("k", None) and 1 in levels_at(member), "the level is known")


def levels_at(member):
    return [it["feature_level"] for it in member.status()["members"].values()]
