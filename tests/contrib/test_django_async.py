"""Django's async reads take no thread if they are local, and otherwise behave as in a thread."""

import asyncio
import os
import pickle
import threading
from types import SimpleNamespace

import pytest
from asgiref.sync import SyncToAsync
from django.contrib.sessions.backends.cache import KEY_PREFIX, SessionStore
from django.core.cache import CacheKeyWarning
from django.core.cache.backends.base import default_key_func
from django.utils.asyncio import async_unsafe

import dynamokv
from dynamokv.api.large.bucket import HERE_BYTES_MAX
from dynamokv.api.plumbing.sessions.connection import HITS_IN_A_ROW
from dynamokv.contrib.django import DynamoCache
from tests.runtime.read_table.test_reads import TERM, leased, warm
from tests.support.handles import scope_of


@pytest.fixture(scope="module")
def member():
    with dynamokv.join(partitions=8, **TERM) as found:
        yield leased(found)


def cache_of(member, kind=DynamoCache, options=(), **params):
    return kind("", {"OPTIONS": {"store": member, **dict(options)}, **params})


def store(cache, values, *missing):
    """Write the values, and wait until these keys are read locally."""
    cache.set_many(values)
    warm(cache.store, cache._bucket, *map(cache.make_key, [*values, *missing]))


@pytest.fixture
def cache(member):
    store(cache_of(member), {"a": [1], "b": 2, "none": None}, "missing")
    return cache_of(member)  # Django makes a new one for each request.


@pytest.fixture
def threaded(monkeypatch):
    """The first argument of each call that went to a thread."""
    calls, call = [], SyncToAsync.__call__
    monkeypatch.setattr(SyncToAsync, "__call__", lambda *it: calls.append(it[1]) or call(*it))
    return calls


def test_local_reads_take_no_thread_and_are_counted(cache, threaded):
    async def read():
        assert await cache.aget("a") == await cache.aget_or_set("a", "other") == [1]
        assert await cache.aget("missing", 7) == 7
        assert await cache.aget("none", 7) is None
        assert await cache.ahas_key("none")
        assert not await cache.ahas_key("missing")
        assert await cache.aget_many(["b", "missing", "none", "b"]) == {"b": 2, "none": None}

    lookups = scope_of(cache.store).lookups
    hits, misses = lookups.hits, lookups.misses
    asyncio.run(read())
    assert (threaded, lookups.hits - hits, lookups.misses - misses) == ([], 6, 3)


def test_a_session_is_loaded_without_a_thread(cache, threaded):
    store(cache, {f"{KEY_PREFIX}12345678": {"user": "ada"}})
    session = SessionStore.__new__(SessionStore)  # Its constructor needs a project's settings.
    session._cache, session._session_key = cache, "12345678"
    assert (asyncio.run(session.aget("user")), threaded) == ("ada", [])


def test_the_has_key_of_a_subclass_runs_in_a_thread(member, cache, threaded):
    class Hiding(DynamoCache):
        def has_key(self, key, version=None):
            return False

    assert (asyncio.run(cache_of(member, Hiding).ahas_key("a")), threaded) == (False, ["a"])


def test_reads_see_writes_and_versions(cache):
    cache.set("a", "new")
    assert asyncio.run(cache.aget("a")) == "new"
    assert asyncio.run(cache.aget("b", version=2)) is None
    assert asyncio.run(cache.aget_many(["b"], version=2)) == {}


@pytest.mark.parametrize("size", [HERE_BYTES_MAX + 1, 1_100_000])
def test_a_large_value_is_read_in_a_thread(member, threaded, size):
    cache, value = cache_of(member, options={"LARGE_ENTRIES": True}), os.urandom(size)
    store(cache, {"a": 1, "large": value, "b": 2})
    assert asyncio.run(cache.aget("large")) == value
    found = asyncio.run(cache.aget_many(["a", "large", "b"]))
    assert [*found.items()] == [("a", 1), ("large", value), ("b", 2)]
    assert threaded == ["large", ["large", "b"]]


@pytest.mark.parametrize("part", ["get", "get_many", "make_key", "tracer", "keys", "serializer"])
def test_code_of_the_project_runs_in_a_thread(member, cache, part):
    threads = []

    def noted(function):
        return lambda *it, **more: threads.append(threading.get_ident()) or function(*it, **more)

    if part == "tracer":
        cache.get = noted(cache.get)
    elif part == "keys":
        cache = cache_of(member, KEY_FUNCTION=noted(default_key_func))
    elif part == "serializer":
        cache = cache_of(member, options={"SERIALIZER": SimpleNamespace(loads=noted(pickle.loads))})
    else:
        methods = {part: noted(getattr(DynamoCache, part))}
        cache = cache_of(member, type("Subclass", (DynamoCache,), methods))
    assert asyncio.run(cache.aget("a")) == asyncio.run(cache.aget_many(["a"]))["a"] == [1]
    assert threads
    assert threading.get_ident() not in threads


@async_unsafe
def query(result):
    return result


class Queried:
    def __reduce__(self):
        return query, ("row",)


def test_keys_and_values_may_query_the_database(cache):
    store(cache, {"queried": Queried()})
    assert asyncio.run(cache.aget("queried")) == "row"
    assert asyncio.run(cache.aget_many(map(query, ["b"]))) == {"b": 2}


def test_errors_and_warnings_are_those_of_get(cache):
    cache._bucket.put(cache.make_key("damaged"), b"no pickle")
    store(cache, {}, "damaged", "with blank")
    with pytest.raises(pickle.UnpicklingError):
        asyncio.run(cache.aget("damaged"))
    with pytest.warns(CacheKeyWarning) as warnings:
        asyncio.run(cache.aget("with blank"))
    assert len(warnings) == 1


def test_a_store_is_not_opened_on_the_event_loop(node, monkeypatch):
    cache, threads = DynamoCache(node.address, {}), []
    monkeypatch.setattr(cache._source, "_start", lambda: threads.append(threading.get_ident()))
    assert asyncio.run(cache.aget("missing")) is None
    assert len(threads) == 1
    assert threads != [threading.get_ident()]


def test_local_reads_let_other_tasks_run(cache):
    values = {str(number): number for number in range(2 * HITS_IN_A_ROW)}
    store(cache, values)
    for call, turns in ((cache.aget("a"), 1), (cache.aget_many(values), 3)):
        assert len([*call.__await__()]) == turns
