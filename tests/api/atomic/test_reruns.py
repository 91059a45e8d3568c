"""The arguments of a function that runs again after a conflict."""

import asyncio
import csv
import io
import itertools
import os
import sqlite3
import tempfile
import weakref
from collections import deque
from contextlib import closing
from dataclasses import make_dataclass
from functools import partial, wraps
from types import MethodType, SimpleNamespace
from unittest.mock import MagicMock

import pytest
from django.core.files import File
from werkzeug.datastructures import FileStorage
from werkzeug.local import LocalProxy

from dynamokv import UsageError
from dynamokv.contrib.opentelemetry import DynamoKVInstrumentor
from dynamokv.util.logs import warn_once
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


@pytest.mark.parametrize("wrap", [lambda it: it, File, FileStorage])
def test_temporary_files_and_uploads_begin_again(shop, wrap):
    """They are no ``IOBase``, and the second attempt stored nothing of them."""
    with tempfile.NamedTemporaryFile() as file:
        file.write(b"jam")
        file.seek(0)
        shop.kv.transact(shop.order(lambda it: it.read()), wrap(file))
    assert shop.orders.batch_get(["order", "runs"]) == {"order": b"jam", "runs": 2}


@pytest.mark.parametrize(
    "stand_in", [weakref.proxy, lambda it: LocalProxy(lambda: it), lambda it: MagicMock()]
)
def test_proxies_and_mocks_are_passed_as_they_are(shop, stand_in):
    """Their classes have ``__next__``, so they were replaced or refused."""
    items = deque(ITEMS)
    given = stand_in(items)
    shop.kv.transact(shop.order(lambda it: it is given), given)
    assert shop.orders.batch_get(["order", "runs"]) == {"order": True, "runs": 2}


def test_an_iterator_keeps_its_special_methods(shop, tmp_path):
    def count(tx, entries):
        with entries:
            return len([*entries])

    assert shop.kv.transact(count, os.scandir(tmp_path)) == 0


def decorated(function):
    return wraps(function)(lambda tx: function(tx))


HOLDERS = {
    "closure": lambda run, it: [lambda tx: run(tx, it)],
    "default": lambda run, it: [lambda tx, items=it: run(tx, items)],
    "decorated": lambda run, it: [decorated(lambda tx: run(tx, it))],
    "method": lambda run, it: [
        MethodType(lambda self, tx: run(tx, self.items), SimpleNamespace(items=it))
    ],
    "callable": lambda run, it: [
        make_dataclass("Job", ["items"], namespace={"__call__": lambda s, tx: run(tx, s.items)})(it)
    ],
    "slots": lambda run, it: [
        lambda tx, cart: run(tx, cart.items),
        make_dataclass("Cart", ["items"], slots=True)(it),
    ],
}


@pytest.mark.parametrize("holder", HOLDERS)
@pytest.mark.parametrize(
    "source",
    [
        lambda: (it for it in ITEMS),
        lambda: enumerate(map(str, ITEMS)),
        lambda: csv.reader(ITEMS),
        lambda: map(str.strip, io.StringIO("jam")),
    ],
)
def test_a_used_up_source_is_found_where_the_function_keeps_it(shop, holder, source):
    """The second attempt committed an empty order."""
    with pytest.raises(UsageError, match="used up"):
        shop.kv.transact(*HOLDERS[holder](shop.order(list), source()))
    assert "order" not in shop.orders


@pytest.mark.parametrize(
    ("pool", "take"),
    [
        (lambda: {1}, lambda it: it.clear()),
        (lambda: iter((1,)), lambda it: next(it, None)),
        (lambda: itertools.chain(b"1", itertools.repeat(0)), next),
        (io.StringIO, lambda it: it.write("tried")),
    ],
)
def test_shared_state_that_may_be_a_pool_or_a_log_only_warns(shop, pool, take, caplog):
    warn_once.cache_clear()
    shop.kv.transact(*HOLDERS["closure"](shop.order(take), pool()))
    assert shop.orders["runs"] == 2
    assert "runs again" in caplog.text


def test_a_read_only_file_in_a_closure_begins_again(shop):
    file = io.BufferedReader(io.BytesIO(b"jam"))
    shop.kv.transact(*HOLDERS["closure"](shop.order(lambda it: it.read()), file))
    assert shop.orders.batch_get(["order", "runs"]) == {"order": b"jam", "runs": 2}


@pytest.fixture
def tracing():
    DynamoKVInstrumentor().instrument()
    yield
    DynamoKVInstrumentor().uninstrument()


def test_tracing_does_not_hide_the_function(shop, tracing, caplog):
    """It wraps the function, whose partial and closure then committed an empty order."""

    def reserve(tx):
        pass

    shop.kv.transact(partial(shop.order(lambda items: [*items]), items=shop.cart.keys()))
    del shop.orders["runs"]
    with pytest.raises(UsageError, match="used up"):
        shop.kv.transact(*HOLDERS["closure"](shop.order(list), shop.cart.keys()))
    assert shop.orders["order"] == ITEMS
    shop.kv.transact(lambda tx: shop.kv.transact(reserve))
    assert "reserve" in caplog.text
