"""The inputs of a function that runs again after a conflict."""

import asyncio
import csv
import io
import itertools
import os
import queue
import socket
import sqlite3
import tempfile
import weakref
from collections import deque
from contextlib import ExitStack, closing
from functools import cache, partial, wraps
from pathlib import Path
from types import MethodType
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

ITEMS = deque(["jam", "tea"])


@pytest.fixture
def keep():
    with ExitStack() as stack:
        yield stack.enter_context


@pytest.fixture
def orders(simulated, key):
    return simulated[0].atomic(key)


def decorated(function):
    return wraps(function)(lambda tx: function(tx))


HOLDERS = {
    "closure": lambda run, it: [lambda tx: run(tx, it)],
    "default": lambda run, it: [lambda tx, items=it: run(tx, items)],
    "keyword": lambda run, it: [lambda tx, *, items=it: run(tx, items)],
    "decorated": lambda run, it: [decorated(lambda tx: run(tx, it))],
    "method": lambda run, it: [MethodType(lambda self, tx: run(tx, it), object())],
    "partial": lambda run, it: [partial(run, given=it)],
    "argument": lambda run, it: [run, it],
    "function as argument": lambda run, it: [lambda tx, get: run(tx, get()), lambda: it],
}


def never(tx, given):
    raise AssertionError("the function has run")


def database(keep):
    return keep(closing(sqlite3.connect(":memory:")))


SINGLE_USE = {
    "listing": lambda keep, bucket: bucket.keys(),
    "awaited listing": lambda keep, bucket: bucket.asyncio.keys(),
    "generator": lambda keep, bucket: (it for it in ITEMS),
    "map": lambda keep, bucket: map(str, ITEMS),
    "counter": lambda keep, bucket: itertools.count(),
    "reader": lambda keep, bucket: csv.reader(ITEMS),
    "dict reader": lambda keep, bucket: csv.DictReader(ITEMS),
    "cursor": lambda keep, bucket: database(keep).execute("select 1"),
    "text": lambda keep, bucket: io.StringIO("jam"),
    "file": lambda keep, bucket: keep(Path(__file__).open("rb")),  # noqa: SIM115
    "named file": lambda keep, bucket: keep(tempfile.NamedTemporaryFile()),  # noqa: SIM115
    "Django's upload": lambda keep, bucket: File(keep(tempfile.NamedTemporaryFile())),  # noqa: SIM115
    "Flask's upload": lambda keep, bucket: FileStorage(io.BytesIO(b"jam")),
    "Starlette's upload": lambda keep, bucket: UploadFile(io.BytesIO(b"jam")),
}


@pytest.mark.parametrize("holder", ["closure", "argument"])
@pytest.mark.parametrize("name", SINGLE_USE)
def test_what_can_be_read_only_once_is_refused_at_once(simulated, orders, keep, name, holder):
    """A second attempt found it used up, and committed nothing."""
    with pytest.raises(UsageError, match="a list"):
        simulated[0].transact(*HOLDERS[holder](never, SINGLE_USE[name](keep, orders)))


@pytest.mark.parametrize("holder", HOLDERS)
def test_an_iterator_is_found_in_each_place_and_left_unread(simulated, holder):
    items = iter(ITEMS)
    call = HOLDERS[holder](never, items)
    with pytest.raises(UsageError, match="deque_iterator"):
        simulated[0].transact(*call)
    with pytest.raises(UsageError, match="deque_iterator"):
        asyncio.run(simulated[0].asyncio.transact(*call))
    assert [*items] == [*ITEMS]


def test_an_update_refuses_it_too_and_names_the_variable(orders):
    rows = iter(ITEMS)
    with pytest.raises(UsageError, match="'rows'"):
        orders.update("order", lambda order: [*order, *rows], default=[])
    rows = list(rows)
    assert orders.update("order", lambda order: [*order, *rows], default=[]) == [*ITEMS]


class Collection:
    """Like pymongo's, which has ``__next__`` only to say that it is no iterator."""

    __iter__ = None

    def __next__(self):
        raise TypeError

    def __getattr__(self, name):
        return Collection()


def request():
    request = Request.from_values(json={"amount": 30})
    assert request.json
    return request


def closed_file():
    with Path(__file__).open() as file:
        return file


SAFE = {
    "list": lambda keep: [*ITEMS],
    "view": lambda keep: dict.fromkeys(ITEMS).keys(),
    "pymongo": lambda keep: Collection(),
    "request": lambda keep: request(),
    "proxy of a request": lambda keep: LocalProxy(cache(request)),
    "weak proxy": lambda keep: weakref.proxy(ITEMS),
    "mock": lambda keep: Mock(),
    "magic mock": lambda keep: MagicMock(),
    "lazy object": lambda keep: SimpleLazyObject(lambda: 1 / 0),
    "socket": lambda keep: keep(socket.socket()),
    "connection": database,
    "queue": lambda keep: queue.Queue(),
    "log": lambda keep: keep(os.fdopen(os.open(os.devnull, os.O_WRONLY), "w")),
    "closed file": lambda keep: closed_file(),
}


@pytest.mark.parametrize("holder", ["closure", "argument"])
@pytest.mark.parametrize("name", SAFE)
def test_anything_else_is_given_to_each_attempt_as_it_is(simulated, orders, keep, name, holder):
    thing, seen = SAFE[name](keep), []

    def lose_once(tx, given):
        seen.append(id(given))
        if tx[orders].incr("runs") == 1:
            elsewhere(orders.incr, "runs")

    simulated[0].transact(*HOLDERS[holder](lose_once, thing))
    assert seen == [id(thing)] * 2


def test_a_variable_may_have_no_value_yet(simulated):
    def function(tx):
        nonlocal result
        result = 1

    result: int
    simulated[0].transact(function)
    assert result == 1


def test_tracing_does_not_hide_the_function(simulated):
    DynamoKVInstrumentor().instrument()
    try:
        with pytest.raises(UsageError, match="a list"):
            simulated[0].transact(*HOLDERS["closure"](never, iter(ITEMS)))
        assert simulated[0].transact(lambda tx: 1) == 1
    finally:
        DynamoKVInstrumentor().uninstrument()
