"""An adapter waits for the ring no more often than its counterpart waits for Redis.

A pipeline, a script and a batch are one round trip each. The ring has no read leases, so every read
counts.
"""

import shutil
from contextlib import ExitStack, closing
from types import SimpleNamespace
from unittest.mock import patch
from uuid import uuid4

import celery
import flask
import flask_session
import limits
import pytest
import redis
from cachelib import RedisCache
from django.contrib.sessions.backends import cache as cache_sessions
from django.core.cache.backends import redis as django_redis

import dynamokv
import dynamokv.contrib.limits
from benchmarks.harness import servers
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.plumbing.sessions.scheduler import LoopScheduler
from dynamokv.contrib import flask_store
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache
from dynamokv.contrib.flask import Sessions
from tests.contrib.conftest import close_caches

pytestmark = pytest.mark.slow

MANY = {f"key-{number}": number for number in range(20)}


@pytest.fixture(scope="module")
def node():
    # One partition, because the first call in each takes more steps.
    with dynamokv.join(durability="os", read_lease=0, partitions=1) as found:
        yield found
        close_caches()


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    if not shutil.which("redis-server"):
        pytest.skip("redis-server is not installed")
    with servers.redis(tmp_path_factory.mktemp("redis")) as found:
        yield found


@pytest.fixture
def server(port):
    with redis.Redis(servers.HOST, port) as client:
        yield client
        client.flushall()


def round_trips(action, *arguments):
    """To the ring or to Redis, whichever the action uses."""
    ways = [(RingConnection, "call_all"), (LoopScheduler, "submit")]
    ways.append((redis.connection.AbstractConnection, "send_packed_command"))
    with ExitStack() as stack:
        spies = [
            stack.enter_context(patch.object(*way, autospec=True, side_effect=getattr(*way)))
            for way in ways
        ]
        action(*arguments)
    return sum(spy.call_count for spy in spies)


def compare(actions, ours, theirs, surplus=None):
    """Run the actions in their order. The first round connects, and loads scripts."""
    for _ in range(2):
        counts = {
            name: (round_trips(action, ours), round_trips(action, theirs))
            for name, action in actions.items()
        }
    assert all(own and other for own, other in counts.values()), counts
    for name, (own, other) in counts.items():
        assert own <= other + (surplus or {}).get(name, 0), name


@pytest.fixture
def django_caches(node, port):
    theirs = django_redis.RedisCache(f"redis://{servers.HOST}:{port}", {})
    yield DynamoCache("", {"OPTIONS": {"store": node}}), theirs
    for pool in theirs._cache._pools.values():
        pool.disconnect()


def test_the_cache_of_django(django_caches):
    actions = {
        "add": lambda cache: cache.add("key", 1),
        "add in vain": lambda cache: cache.add("key", 1),
        "set": lambda cache: cache.set("key", 2),
        "get": lambda cache: cache.get("key"),
        "has_key": lambda cache: cache.has_key("key"),
        "incr": lambda cache: cache.incr("key"),
        "touch": lambda cache: cache.touch("key"),
        "delete": lambda cache: cache.delete("key"),
        "get_or_set, miss": lambda cache: cache.get_or_set("key", 3),
        "get_or_set, hit": lambda cache: cache.get_or_set("key", 3),
        "set_many": lambda cache: cache.set_many(MANY),
        "get_many": lambda cache: cache.get_many(MANY),
        "delete_many": lambda cache: cache.delete_many([*MANY, "key"]),
    }
    compare(actions, *django_caches)


def test_the_sessions_of_django(django_caches):
    def session_in(cache):
        session = object.__new__(cache_sessions.SessionStore)
        session._cache, session._session_key, session._session_cache = cache, None, {}
        session.get_expiry_age = lambda: 60
        return session

    names = ("create", "load", "save", "cycle_key", "delete")
    actions = {name: lambda session, name=name: getattr(session, name)() for name in names}
    compare(actions, *map(session_in, django_caches))


