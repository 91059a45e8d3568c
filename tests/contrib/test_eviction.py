"""Which entries of the caches may be evicted, and what a cache does if they find no room."""

import asyncio
import math

import flask
import flask_caching
import flask_session
import pytest

import dynamokv
from dynamokv.api.large import bucket as large_bucket
from dynamokv.api.large import heads
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache, sessions
from dynamokv.contrib.prometheus import exposition
from dynamokv.records import evictable
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from tests.support.handles import session_of
from tests.support.marks import marked_keys

LARGE = "page " * 300_000
SESSION, COPY = f"{sessions.SESSION}id", f"{sessions.COPY}id"
JSON = "django.core.signing.JSONSerializer"


@pytest.fixture
def kv():
    with Ring(1) as ring:
        yield ring[0]


@pytest.fixture
def fill(kv, monkeypatch):
    """Makes the ring refuse writes: those with a mark, or all."""
    monkeypatch.setattr(large_bucket, "_next_warning", -math.inf)
    real = session_of(kv).call_all

    def begin(*, only_marked=True, detail="the memory of n1 is full", no_room=True):
        def answer(request):
            kind = request.content[:1] if type(request) is m.AtomicRequest else b""
            if kind in evictable.KINDS or (kind and not only_marked):
                cause = m.NO_ROOM if no_room else m.NO_CAUSE
                return m.Failed.because(0, m.FailedCode.OVERLOADED, detail, cause)
            return real([request])[0]

        monkeypatch.setattr(session_of(kv), "call_all", lambda all: [answer(it) for it in all])

    return begin


def django_cache(kv, **options):
    params = {"KEY_FUNCTION": lambda key, *_: key, "OPTIONS": {"store": kv, **options}}
    return DynamoCache("", params)


@pytest.mark.parametrize("serializer", [None, JSON])
def test_django_marks_what_set_stores_but_no_session_counter_or_lock(kv, serializer):
    cache = django_cache(kv, SERIALIZER=serializer)
    for key, value in {"set": "x", "number": 1, SESSION: {}, COPY: {}}.items():
        cache.set(key, value)
    assert cache.set_many({"many": "x", "numbers": 1, f"{SESSION}2": {}}) == []
    cache.add("add", "x")
    cache.set("float", 1.5)
    cache.incr("float")
    assert cache.get_or_set("filled", lambda: "x") == cache.get_or_set("filled", "y") == "x"
    assert asyncio.run(cache.aget_or_set("awaited", lambda: "x")) == "x"
    assert cache.get_or_set("counter", 0) == 0
    with cache.lock("lock"):
        assert marked_keys(kv, "django") == {"set", COPY, "many", "filled", "awaited"}
    assert len(cache.keys("*")) == 12


def test_get_or_set_returns_the_value_of_a_caller_that_was_faster(kv):
    cache = django_cache(kv)
    assert cache.get_or_set("k", lambda: cache.set("k", "faster") or "slower") == "faster"
    assert (cache.get_or_set("never", "x", timeout=0), cache.get("never")) == ("x", None)


def test_cachelib_marks_what_set_stores_but_no_session_counter_or_lock(kv):
    cache = DynamoKVCache(kv)
    entries = {"set": "x", "number": 1, "session:id": {}, "renamed": {"_permanent": True}}
    for key, value in entries.items():
        cache.set(key, value)
    many = {f"{key}2": value for key, value in entries.items()}
    assert cache.set_many(many) == list(many)
    cache.add("add", "x")
    cache.inc("counter")
    DynamoKVCache(kv, key_prefix="sessions").set("id", {})
    assert marked_keys(kv, "cachelib") == {"set", "set2"}
    assert marked_keys(kv, "cachelib:sessions") == set()
    assert cache.get_dict(*entries, *many) == entries | many


def test_no_session_of_flask_session_is_marked_whatever_its_settings(kv):
    """With its own prefix, a session that was not permanent was evicted from a full cache."""
    app, cache = flask.Flask("shop"), DynamoKVCache(kv)
    app.config.update(SESSION_TYPE="cachelib", SESSION_CACHELIB=cache)
    app.config.update(SESSION_KEY_PREFIX="shop:", SESSION_PERMANENT=False)
    flask_session.Session(app)

    @app.get("/")
    def log_in():
        flask.session["user"] = "ada"
        cache.set("page", {"title": "Shop"})
        DynamoKVCache(kv, key_prefix="pages").set("shop:page", {"title": "Shop"})
        return ""

    assert app.test_client().get("/").status_code == 200
    assert len(list(kv.atomic("cachelib"))) == 2
    assert marked_keys(kv, "cachelib") == {"page"}
    assert marked_keys(kv, "cachelib:pages") == {"shop:page"}


