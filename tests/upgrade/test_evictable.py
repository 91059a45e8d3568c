"""A process from before eviction reads marked atomic keys, and misreads no marked ordinary one."""

import subprocess
import sys

import pytest

import dynamokv
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache
from tests.support.marks import marked_keys
from tests.support.small_rings import small_environment
from tests.waiting import SECONDS

pytestmark = [
    pytest.mark.program,
    pytest.mark.parametrize("old_source", ["f58fdc5"], indirect=True),
]

OLD = """
import sys
import dynamokv
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache

assert dynamokv.__file__.startswith(sys.argv[2])
with dynamokv.connect([sys.argv[1]]) as kv:
    assert dict(kv.atomic("a").items()) == {"k": ("new", 1)}
    django, cachelib = DynamoCache("", {"OPTIONS": {"store": kv}}), DynamoKVCache(kv)
    assert django.get("k") == django.get_many(["k"])["k"] == "new"
    assert cachelib.get("k") == cachelib.get_many("k")[0] == "new"
    assert kv.cached(name="f")(lambda: "old")() == "new"
    try:
        sys.exit(f"a marked value was read as {kv.bucket('b').get('k')!r}")
    except dynamokv.SerializationError:
        pass
"""


def test_an_earlier_process_reads_what_the_caches_have_marked(old_source):
    with dynamokv.join("127.0.0.1:0") as kv:
        kv.atomic("a", evict=True).put("k", ("new", 1))
        kv.bucket("b", evict=True).put("k", "new")
        DynamoCache("", {"OPTIONS": {"store": kv}}).set("k", "new")
        DynamoKVCache(kv).set("k", "new")
        kv.cached(name="f")(lambda: "new")()
        assert all(marked_keys(kv, it) for it in ("a", "django", "cachelib", "dynamokv.cached"))
        subprocess.run(
            [sys.executable, "-c", OLD, kv.address, old_source],
            env=small_environment(PYTHONPATH=str(old_source)),
            cwd=old_source,
            timeout=4 * SECONDS,
            check=True,
        )


def test_an_earlier_member_keeps_the_marks(old_release):
    old = old_release.join("127.0.0.1:0")
    [address] = [member["address"] for member in old.status()["members"].values()]
    with dynamokv.connect([address]) as kv:
        for bucket in (kv.atomic("a", evict=True), kv.bucket("b", evict=True)):
            bucket.put("k", "new")
            assert bucket.get("k") == "new"
        assert (old.atomic("a").get("k"), marked_keys(kv, "a")) == ("new", {"k"})
