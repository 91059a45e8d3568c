"""Buckets do not nest, and code that expects them to is refused."""

import re

import pytest

from dynamokv import UsageError
from dynamokv.testing import Ring

BUCKETS = {
    "blocking": lambda kv: kv.bucket("acme"),
    "asyncio": lambda kv: kv.asynchronous.bucket("acme"),
    "view": lambda kv: kv.bucket("acme").asyncio,
    "copied": lambda kv: kv.bucket("acme", max_stale=1),
}


@pytest.fixture(scope="module")
def kv():
    with Ring(1, partitions=8) as ring:
        yield ring[0]


@pytest.mark.parametrize("kind", BUCKETS)
@pytest.mark.parametrize("method", ["bucket", "atomic", "sets", "counters", "lock", "elect"])
def test_a_bucket_refuses_what_all_buckets_would_share(kv, kind, method):
    """Each tenant of ``kv.bucket(tenant).bucket("users")`` read the users of all others."""
    with pytest.raises(UsageError) as raised:
        getattr(BUCKETS[kind](kv), method)("users")
    advised = re.findall(r"kv\.(\w+)\('(.*?)'\)", str(raised.value))
    assert advised == [(method, "acme.users"), (method, "users")]


def test_the_atomic_bucket_without_a_name_is_refused_too(kv):
    with pytest.raises(UsageError, match=r"kv.atomic\('acme'\).*kv.atomic\(''\)"):
        kv.bucket("acme").atomic()


def test_the_views_of_a_store_are_no_buckets(kv):
    kv.asyncio.blocking.bucket("users")["ada"] = 1
    assert kv.bucket("users")["ada"] == 1
