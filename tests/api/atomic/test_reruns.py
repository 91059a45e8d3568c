"""The arguments of a function that runs again after a conflict."""

import asyncio
import csv
import io
import itertools
import sqlite3
from collections import deque
from contextlib import closing
from functools import partial
from types import SimpleNamespace

import pytest

from dynamokv import UsageError
from tests.api.atomic.callers import elsewhere

ITEMS = ["jam", "tea"]


@pytest.fixture
def shop(simulated, key):
    """``order(take)`` is a function that stores ``take(*arguments)``, and loses once."""
    kv = simulated[0]
    orders, cart = kv.atomic(key), kv.atomic(key).ordered("cart")
    cart.batch_put(dict.fromkeys(ITEMS, 1))

    def lose_once(tx):
        if tx[orders].incr("runs") == 1:
            elsewhere(orders.incr, "runs")

    def order(take):
        def function(tx, *arguments, **keywords):
            tx[orders]["order"] = take(*arguments, **keywords)
            lose_once(tx)

        return function

    return SimpleNamespace(kv=kv, orders=orders, cart=cart, order=order, lose_once=lose_once)


@pytest.mark.parametrize(
    ("argument", "take"),
    [
        (lambda cart: cart.keys(), list),
        (lambda cart: map(str, ITEMS), list),
        (lambda cart: itertools.chain(ITEMS), list),
        (lambda cart: itertools.cycle([*ITEMS, "milk"]), lambda it: [next(it), next(it)]),
        (lambda cart: csv.DictReader(["a", *ITEMS]), lambda it: [r[it.fieldnames[0]] for r in it]),
        (lambda cart: io.StringIO("jam tea"), lambda it: it.read().split()),
    ],
)
def test_iterators_and_files_begin_again(shop, argument, take):
    shop.kv.transact(shop.order(take), argument(shop.cart))
    assert shop.orders.batch_get(["order", "runs"]) == {"order": ITEMS, "runs": 2}


def test_so_do_those_of_a_partial(shop):
    shop.kv.transact(partial(shop.order(lambda items: [*items]), items=shop.cart.keys()))
    assert shop.orders["order"] == ITEMS


def test_an_iterator_that_is_passed_twice_stays_one(shop):
    items = iter(ITEMS)
    shop.kv.transact(shop.order(lambda a, b: [next(a), next(b)]), items, items)
    assert shop.orders["order"] == ITEMS


def test_the_error_of_a_generator_is_raised_again(shop):
    def failing():
        yield "jam"
        raise LookupError

    def function(tx, items):
        shop.lose_once(tx)
        tx[shop.orders]["order"] = [*items]

    with pytest.raises(LookupError):
        shop.kv.transact(function, failing())
    assert "order" not in shop.orders


def test_an_async_listing_begins_again(shop):
    async def function(tx, items):
        await tx[shop.orders].put("order", [it async for it in items])
        if await tx[shop.orders].incr("runs") == 1:
            elsewhere(shop.orders.incr, "runs")

    asyncio.run(shop.kv.asyncio.transact(function, shop.cart.asyncio.keys()))
    assert shop.orders.batch_get(["order", "runs"]) == {"order": ITEMS, "runs": 2}


def read_and_close(file):
    with file:
        return file.read()


@pytest.mark.parametrize(
    ("argument", "take"),
    [
        (lambda cart: deque(ITEMS), lambda it: [it.popleft() for _ in range(len(it))]),
        (lambda cart: {"items": cart.keys()}, lambda it: [*it["items"]]),
        (lambda cart: SimpleNamespace(items=cart.keys()), lambda it: [*it.items]),
        (lambda cart: io.StringIO("jam tea"), read_and_close),
    ],
)
def test_what_cannot_be_restored_ends_the_transaction(shop, argument, take):
    with pytest.raises(UsageError, match="used up"):
        shop.kv.transact(shop.order(take), argument(shop.cart))
    assert "order" not in shop.orders


def test_so_do_a_cursor_and_a_generator_in_a_closure(shop):
    with (
        closing(sqlite3.connect(":memory:")) as database,
        pytest.raises(UsageError, match="Cursor"),
    ):
        shop.kv.transact(shop.order(list), database.execute("select 'jam'"))
    del shop.orders["runs"]
    items = shop.cart.keys()
    with pytest.raises(UsageError, match="generator"):
        shop.kv.transact(lambda tx: shop.order(list)(tx, items))
    assert "order" not in shop.orders


def test_a_log_and_a_pool_of_ids_go_on_working(shop, tmp_path, caplog):
    def take(file, lines, ids):
        lines.append(file.write("tried\n"))
        return ids.pop()

    with (tmp_path / "log").open("w") as file:
        shop.kv.transact(shop.order(take), file, [], [1, 2, 3])
    assert (shop.orders["order"], (tmp_path / "log").read_text()) == (2, "tried\n" * 2)
    assert "removed from a list" in caplog.text