@pytest.mark.parametrize("evict", [True, False])
def test_one_option_decides_for_each_cache(kv, evict):
    options = {} if evict else {"evict": False}
    django_cache(kv, LARGE_ENTRIES=True, **({} if evict else {"EVICT": False})).set("k", LARGE)
    DynamoKVCache(kv, **options).set_many({"k": LARGE})
    config = {
        "CACHE_TYPE": "dynamokv.contrib.flask_caching.DynamoKVCache",
        "CACHE_OPTIONS": {"store": kv},
        **({} if evict else {"CACHE_DYNAMOKV_EVICT": False}),
    }
    flask_caching.Cache(flask.Flask("app"), config=config).set("k", "x")
    for result in (7, LARGE):
        assert kv.cached(name="f", **options)(lambda it: it)(result) == result
    names = "django", "cachelib", "cachelib:flask_cache_", "dynamokv.cached", heads.PARTS_BUCKET
    assert [len(list(kv.atomic(name))) for name in names] == [1, 1, 1, 2, 6]
    for name in names:
        assert marked_keys(kv, name) == (set(kv.atomic(name)) if evict else set())


def test_a_wrong_option_is_refused(kv):
    with pytest.raises(dynamokv.ConfigError, match="EVICT"):
        django_cache(kv, EVICT="lru")
    with pytest.raises(dynamokv.ConfigError, match="evict"):
        DynamoKVCache(kv, evict="lru")
    with pytest.raises(dynamokv.UsageError, match="evict"):
        kv.cached(evict="lru")


def test_a_claim_is_not_marked(kv):
    @kv.cached(name="f")
    def look():
        return len(list(kv.atomic("dynamokv.cached"))), len(marked_keys(kv, "dynamokv.cached"))

    assert look() == (1, 0)


def test_django_goes_on_without_room_and_leaves_no_stale_value(kv, fill, caplog):
    cache = django_cache(kv, LARGE_ENTRIES=True)
    cache.set_many(dict.fromkeys(["a", "b", "large", COPY], "old"))
    fill()
    for key, value in {"a": "new", "large": LARGE, COPY: "new", SESSION: "new"}.items():
        cache.set(key, value)
    assert cache.set_many({"b": "new", "counter": 1}) == ["b"]
    assert cache.get_or_set("c", "new") == "new"
    assert (sorted(cache.keys("*")), cache.incr("counter")) == (["counter", SESSION], 2)
    assert caplog.text.count("the ring has no room") == 1


def test_cachelib_goes_on_without_room_and_leaves_no_stale_value(kv, fill, caplog):
    cache = DynamoKVCache(kv)
    cache.set_many({"a": "old", "b": "old"})
    fill()
    assert (cache.set("a", "new"), cache.set_many({"b": "new", "c": 1})) == (False, ["c"])
    assert cache.get_many("a", "b", "c") == [None, None, 1]
    assert caplog.text.count("the ring has no room") == 1


def test_what_may_not_be_evicted_raises_without_room(kv, fill):
    fill(only_marked=False)
    for cache, key in [
        (django_cache(kv, EVICT=False), "k"),
        (django_cache(kv), SESSION),
        (DynamoKVCache(kv, evict=False), "k"),
        (DynamoKVCache(kv), "session:id"),
    ]:
        with pytest.raises(dynamokv.Overloaded):
            cache.set(key, "x")
        with pytest.raises(dynamokv.Overloaded):
            cache.set_many({key: "x"})


def test_another_refusal_still_raises(kv, fill):
    fill(detail="too many requests are in flight", no_room=False)
    for cache in (django_cache(kv), DynamoKVCache(kv)):
        with pytest.raises(dynamokv.Overloaded):
            cache.set("k", "x")


def lookups(kv):
    metrics = kv.metrics()
    return metrics["cache_hits"], metrics["cache_misses"]


def test_each_lookup_counts_once_as_a_hit_or_a_miss(kv):
    django, cachelib = django_cache(kv), DynamoKVCache(kv)
    for cache in (django, cachelib):
        cache.set_many({"none": None, "large": LARGE})
        assert [cache.get(key) for key in ("none", "missing")] == [None, None]
    assert lookups(kv) == (2, 2)
    django.get_many(["none", "large", "missing"])
    cachelib.get_many("none", "large", "missing")
    assert lookups(kv) == (6, 4)
    assert [django.get_or_set("filled", "x") for _ in range(2)] == ["x", "x"]
    function = kv.cached(name="f")(lambda: "x")
    assert [function(), function(), function()] == ["x", "x", "x"]
    assert lookups(kv) == (9, 6)
    text = exposition(kv.status(), kv.metrics())[1].decode()
    assert "dynamokv_cache_hits_total 9.0" in text
    assert "dynamokv_cache_misses_total 6.0" in text


@pytest.mark.slow
def test_all_handles_of_a_process_report_its_lookups(node, url):
    hits, misses = lookups(node)
    cache = DynamoKVCache(url, key_prefix="lookups")
    with cache.store:
        cache.get("missing")
    function = node.cached(name="lookups")(lambda: "x")
    assert [function() for _ in range(5)] == ["x"] * 5
    assert lookups(node) == (hits + 4, misses + 2)
