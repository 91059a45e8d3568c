"""``update`` warns if the default resolver discards a sibling: another process may merge them."""

import asyncio
from math import nan

import pytest

from dynamokv.api.plumbing import updates
from dynamokv.testing import Ring
from tests.api.conftest import siblings


@pytest.fixture
def ring():
    with Ring(1, partitions=8) as ring:
        yield ring


@pytest.fixture
def warned(caplog):
    return lambda: [it.getMessage() for it in caplog.records if it.name == "dynamokv.resolvers"]


def test_a_process_that_forgot_the_resolver_warns_once_for_each_bucket(ring, warned):
    forgetful = ring.client()
    for name in ("carts", "tags"):
        for key in ("ada", "bob"):
            siblings(ring[0].bucket(name, resolver="union"), key, ["tea"], ["milk"])
            forgetful.bucket(name).update(key, lambda items: [*items, "eggs"])
    first, second = warned()
    assert "'carts'" in first
    assert "'tags'" in second
    assert 'resolver="union"' in first


def test_the_asyncio_store_warns_too(ring, warned):
    siblings(ring[0], "key", 1, 2)
    asyncio.run(ring[0].asynchronous.update("key", abs))
    assert len(warned()) == 1


@pytest.mark.parametrize("resolver", ["latest", "union", "merge", max])
def test_a_chosen_resolver_does_not_warn(ring, warned, resolver):
    chosen = ring[0].bucket("b", resolver=resolver)
    for bucket in (chosen, chosen.bucket("inherits")):
        siblings(bucket, "key", 1, 2)
        assert bucket.update("key", abs).acks
    assert not warned()


@pytest.mark.parametrize("values", [[[1], [1]], [[nan], [nan]], [{1: 2, 3: 4}, {3: 4, 1: 2}]])
def test_equal_siblings_do_not_warn(ring, warned, values):
    siblings(ring[0], "key", *values)
    ring[0].update("key", lambda value: value.clear() or "emptied in place")
    assert (ring[0].read("key").values, warned()) == (["emptied in place"], [])


def test_deleted_and_expired_siblings_do_not_warn(ring, warned):
    kv, context = ring[0], ring[0].read("key").context
    kv.delete("key", context=context)
    kv.put("key", 1, context=context, ttl=1)
    kv.put("key", 2, context=context)
    ring.advance(2)
    kv.update("key", lambda number: -number)
    assert (kv.read("key").values, warned()) == ([-2], [])


def test_a_live_value_behind_a_newer_delete_warns_once_it_is_replaced(ring, warned):
    kv, context = ring[0], ring[0].read("key").context
    kv.put("key", 1, context=context)
    kv.delete("key", context=context)
    kv.update("key", lambda _: None)
    assert not warned()
    kv.update("key", abs, default=0)
    assert len(warned()) == 1


def test_the_buckets_that_are_remembered_are_bounded(ring, warned, monkeypatch):
    monkeypatch.setattr(updates, "WARNED_BUCKETS_MAX", 2)
    for bucket in map(ring[0].bucket, "abcdef"):
        siblings(bucket, "key", 1, 2)
        bucket.update("key", abs)
    assert len(updates._warned) <= 3 < len(warned())