def test_cachelib(node, server):
    actions = {
        "add": lambda cache: cache.add("key", 1),
        "set": lambda cache: cache.set("key", 2),
        "get": lambda cache: cache.get("key"),
        "has": lambda cache: cache.has("key"),
        "inc": lambda cache: cache.inc("number"),
        "delete": lambda cache: cache.delete("key"),
        "set_many": lambda cache: cache.set_many(MANY),
        "get_many": lambda cache: cache.get_many(*MANY),
        "delete_many": lambda cache: cache.delete_many(*MANY),
    }
    compare(actions, DynamoKVCache(node), RedisCache(server))


def browser_of(install):
    app = flask.Flask(__name__)
    install(app)

    @app.get("/<name>")
    def page(name):
        session = flask.session
        if name == "change":
            session.permanent, session["value"] = True, uuid4().hex
        elif name == "renew" and hasattr(session, "renew"):
            session.renew()
        elif name == "renew":
            app.session_interface.regenerate(session)
        elif name == "clear":
            session.clear()
        return session.get("value", "")

    return app.test_client()


@pytest.mark.parametrize("age", ["young", "due for a new lifetime"])
def test_the_sessions_of_flask(node, server, monkeypatch, age):
    # Whatever the speed of this machine.
    monkeypatch.setattr(flask_store, "PROMPT_SECONDS", 1000)
    monkeypatch.setattr(flask_store, "REFRESH_SECONDS_MIN", 1000 if age == "young" else 0)

    def install_theirs(app):
        app.config.update(SESSION_TYPE="redis", SESSION_REDIS=server)
        flask_session.Session(app)

    pages = {"create": "change", **{name: name for name in ("read", "change", "renew", "clear")}}
    actions = {name: lambda it, page=page: it.get(f"/{page}") for name, page in pages.items()}
    ours = browser_of(
        lambda app: setattr(app, "session_interface", Sessions(node, "flask-sessions"))
    )
    compare(actions, ours, browser_of(install_theirs))


@pytest.mark.parametrize("strategy", limits.strategies.STRATEGIES)
def test_limits(url, port, strategy):
    limit = limits.RateLimitItemPerHour(100, namespace=strategy)
    actions = {
        "hit": lambda limiter: limiter.hit(limit),
        "refused hit": lambda limiter: limiter.hit(limit, "greedy", cost=60),
        "test": lambda limiter: limiter.test(limit),
        "get_window_stats": lambda limiter: limiter.get_window_stats(limit),
    }
    theirs = limits.storage.RedisStorage(f"redis://{servers.HOST}:{port}")
    with closing(limits.storage.storage_from_string(url)) as ours, theirs.storage:
        # A window is read, and then written. Redis does both in a script.
        surplus = {} if strategy == "fixed-window" else {"hit": 1}
        compare(actions, *map(limits.strategies.STRATEGIES[strategy], (ours, theirs)), surplus)


@pytest.mark.skipif(celery.VERSION < (5, 7), reason="earlier ones use Redis in another way")
def test_celery(shop_of, url, port, monkeypatch):
    monkeypatch.setattr("dynamokv.contrib.celery_chords.LOCK_SECONDS", 600)  # no renewal

    def send(it):
        it.result, it.parts = it.shop.chord(*(it.shop.echo.s(number) for number in range(3)))

    actions = {
        "store a result": lambda it: it.shop.app.backend.mark_as_done(uuid4().hex, 1),
        "get a state": lambda it: it.shop.app.backend.get_state("unknown"),
        "send a chord": send,
        "first part": lambda it: it.shop.run(it.parts[0]),
        "second part": lambda it: it.shop.run(it.parts[1]),
        "last part": lambda it: it.shop.run(it.parts[2]),
        "body": lambda it: it.shop.finish(),
    }
    shops = [SimpleNamespace(shop=shop_of(it)) for it in (url, f"redis://{servers.HOST}:{port}")]
    # Redis has a script for each step of a chord. Here they are calls for separate keys.
    surplus = {"send a chord": 6, "first part": 5, "second part": 5, "last part": 10}
    compare(actions, *shops, surplus)


def test_a_cached_function(node):
    @node.bucket("shop").cached(ttl=600, lock_ttl=600)
    def square(number):
        return number * number

    square(2)
    # With Redis, a miss is a GET and a SET, and a lock against stampedes takes two more.
    assert [round_trips(square, 3) for _ in range(2)] == [3, 1]
