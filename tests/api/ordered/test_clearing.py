"""The warning of a clear whose prefix is a whole partition key, and selects others too."""

import asyncio
import warnings

import pytest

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
        orders.ordered(customer).batch_put({"1": "tea", "2": "jam"}).raise_for_errors()
    orders.put("annex", "a plain key")
    return orders


@pytest.fixture(params=["blocking", "asyncio"])
def clear(request, orders):
    async def clear(prefix):
        return await orders.asyncio.clear(prefix)

    return orders.clear if request.param == "blocking" else lambda it: asyncio.run(clear(it))


@pytest.mark.parametrize("prefix", ["ann", b"ann"])
def test_it_warns_at_the_line_of_the_caller_and_deletes_all(orders, clear, prefix):
    with pytest.warns(UserWarning, match=r"'anna'.*ordered\(b?'ann'\)\.clear\(\)") as caught:
        assert clear(prefix) == 5
    assert [it.filename for it in caught] == [__file__]
    assert [*orders.partition_keys()] == ["bo"]


def test_a_warning_that_is_an_error_saves_all_keys(orders, clear):
    with warnings.catch_warnings(action="error"), pytest.raises(UserWarning):
        clear("ann")
    assert orders.estimated_count() == 7


@pytest.mark.parametrize(("prefix", "count"), [("an", 5), ("anna", 2), ("anne", 1), ("", 7)])
def test_other_prefixes_do_not_warn(orders, prefix, count):
    with warnings.catch_warnings(action="error"):
        assert orders.clear(prefix) == count


@pytest.mark.parametrize("gone", ["ann", "anna"])
def test_a_partition_key_without_items_does_not_count(orders, gone):
    orders.ordered(gone).clear()
    with warnings.catch_warnings(action="error"):
        assert orders.clear("ann") == 3
