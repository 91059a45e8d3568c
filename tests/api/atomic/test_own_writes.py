"""Writes that the function of an ``update`` makes to its own key."""

import asyncio

import pytest

from dynamokv import Index, UsageError
from dynamokv.api.plumbing.drivers import call_guard
from dynamokv.testing import Ring
from tests.support.indexed import indexed


@pytest.fixture(scope="module")
def ring():
    with Ring(2, partitions=2) as ring:
        yield ring


@pytest.fixture(params=["plain", "indexed"])
def stock(ring, request):
    name = request.node.name[-60:]
    is_plain = request.param == "plain"
    stock = ring[0].atomic(name) if is_plain else indexed(ring[0], name, [Index("i", int)])
    stock.put("lamp", 10)
    return stock


SAVES = {
    "put": lambda stock, left: stock.put("lamp", left - 1),
    "decr": lambda stock, left: stock.decr("lamp"),
    "batch": lambda stock, left: stock.batch_put({"lamp": left - 1}),
    "update": lambda stock, left: stock.update("lamp", lambda it: it - 1),
    "nested": lambda stock, left: stock.update("other", lambda _: stock.decr("lamp")),
}


@pytest.mark.parametrize("save", SAVES)
def test_a_function_cannot_write_its_key_again_and_again(stock, save):
    """It sold a lamp at each attempt, until the timeout's error said that nothing was written."""
    with pytest.raises(UsageError, match="update"):
        stock.update("lamp", lambda left: SAVES[save](stock, left) and left - 1, timeout=1)
    assert stock.get("lamp", timeout=0.05) == 9


HARMLESS = {
    "add": lambda stock: stock.add("lamp", 0),
    "expire": lambda stock: stock.expire("lamp", 100),
    "other key": lambda stock: stock.incr("tries"),
    "request": lambda stock: stock.incr("lamp", 0, request="once"),
}


@pytest.mark.parametrize("write", HARMLESS)
def test_other_writes_may_be_repeated(ring, stock, write):
    rival = ring[1].atomic(stock._scope.bucket, indexes=[*stock._scope.indexes])

    def sell(left):
        HARMLESS[write](stock)
        if left > 8:
            rival.decr("lamp")
        return left - 1

    assert stock.update("lamp", sell) == 7


def test_a_function_may_create_its_key(stock):
    assert stock.update("new", lambda it: stock.add("new", 5) if it is None else it + 1) == 6


def test_the_transaction_around_an_update_is_still_guarded(ring, stock):
    def order(tx):
        tx[stock].get("lamp")
        stock.update("other", lambda _: stock.decr("lamp"))

    with pytest.raises(UsageError, match="without tx"):
        ring[0].transact(order)
    assert stock["lamp"] == 10


def test_the_tasks_of_a_function_are_free_and_keep_no_chain_of_guards(ring):
    stock, tasks = ring[0].asynchronous.atomic("tasks"), []

    def start_next(count):
        assert call_guard.get()._outer is None
        if count < 3:
            tasks.append(asyncio.create_task(stock.update("count", start_next)))
        return count + 1

    async def main():
        await stock.update("count", start_next, default=0)
        for task in tasks:
            await task
        return await stock.get("count")

    assert asyncio.run(main()) == 4
