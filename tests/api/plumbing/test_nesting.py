"""Buckets do not nest, and code that expects them to is warned."""

import pytest

from dynamokv.testing import Ring


@pytest.fixture
def kv():
    with Ring(1, partitions=8) as ring:
        yield ring[0]


def test_the_nameless_atomic_bucket_of_a_bucket_warns_once(kv, caplog):
    """Order 1 overwrote user 1 without a word."""
    kv.bucket("users").atomic().put("1", "Ada")
    assert kv.bucket("users").atomic().get("1") == kv.atomic().get("1") == "Ada"
    assert caplog.text.count("do not nest") == caplog.text.count("kv.atomic('users')") == 1


@pytest.mark.parametrize("method", ["bucket", "atomic", "sets", "counters", "lock", "elect"])
def test_a_name_that_two_buckets_share_warns_once(kv, caplog, method):
    users, orders = kv.bucket("users"), kv.bucket("orders")
    for parent, name in [(kv, "a"), (users, "a"), (users, "a"), (users, "b"), (orders, "c")]:
        getattr(parent, method)(name)
    assert "do not nest" not in caplog.text
    for name in "aab":
        getattr(orders, method)(name)
    assert caplog.text.count("'users' and 'orders'") == caplog.text.count(f"{method}('a')") == 1
