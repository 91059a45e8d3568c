"""The arguments of a function that runs again after a conflict."""

import asyncio
import csv
import gzip
import io
import itertools
import json
import os
import queue
import socket
import sqlite3
import sys
import tempfile
import weakref
from collections import deque
from contextlib import ExitStack, closing
from functools import cache, partial, wraps
from types import MethodType, SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest
from django.core.files import File
from django.utils.functional import SimpleLazyObject
from starlette.datastructures import UploadFile
from werkzeug.datastructures import FileStorage
from werkzeug.local import LocalProxy
from werkzeug.wrappers import Request

from dynamokv import UsageError
from dynamokv.contrib.opentelemetry import DynamoKVInstrumentor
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


def pipe():
    reading, writing = os.pipe()
    os.write(writing, b"jam\ntea\n")
    os.close(writing)
    return os.fdopen(reading)


@pytest.mark.parametrize(
    ("source", "take"), [(pipe, lambda it: it.read()), (io.StringIO, read_and_close)]
)
def test_what_cannot_be_restored_ends_the_transaction(shop, source, take):
    with source() as file, pytest.raises(UsageError, match="used up"):
        shop.kv.transact(shop.order(take), file)
    assert "order" not in shop.orders


def test_so_do_a_cursor_and_a_generator_in_a_closure(shop):
    with (
        closing(sqlite3.connect(":memory:")) as database,
        pytest.raises(UsageError, match="Cursor"),
    ):
        shop.kv.transact(shop.order(lambda it: it.fetchall()), database.execute("select 'jam'"))
    del shop.orders["runs"]
    items = shop.cart.keys()
    with pytest.raises(UsageError, match="used up"):
        shop.kv.transact(lambda tx: shop.order(list)(tx, items))
    assert "order" not in shop.orders


def test_a_log_and_a_pool_of_ids_go_on_working(shop, tmp_path):
    def take(file, lines, ids):
        lines.append(file.write("tried\n"))
        return ids.pop()

    with (tmp_path / "log").open("w") as file:
        shop.kv.transact(shop.order(take), file, [], [1, 2, 3])
    assert (shop.orders["order"], (tmp_path / "log").read_text()) == (2, "tried\n" * 2)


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


def test_so_is_a_function_beside_an_iterator(shop):
    shop.kv.transact(
        shop.order(lambda items, it: it is read_and_close), iter(ITEMS), read_and_close
    )
    assert shop.orders["order"] is True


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
    "keyword": lambda run, it: [lambda tx, *, items=it: run(tx, items)],
    "method": lambda run, it: [MethodType(lambda self, tx: run(tx, it), object())],
    "argument": lambda run, it: [run, it],
}


@pytest.fixture
def lines(tmp_path):
    path = tmp_path / "lines"
    path.write_text("jam\ntea\nmilk\nrice\n")
    return path


@pytest.mark.parametrize("holder", HOLDERS)
@pytest.mark.parametrize("mode", ["r", "rb"])
def test_a_file_that_the_function_alone_reads_begins_again(shop, lines, holder, mode):
    with lines.open(mode) as file:
        shop.kv.transact(*HOLDERS[holder](shop.order(lambda it: len(next(it))), file))
        assert (shop.orders["runs"], len(file.readlines())) == (2, 3)


@pytest.mark.parametrize("holder", HOLDERS)
@pytest.mark.parametrize("mode", ["r", "rb"])
@pytest.mark.parametrize("begun", [0, 1])
def test_a_file_that_the_function_only_names_stays_where_others_left_it(
    shop, lines, holder, mode, begun
):
    """It was rewound under its readers, who booked its lines again."""

    def name_of(it):
        taken.append(elsewhere(next, shared.file))
        return it.name

    with lines.open(mode) as file:
        shared, taken = SimpleNamespace(file=file), [*itertools.islice(file, begun)]
        shop.kv.transact(*HOLDERS[holder](shop.order(name_of), file))
        assert (shop.orders["runs"], len([*taken, *file])) == (2, 4)


@pytest.mark.parametrize("holder", ["closure", "argument"])
@pytest.mark.parametrize("readers", [("own", "other"), ("own", "other", "own")])
def test_a_file_that_others_read_too_ends_the_transaction(shop, lines, holder, readers):
    """It was rewound, and the line of the other reader was booked twice."""

    def take(it):
        return [next(it) if who == "own" else elsewhere(next, file) for who in readers]

    with lines.open("rb") as file:
        with pytest.raises(UsageError, match="pass a list"):
            shop.kv.transact(*HOLDERS[holder](shop.order(take), file))
        assert len(file.readlines()) == 4 - len(readers)
    assert "order" not in shop.orders


def test_a_file_that_cannot_tell_its_position_is_replayed(shop, lines):
    """A pipe, and a text file whose header ``next`` had taken, were refused."""
    with lines.open() as file, pipe() as piped:
        next(file)
        shop.kv.transact(shop.order(lambda a, b: "".join([*a, *b]).split()), file, piped)
    assert shop.orders["order"] == ["tea", "milk", "rice", *ITEMS]


@pytest.mark.parametrize(
    ("content", "take"),
    [
        (b'"jam"', json.load),
        (gzip.compress(b"jam", mtime=0), lambda it: gzip.decompress(it.read()).decode()),
        (b"jam", lambda it: isinstance(it, io.BytesIO) and b"".join(File(it).chunks()).decode()),
    ],
)
def test_libraries_take_the_stand_in_for_a_file(shop, content, take):
    shop.kv.transact(shop.order(take), io.BytesIO(content))
    assert shop.orders.batch_get(["order", "runs"]) == {"order": "jam", "runs": 2}


