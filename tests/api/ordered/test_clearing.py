"""The prefix of a clear never selects partition keys."""

import asyncio

import pytest

from dynamokv import UsageError
from dynamokv.testing import Ring

CUSTOMERS = ["ann", "anna", "bo"]


@pytest.fixture(scope="module")
def kv():
    with Ring(1, partitions=8) as ring:
        yield ring[0]


@pytest.fixture(params=["bucket", "atomic"])
def orders(request, kv, key):
    orders = getattr(kv, request.param)(key)
    for customer in CUSTOMERS:
        orders.ordered(customer).batch_put({"1": "tea", "2": "jam"})
    orders.put("annex", "a plain key")
    return orders


@pytest.fixture(params=["blocking", "asyncio"])
def clear(request, orders):
    async def clear(prefix):
        return await orders.asyncio.clear(prefix)

    return orders.clear if request.param == "blocking" else lambda it: asyncio.run(clear(it))


@pytest.mark.parametrize("prefix", ["an", "ann", b"ann", "anna"])
def test_a_prefix_of_a_partition_key_is_refused_before_any_delete(orders, clear, prefix):
    """Clearing customer 1 deleted the orders of the customers 10 and 17."""
    with pytest.raises(UsageError, match=r"ordered\(partition_key\)\.clear\(\)"):
        clear(prefix)
    assert orders.estimated_count() == 7


def test_the_advised_calls_delete_only_what_they_name(orders):
    assert orders.ordered("ann").clear() == 2
    assert [*orders.batch_delete(orders.keys("ann"))] == ["annex"]
    assert sorted(orders.partition_keys()) == ["anna", "bo"]


@pytest.mark.parametrize(("prefix", "count"), [("anne", 1), ("", 7)])
def test_other_clears_go_ahead(orders, clear, prefix, count):
    assert (clear(prefix), orders.estimated_count()) == (count, 7 - count)


def test_a_partition_key_without_items_does_not_count(orders):
    orders.ordered("ann").clear(), orders.ordered("anna").clear()
    assert orders.clear("ann") == 1
