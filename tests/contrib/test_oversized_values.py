"""Adapters give up on a value that is far too large before they have copied or unfolded it."""

import asyncio
import pickle
import tracemalloc
from contextlib import contextmanager

import celery
import flask
import pytest
from cachelib.serializers import RedisSerializer
from django.core.signing import JSONSerializer
from kombu.exceptions import EncodeError

import dynamokv
from dynamokv.api.large import encoding
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache, sessions
from dynamokv.contrib.flask import Sessions
from dynamokv.contrib.key_value import DynamoKVStore
from dynamokv.contrib.socketio import DynamoManager
from tests.api.serializers.test_value_size import PackedJson, doubled

HUGE = 40 << 20

VALUES = {
    "bytes": lambda: bytes(HUGE),
    "text": lambda: "x" * HUGE,
    "nested": lambda: {"body": bytearray(HUGE)},
}


class Starved(PackedJson):
    def dumps(self, value):
        if value == "huge":
            raise MemoryError
        return super().dumps(value)


@contextmanager
def without_a_copy():
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < HUGE / 4
    finally:
        tracemalloc.stop()


def django_cache(node, **options):
    return DynamoCache("", {"OPTIONS": {"store": node, **options}})


@pytest.mark.sampled
@pytest.mark.parametrize("kind", VALUES)
def test_a_cache_skips_a_huge_value_without_a_copy(node, kind):
    """Under a memory limit, Django's ``set`` raised ``MemoryError``."""
    value, of_django, of_cachelib = VALUES[kind](), django_cache(node), DynamoKVCache(node)
    for cache in (of_django, of_cachelib):
        cache.set_many({"a": "stale", "b": "stale"})
        with without_a_copy():
            cache.set("a", value)
            cache.set_many({"b": value})
            assert not cache.add("c", value)
        assert [*map(cache.get, "abc")] == [None] * 3
    with without_a_copy():
        assert of_django.get_or_set("d", value) is value
        with pytest.raises(dynamokv.ValueTooLarge):
            of_django.set(f"{sessions.SESSION}id", value)


@pytest.mark.parametrize(
    ("serializer", "make"),
    [(JSONSerializer, doubled), (PackedJson, doubled), (Starved, lambda: "huge")],
)
def test_a_cache_skips_what_its_serializer_cannot_finish(node, serializer, make):
    of_cachelib = DynamoKVCache(node)
    of_cachelib.serializer = serializer()
    for cache in (django_cache(node, SERIALIZER=serializer), of_cachelib):
        cache.set("key", "stale")
        cache.set("key", make())
        assert cache.get("key") is None


@pytest.mark.parametrize(
    "value", ["text", [bytes(100_000), "é" * 100_000, pickle.PickleBuffer(b"x" * 70_000)]]
)
def test_bounded_pickles_have_the_bytes_of_the_redis_backends(value):
    assert encoding.by_pickle(value) == pickle.dumps(value, pickle.HIGHEST_PROTOCOL)
    assert encoding.by_pickle(value, mark=b"!") == RedisSerializer().dumps(value)


@pytest.mark.parametrize("make", [doubled, VALUES["text"]])
def test_adapters_that_write_json_refuse_before_they_encode(node, url, make):
    value, app = make(), flask.Flask(__name__)
    app.session_interface = Sessions(node, "flask-sessions")
    app.testing = True
    app.get("/")(lambda: flask.session.update(value=value) or "")
    backend = celery.Celery(broker="memory://", backend=url, set_as_current=False).backend
    manager, store = DynamoManager(node, write_only=True), DynamoKVStore(client=node)
    writes = [
        lambda: app.test_client().get("/"),
        lambda: manager._publish({"data": value}),
        lambda: asyncio.run(store.put("key", {"value": value})),
    ]
    with backend.store:
        for write in writes:
            with without_a_copy(), pytest.raises(dynamokv.ValueTooLarge):
                write()
        with without_a_copy(), pytest.raises(EncodeError):
            backend.mark_as_done("task", value)
    manager.close()
