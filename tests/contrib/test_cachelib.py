"""The cache for cachelib: beside cachelib's own caches, and under the libraries that use it."""

import os
import pickle
import random
import shutil
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from hashlib import sha256

import flask
import pytest
from cachelib import RedisCache, SimpleCache, serializers
from flask_caching import Cache
from flask_session import Session

import dynamokv
from benchmarks.harness import servers
from dynamokv.contrib.cachelib import DynamoKVCache
from tests.documents import run_python
from tests.support.libraries import since

KEYS = ["a", "b", "", "é", 17, "\0", "x" * 2000, "x" * 2000 + "y"]
VALUES = [None, True, 0, -3, 1.5, "text", b"bytes", (1, [2]), {3: timedelta(4)}, 1 << 70]


opened = []
"""Caches from a URL, to close after the test."""


@pytest.fixture
def url(node):
    yield f"dynamokv://{node.address}"
    while opened:
        opened.pop().store.close()


@pytest.fixture
def cache(node, request):
    return DynamoKVCache(node, key_prefix=request.node.name)


@pytest.fixture(params=["simple", "redis"])
def theirs(request, tmp_path):
    if request.param == "simple":
        yield SimpleCache()
        return
    if not shutil.which("redis-server"):
        pytest.skip("redis-server is not installed")
    with servers.redis(tmp_path) as port:
        found = RedisCache(servers.HOST, port, key_prefix="theirs")
        yield found
        found._write_client.close()


@pytest.mark.slow
@pytest.mark.sampled
@since("cachelib", "0.17")  # whose own caches take a timedelta
def test_random_calls_answer_as_cachelibs_own_caches(cache, theirs):
    draw = random.Random(1)
    for _ in range(400):
        key, keys, value = draw.choice(KEYS), draw.sample(KEYS, 3), draw.choice(VALUES)
        timeout = draw.choice([None, 0, 500, timedelta(hours=1)])
        method, *arguments = draw.choice(
            [
                *((name, key) for name in ("get", "has", "delete")),
                *((name, *keys, keys[0]) for name in ("get_many", "get_dict", "delete_many")),
                *((name, key, value, timeout) for name in ("set", "add")),
                *((name, "counter", draw.randrange(9)) for name in ("inc", "dec", "set")),
                ("set_many", dict.fromkeys(keys, value), timeout),
                ("set_many", {}),
                ("delete_many",),
            ]
        )
        ours, expected = (getattr(it, method)(*arguments) for it in (cache, theirs))
        assert repr(ours) == repr(expected), (method, arguments)


def test_timeouts_become_the_expiry_of_keys(node):
    cache = DynamoKVCache(node, default_timeout=timedelta(hours=1), key_prefix="times")
    cache.set("default", 1)
    cache.add("short", 1, timeout=1000)
    cache.set_many({"never": 1}, timeout=0)
    cache.inc("short")
    cache.inc("counter")
    ttl = {key: node.atomic("cachelib:times").read(key).ttl for key in ("default", "short")}
    assert 3000 < ttl["default"] <= 3600
    assert 500 < ttl["short"] <= 1000
    for key in ("never", "counter"):
        entry = node.atomic("cachelib:times").read(key)
        assert (entry.value, entry.ttl) == (1, None)


def test_a_bucket_is_refused_as_the_store(node):
    """The caches of two buckets had the same keys."""
    with pytest.raises(dynamokv.UsageError, match="member or client"):
        DynamoKVCache(node.bucket("acme")).get("key")


def test_a_negative_timeout_leaves_no_entry(cache):
    cache.set_many({"a": 1, "b": 2, "c": 3})
    assert cache.set("a", 4, timeout=-1)
    assert cache.set_many({"b": 5}, timeout=-1) == ["b"]
    assert not cache.add("c", 6, timeout=-1)
    assert cache.add("d", 7, timeout=-1)
    assert cache.get_many(*"abcd") == [None, None, 3, None]


def test_clear_spares_other_prefixes(node):
    prefixes = [None, "p", "p2", "long" * 50, "long" * 51, lambda: "called"]
    caches = [DynamoKVCache(node, key_prefix=prefix) for prefix in prefixes]
    for number, cache in enumerate(caches):
        cache.set("k" * 5000, number)
    for number, cache in enumerate(caches):
        assert cache.get("k" * 5000) == number
        assert cache.clear()
        assert not cache.has("k" * 5000)


def test_no_short_key_stands_for_a_long_one(cache):
    long = "k" * 5000
    cache.set_many({long: "long", "\udcff": "no UTF-8"})
    digest = sha256(long.encode())
    for short in (digest.hexdigest(), (b"\xff" + digest.digest()).decode("latin-1")):
        cache.set(short, "short")
    assert cache.get_many(long, "\udcff") == ["long", "no UTF-8"]


def test_threads_count_exactly_and_one_adds(cache):
    with ThreadPoolExecutor(8) as pool:
        assert sorted(pool.map(lambda _: cache.inc("n"), range(80))) == list(range(1, 81))
        assert sum(pool.map(lambda it: cache.add("once", it), range(16))) == 1


def test_refused_values_raise_and_leave_the_old_one(cache):
    cache.set("k", "old")
    with pytest.raises(dynamokv.UsageError, match="integer"):
        cache.inc("k")
    with pytest.raises((pickle.PickleError, AttributeError)):
        cache.set("k", lambda: None)
    assert cache.get("k") == "old"


@since("cachelib", "0.17")
def test_a_value_that_json_cannot_encode_is_refused(cache):
    cache.serializer = serializers.JSONSerializer()
    with pytest.raises(dynamokv.SerializationError, match="JSONSerializer cannot encode this set"):
        cache.set("k", {1})