@pytest.mark.parametrize(
    ("wrap", "take"),
    [
        (lambda it: it, lambda it: next(iter(it))),
        (File, lambda it: "".join(it.chunks())),
        (FileStorage, lambda it: it.stream.read()),
        (FileStorage, "".join),
    ],
)
@pytest.mark.parametrize("kind", [tempfile.NamedTemporaryFile, tempfile.SpooledTemporaryFile])
def test_an_upload_begins_again_however_it_is_read(shop, kind, wrap, take):
    with kind(mode="w+") as file:
        file.write("jam")
        file.seek(0)
        shop.kv.transact(shop.order(take), wrap(file))
    assert shop.orders.batch_get(["order", "runs"]) == {"order": "jam", "runs": 2}


def test_an_upload_that_is_read_in_a_thread_begins_again(shop, lines):
    async def function(tx, upload):
        await tx[shop.orders].put("order", await upload.read(3))
        if await tx[shop.orders].incr("runs") == 1:
            elsewhere(shop.orders.incr, "runs")

    with lines.open("rb") as file:
        asyncio.run(shop.kv.asyncio.transact(function, UploadFile(file)))
    assert shop.orders.batch_get(["order", "runs"]) == {"order": b"jam", "runs": 2}


def test_a_function_may_assign_the_variable_of_its_file(shop, lines):
    def function(tx):
        nonlocal file
        file = None

    with lines.open() as file:
        shop.kv.transact(function)
        assert file is None


@pytest.mark.parametrize("holder", [*HOLDERS][:-1])
def test_a_generator_that_the_function_has_ended_ends_the_transaction(shop, holder):
    """The second attempt committed an empty order."""
    with pytest.raises(UsageError, match="used up"):
        shop.kv.transact(*HOLDERS[holder](shop.order(list), (it for it in ITEMS)))
    assert "order" not in shop.orders


@pytest.mark.parametrize("holder", ["closure", "self", "item"])
def test_a_generator_that_others_have_ended_does_not(shop, holder):
    """The last rows of an import were refused."""
    rows = (it for it in ITEMS)
    run = shop.order(lambda it: elsewhere(list, rows))
    call = {
        "closure": [lambda tx: run(tx, rows)],
        "self": [MethodType(lambda self, tx: run(tx, self), SimpleNamespace(rows=rows))],
        "item": [run, {"rows": rows}],
    }
    shop.kv.transact(*call[holder])
    assert shop.orders["runs"] == 2


class Collection:
    """Like pymongo's, which has ``__next__`` only to say that it is no iterator."""

    __iter__ = None

    def __next__(self):
        raise TypeError

    def __getattr__(self, name):
        return Collection()

    def find(self):
        return []


def request():
    return Request.from_values(json={"amount": 30})


def database(keep):
    return keep(closing(sqlite3.connect(":memory:")))


def select(cursor):
    return [*cursor.execute("select 1")], getattr(cursor, "connection", cursor).commit()


SAFE = {
    "pymongo": (lambda keep: Collection(), lambda it: it.find()),
    "request": (lambda keep: request(), lambda it: it.json),
    "proxy of a request": (lambda keep: LocalProxy(cache(request)), lambda it: it.json),
    "mock": (lambda keep: Mock(), lambda it: it.read()),
    "magic mock": (lambda keep: MagicMock(), list),
    "lazy object": (lambda keep: SimpleLazyObject(lambda: 1 / 0), id),
    "socket": (lambda keep: keep(socket.socket()), lambda it: it.fileno()),
    "connection": (database, select),
    "new cursor": (lambda keep: database(keep).cursor(), select),
    "used cursor": (lambda keep: database(keep).execute("select 2"), select),
    "counter": (lambda keep: itertools.count(), next),
    "generator of ids": (lambda keep: (it for it in itertools.count()), next),
    "queue": (lambda keep: queue.Queue(), lambda it: it.put(1)),
    "emptied deque": (lambda keep: deque(ITEMS), lambda it: it.clear()),
    "stdin": (lambda keep: sys.stdin, lambda it: it.isatty()),
    "stdout": (lambda keep: sys.stdout, lambda it: print(file=it)),
    "pipe": (lambda keep: keep(pipe()), lambda it: (it.name, it.isatty(), f"{it}")),
    "log": (
        lambda keep: keep(os.fdopen(os.open(os.devnull, os.O_WRONLY), "w")),
        lambda it: it.write("tried"),
    ),
    "log in memory": (lambda keep: io.StringIO(), lambda it: it.write("tried")),
}


@pytest.mark.parametrize("holder", ["closure", "argument"])
@pytest.mark.parametrize("name", SAFE)
def test_what_is_safe_to_repeat_is_not_refused(shop, name, holder):
    """Several of them were refused, and only at a conflict."""
    make, use = SAFE[name]
    with ExitStack() as stack:
        function = shop.order(lambda it: use(it) is None)
        shop.kv.transact(*HOLDERS[holder](function, make(stack.enter_context)))
    assert shop.orders["runs"] == 2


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


def test_items_that_hold_iterators_cannot_begin_again(shop):
    """The second attempt found the groups of ``groupby`` empty, and committed."""
    take = shop.order(lambda groups: [[*group] for _, group in groups])
    with pytest.raises(UsageError, match="groupby"):
        shop.kv.transact(take, itertools.groupby(ITEMS))
    assert "order" not in shop.orders


@pytest.mark.parametrize(("counts", "warnings"), [([2, 1], 1), ([1, 2], 0), ([2, 2], 0)])
def test_items_that_only_the_lost_attempt_has_used_are_warned_of(shop, caplog, counts, warnings):
    left = [*counts]
    shop.kv.transact(shop.order(lambda it: [*itertools.islice(it, left.pop(0))]), iter(ITEMS))
    assert shop.orders["order"] == ITEMS[: counts[1]]
    assert caplog.text.count("1 fewer items") == warnings