@since("cachelib", "0.17")
def test_with_json_no_pickle_is_loaded(cache):
    cache.set("k", ["pickled"])
    cache.serializer = serializers.JSONSerializer()
    assert cache.get("k") is None


def test_errors_of_the_store_are_no_misses(url):
    cache = DynamoKVCache(url)
    cache.store.close()
    for method in (cache.get, cache.get_many, cache.has, cache.delete, cache.delete_many):
        with pytest.raises(dynamokv.ClosedError):
            method("k")


def test_wrong_arguments_are_named(node, url):
    with pytest.raises(dynamokv.ConfigError, match="redis://"):
        DynamoKVCache("redis://cache")
    with pytest.raises(dynamokv.ConfigError, match="not AtomicBucket"):
        DynamoKVCache(node.atomic("b"))
    with pytest.raises(dynamokv.ConfigError, match="remove cluster"):
        DynamoKVCache(node, cluster="shop")
    with pytest.raises(dynamokv.ConfigError, match="clustre"):
        DynamoKVCache(url, clustre="shop")
    with pytest.raises(dynamokv.ConfigError, match="CACHE_DYNAMOKV_URL"):
        flask_cache(None)


FORKS = """
import os, sys
from dynamokv.contrib.cachelib import DynamoKVCache

cache = DynamoKVCache(sys.argv[1], key_prefix="forks")
cache.inc("n")
if not os.fork():
    os._exit(cache.inc("n"))
print(os.waitstatus_to_exitcode(os.wait()[1]), cache.inc("n"))
"""


@pytest.mark.slow
def test_a_cache_that_was_used_works_on_both_sides_of_a_fork(url, tmp_path):
    run = run_python("-c", FORKS, url, cwd=tmp_path, PYTHONWARNINGS="ignore")
    assert run.stdout.split() == ["2", "3"], run.stderr


# --- Flask-Caching and Flask-Session --------------------------------------------------------------


def flask_cache(url, **config):
    app = flask.Flask(__name__)
    app.config.update(
        CACHE_TYPE="dynamokv.contrib.flask_caching.DynamoKVCache", CACHE_DYNAMOKV_URL=url, **config
    )
    cache = Cache(app)
    opened.append(cache.cache)
    return app, cache


def test_two_servers_share_memoized_results_and_their_deletion(url):
    calls = []

    def square(number):
        calls.append(number)
        return number * number

    caches = [flask_cache(url)[1] for _ in range(2)]
    one, other = (cache.memoize()(square) for cache in caches)
    assert [one(3), other(3), other(4), one(4)] == [9, 9, 16, 16]
    caches[0].delete_memoized(one, 3)
    assert [other(3), other(4)] == [9, 16]
    assert calls == [3, 4, 3]
    caches[1].delete_memoized(other)
    assert one(4) == 16
    assert calls == [3, 4, 3, 4]


def test_views_with_long_paths_are_cached(url):
    app, cache = flask_cache(url)

    @app.get("/<path:name>")
    @cache.cached()
    def view(name):
        return flask.make_response(os.urandom(8).hex())

    client, path = app.test_client(), "/" + "p" * 3000
    first = client.get(path).text
    assert client.get(path).text == first != client.get(path + "q").text
    cache.delete_many("missing", f"view/{path}")
    assert client.get(path).text != first


@since("flask-caching", "2.5")
def test_the_settings_of_flask_caching_apply(node, url):
    settings = {"CACHE_DEFAULT_TIMEOUT": 5000, "CACHE_SERIALIZER": serializers.JSONSerializer}
    _, shop = flask_cache(url, CACHE_KEY_PREFIX="shop", **settings)
    app = flask.Flask(__name__)
    kind = "dynamokv.contrib.flask_caching.DynamoKVCache"
    blog = Cache(app, config={"CACHE_TYPE": kind, "CACHE_OPTIONS": {"store": node}})
    shop.set("k", [1])
    blog.set("k", [2])
    blog.clear()
    entry = node.atomic("cachelib:shop").read("k")
    assert (entry.value, blog.get("k")) == (b"[1]", None)
    assert 4000 < entry.ttl <= 5000


def test_two_servers_share_a_session_until_its_logout(node, url):
    def server():
        app = flask.Flask(__name__)
        opened.append(DynamoKVCache(url, key_prefix="sessions"))
        app.config.update(SESSION_TYPE="cachelib", SESSION_CACHELIB=opened[-1])
        Session(app)
        app.add_url_rule("/in", "in", lambda: flask.session.update(user="ada") or "")
        app.add_url_rule("/who", "who", lambda: flask.session.get("user", "nobody"))
        app.add_url_rule("/out", "out", lambda: flask.session.clear() or "")
        return app.test_client()

    one, other = server(), server()
    one.get("/in")
    session_id = one.get_cookie("session").value
    other.set_cookie("session", session_id)
    assert other.get("/who").text == "ada"
    stored = node.atomic("cachelib:sessions").read(f"session:{session_id}")
    assert timedelta(days=30) < timedelta(seconds=stored.ttl) <= timedelta(days=31)
    other.get("/out")
    assert one.get("/who").text == "nobody"


def test_a_timeout_may_be_text(node):
    cache = DynamoKVCache(node, default_timeout="3600", key_prefix="text")
    assert cache.set("default", 1)
    assert cache.set("own", 1, "2h")
    assert [round(cache._bucket.read(key).ttl / 3600) for key in ("default", "own")] == [1, 2]
