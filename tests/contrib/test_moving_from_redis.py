"""Each library writes to a real Redis, and our adapter reads after an import. And the way back."""

import asyncio
import io
import json
import pickle
import random
import uuid
import zlib
from datetime import UTC, datetime

import pytest

import dynamokv
from dynamokv import BackupError, UsageError, backup
from dynamokv.cli import main
from dynamokv.import_export.redis.layouts import (
    CHORD,
    HASHED_KEY,
    OTHER_PREFIX,
    UNKNOWN_VALUE,
    WINDOW,
)
from tests.contrib.conftest import close_caches
from tests.documents import run_python
from tests.import_export.test_django_redis import herd_pickle
from tests.support.redis_server import PASSWORD, redis_server

LONG = "é" * 600
VALUES = {"text": "7", "number": -7, "huge": 1 << 70, "flag": True, "a:2:b": {"$bytes": [1.5]}}
ACCEPT = {"accept_missing": True}
HOUR = pytest.approx(3600, abs=600)


@pytest.fixture(scope="module")
def running():
    with redis_server() as found:
        yield found


@pytest.fixture
def server(running):
    running.client.flushall()
    yield running
    running.client.client_kill_filter(_type="normal", skipme=True)


@pytest.fixture
def node():
    with dynamokv.join(partitions=8, durability="os") as found:
        yield found
        close_caches()


def back(node, server, adapter, **options):
    """Export into an empty Redis."""
    server.client.flushall()
    return backup.export_for(node, server.url, adapter, share=1, **options)


# --- Django ---------------------------------------------------------------------------------------


@pytest.fixture
def django_caches(node, server):
    from django.core.cache.backends.redis import RedisCache

    from dynamokv.contrib.django import DynamoCache

    opened = []

    def both(**params):
        opened.append(RedisCache(server.url, params))
        return opened[-1], DynamoCache([node.address], params)

    yield both
    for cache in opened:
        for pool in cache._cache._pools.values():
            pool.disconnect()


@pytest.mark.slow
def test_large_entries_of_django_go_both_ways(node, server, django_caches):
    theirs, ours = django_caches(KEY_PREFIX="large")
    values = {"plain": random.randbytes(3 << 19), "packed": "x" * (9 << 20)}
    ours.set_many(values, timeout=3600)
    assert back(node, server, "django")[:4] == (2, 0, 0, {})
    assert theirs.get_many(values) == values
    ours.clear()
    assert backup.import_for(node, server.url, "django")[:4] == (2, 0, 0, {})
    assert ours.get_many(values) == values


@pytest.mark.slow
def test_a_large_value_of_cachelib_goes_both_ways(node, server):
    from dynamokv.contrib.cachelib import DynamoKVCache

    data = b"!" + pickle.dumps(value := random.randbytes(3 << 19))
    server.client.set("page", data, ex=3600)
    assert backup.import_for(node, server.url, "cachelib", key_prefix="")[:4] == (1, 0, 0, {})
    assert backup.import_for(node, server.url, "cachelib", key_prefix="")[:2] == (0, 1)
    assert DynamoKVCache(node).get("page") == value
    assert "page" in evictable_keys(node)
    assert back(node, server, "cachelib")[:4] == (1, 0, 0, {})
    assert (server.client.get("page") == data, server.client.ttl("page")) == (True, HOUR)


@pytest.mark.sampled
@pytest.mark.filterwarnings("ignore:Cache key")
@pytest.mark.parametrize("prefix", ["", "shop", "shop:eu", "p" * 70])
def test_django_cache(node, server, django_caches, prefix):
    theirs, ours = django_caches(KEY_PREFIX=prefix, VERSION=3)
    theirs.set_many(VALUES | {LONG: "long"}, timeout=3600)
    theirs.set("text", "older", timeout=None, version=2)
    assert backup.import_for(node, server.url, "django", key_prefix=prefix)[:4] == (7, 0, 0, {})
    assert ours.get_many([*VALUES, LONG]) == VALUES | {LONG: "long"}
    assert (ours.incr("number"), ours.ttl("number"), ours.ttl("text", 2)) == (-6, HOUR, None)

    with pytest.raises(BackupError, match=f"{HASHED_KEY}.*--accept-missing"):
        back(node, server, "django")
    assert back(node, server, "django", **ACCEPT)[:4] == (6, 0, 0, {HASHED_KEY: 1})
    assert theirs.get_many(VALUES) == VALUES | {"number": -6}
    assert (theirs.incr("number"), theirs.get("text", version=2)) == (-5, "older")
    assert [server.client.ttl(theirs.make_key("text", it)) for it in (3, 2)] == [HOUR, -1]


def test_django_caches_are_told_from_each_other_and_from_other_keys(node, server, django_caches):
    session = "django.contrib.sessions.cached_db" + "a" * 32
    caches = [django_caches(KEY_PREFIX=prefix) for prefix in ("", "site", "site:eu")]
    for number, (theirs, _) in enumerate(caches):
        theirs.set_many({session: {"user": number}, "visits": number})
    packed = zlib.compress(pickle.dumps("page"))[:-1]
    server.client.mset({"user:ada": 1, "LIMITS:a": 1, ":1:packed": packed})
    server.client.sadd(":1:tags", "a")
    server.client.rpush("queue", "a")
    with pytest.raises(BackupError, match=r"^2 keys.*b':1:packed'.*b':1:tags'"):
        backup.import_for(node, server.url, "django")
    done = backup.import_for(node, server.url, "django", **ACCEPT)
    assert (done.kept, done.buckets) == (6, ["django", "django:site", "django:site:eu"])
    reasons = ["for limits", "list", "of no adapter", "set", UNKNOWN_VALUE]
    assert done.unsupported == dict.fromkeys(reasons, 1)
    for number, (_, ours) in enumerate(caches):
        assert (ours.get(session), ours.get("visits")) == ({"user": number}, number)

    assert backup.import_for(node, server.url, "django", key_prefix="site").unsupported[
        OTHER_PREFIX
    ]
    node.atomic("djangonaut").put(":1:mine", 1)
    assert back(node, server, "django").written == 6
    assert back(node, server, "django", key_prefix="site").written == 2


@pytest.mark.parametrize(
    ("prefix", "value"), [("site:1", "ada"), ("site:1:eu", "ada"), ("shop", 7)]
)
def test_a_prefix_that_the_keys_cannot_tell_is_asked_for(
    node, server, django_caches, prefix, value
):
    """The keys went into the bucket of ``site``, or were left out, and the import succeeded."""
    theirs, ours = django_caches(KEY_PREFIX=prefix)
    theirs.set("token", value)
    django_caches(KEY_PREFIX="site")[0].set("page", "of another cache")
    with pytest.raises(UsageError, match=f"'{prefix}'.*--key-prefix"):
        backup.import_for(node, server.url, "django")
    assert not list(node.atomic("django:site"))
    backup.import_for(node, server.url, "django", key_prefix=prefix)
    assert ours.get("token") == value


def test_django_reads_what_django_redis_has_wrapped(node, server, django_caches, caplog):
    _, ours = django_caches(KEY_PREFIX="shop")
    server.client.mset(
        {f"shop:1:{key}": zlib.compress(herd_pickle(it)) for key, it in VALUES.items()}
    )
    server.client.set("shop:1:odd", herd_pickle(1).replace(b")\x81", b")R"))
    assert backup.import_for(node, server.url, "django", key_prefix="shop", **ACCEPT)[:4] == (
        5,
        0,
        0,
        {UNKNOWN_VALUE: 1},
    )
    assert (ours.get_many(VALUES), ours.incr("number")) == (VALUES, -6)
    assert "5 values were decompressed" in caplog.text


PAGE = "<p>tea</p>" * 50


def evictable_keys(node):
    backup.export_to(node, file := io.BytesIO(), share=1)
    return {it["key"] for it in map(json.loads, file.getvalue().splitlines()) if it.get("evict")}


@pytest.mark.slow
def test_imported_entries_may_be_evicted_but_no_sessions_or_counters(node, server, django_caches):
    """Imported pages that nobody read took the room of new ones until they expired."""
    session, copy = "django.contrib.sessions.cacheabc", "django.contrib.sessions.cached_dbabc"
    login = {"_auth_user_id": "1"}
    django_caches()[0].set_many({"page": PAGE, "n": 1, session: {}, copy: login, "hashed": login})
    for key, value in {"view": PAGE, "session:a": {}, "renamed": {"_permanent": True}}.items():
        server.client.set(f"flask_cache_{key}", b"!" + pickle.dumps(value))
    server.client.set("celery-task-meta-1", "{}")
    for adapter in ("django", "flask-caching", "celery"):
        assert backup.import_for(node, server.url, adapter).written
    assert evictable_keys(node) == {":1:page", f":1:{copy}", "view"}
    assert (
        main(["import", node.address, server.url, "--for=django", "--overwrite", "--no-evict"]) == 0
    )
    assert evictable_keys(node) == {"view"}


@pytest.mark.slow
@pytest.mark.parametrize("dumps", [pickle.dumps, lambda it: json.dumps(it).encode()])
def test_imported_locks_and_sessions_of_any_prefix_are_never_evicted(node, server, dumps):
    """A full cache dropped the carts of anonymous users, and the marks that ``add`` had set."""
    cart = {"cart": PAGE}
    entries = {f"shop{'k7' * 16}": cart, "sent:7": True, "lock": str(uuid.uuid4())}
    entries |= {"product:7": cart, "k7" * 16: PAGE}
    for key, value in entries.items():
        server.client.set(f":1:{key}", dumps(value))
        server.client.set(f"flask_cache_{key}", b"!" + pickle.dumps(value))
    for adapter in ("django", "flask-caching"):
        assert backup.import_for(node, server.url, adapter).written == len(entries)
    cached = {"product:7", "k7" * 16}
    assert evictable_keys(node) == cached | {f":1:{it}" for it in cached}


def test_django_with_a_key_function_and_json(node, server, django_caches, caplog):
    options = {"serializer": "django.core.signing.JSONSerializer"}
    theirs, ours = django_caches(KEY_FUNCTION=lambda key, *_: f"my/{key}", OPTIONS=options)
    theirs.set_many({"cart": ["tea"], "visits": 1})
    server.client.set("celery-task-meta-1", "{}")
    with pytest.raises(UsageError, match=r"no key of django.*--bucket"):
        backup.import_for(node, server.url, "django")
    assert backup.import_for(node, server.url, "django", bucket="django").written == 2
    assert "1 values are JSON" in caplog.text
    assert (ours.get("cart"), ours.incr("visits")) == (["tea"], 2)
    back(node, server, "django", bucket="django")
    assert server.client.mget("my/cart", "my/visits") == [b'["tea"]', b"2"]


def test_a_second_import_replaces_only_when_told_and_deletes_nothing(node, server, django_caches):
    theirs, ours = django_caches()
    theirs.set_many({"changed": "old", "ended-in-redis": 1, "ended-in-ring": 1})
    backup.import_for(node, server.url, "django")
    theirs.set("new", 1)
    theirs.delete("ended-in-redis")
    ours.set("changed", "newer")
    ours.delete("ended-in-ring")
    assert backup.import_for(node, server.url, "django")[:2] == (2, 1)
    assert (len(ours.keys("*")), ours.get("changed")) == (4, "newer")
    backup.import_for(node, server.url, "django", overwrite=True)
    assert ours.get("changed") == "old"


SITE = """
import sys, django
from django.conf import settings

ring, redis, empty_redis = sys.argv[1:]
def caches(backend, location):
    return {"default": {"BACKEND": backend, "LOCATION": location, "KEY_PREFIX": "shop"}}
settings.configure(
    SECRET_KEY="of no use", ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], USE_TZ=True,
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)
django.setup()
from django.contrib.auth import models, views
from django.core.management import call_command
from django.http import HttpResponse
from django.test import Client, override_settings
from django.urls import path
from dynamokv.cli import main

urlpatterns = [
    path("", lambda request: HttpResponse(request.user.username or "-")),
    path("login", views.LoginView.as_view(next_page="/")),
    path("logout", views.LogoutView.as_view(next_page="/")),
]
call_command("migrate", verbosity=0)
cookies = {}

def log_in(name):
    models.User.objects.create_user(name, password="secret")
    answer = Client().post("/login", {"username": name, "password": "secret"})
    cookies[name] = f"sessionid={answer.cookies['sessionid'].value}"

def show():
    print("users:", *(Client(HTTP_COOKIE=it).get("/").content.decode() for it in cookies.values()))

with override_settings(CACHES=caches("django.core.cache.backends.redis.RedisCache", redis)):
    log_in("ada"), log_in("bob"), show()
with override_settings(CACHES=caches("dynamokv.contrib.django.DynamoCache", ring)):
    main(["import", ring, redis]), show()
    main(["import", ring, redis, "--for", "django"]), show()
    log_in("eve"), Client().post("/logout", HTTP_COOKIE=cookies["bob"])
main(["export", ring, empty_redis, "--for", "django"])
with override_settings(CACHES=caches("django.core.cache.backends.redis.RedisCache", empty_redis)):
    show()
"""


@pytest.mark.slow
def test_django_users_stay_logged_in_there_and_back(server, url, tmp_path):
    ended = run_python("-c", SITE, url, server.url, f"{server.url}/1", cwd=tmp_path)
    assert ended.returncode == 0, ended.stderr
    seen = [line[7:] for line in ended.stdout.splitlines() if line.startswith("users:")]
    assert seen == ["ada bob", "- -", "ada bob", "ada - eve"]
    assert "import them with --for django" in ended.stderr


# --- cachelib and Flask ---------------------------------------------------------------------------


@pytest.mark.parametrize("prefix", ["", "shop", "p" * 70])
def test_cachelib(node, server, prefix):
    from cachelib import RedisCache

    from dynamokv.contrib.cachelib import DynamoKVCache

    theirs = RedisCache(server.client, key_prefix=prefix)
    ours = DynamoKVCache(node, key_prefix=prefix)
    theirs.set_many(VALUES | {LONG: "long"}, timeout=3600)
    theirs.inc("visits")
    server.client.set("LIMITS:a", 1)
    done = backup.import_for(node, server.url, "cachelib", key_prefix=prefix)
    assert done[:4] == (7, 0, 0, {"for limits": 1})
    assert (ours.get_dict(*VALUES), ours.get(LONG), ours.inc("visits")) == (VALUES, "long", 2)
    assert back(node, server, "cachelib", key_prefix=prefix, **ACCEPT)[:4] == (
        6,
        0,
        0,
        {HASHED_KEY: 1},
    )
    assert (theirs.get_dict(*VALUES), theirs.inc("visits")) == (VALUES, 3)
    assert server.client.ttl(f"{prefix}text") == HOUR


@pytest.mark.slow
def test_flask_caching_remembers_its_results(node, server):
    from flask import Flask
    from flask_caching import Cache

    calls = []

    def price(item):
        calls.append(item)
        return len(item)

    def priced(items, **config):
        app = Flask(__name__)
        with app.app_context():
            return list(map(Cache(app, config=config).memoize(3600)(price), items))

    theirs = {"CACHE_TYPE": "RedisCache", "CACHE_REDIS_HOST": server.client}
    ours = {"CACHE_TYPE": "dynamokv.contrib.flask_caching.DynamoKVCache"}
    priced(["tea"], **theirs)
    assert backup.import_for(node, server.url, "flask-caching").unsupported == {}
    assert priced(["tea", "milk"], **ours, CACHE_OPTIONS={"store": node}) == [3, 4]
    back(node, server, "flask-caching")
    assert (priced(["tea", "milk"], **theirs), calls) == ([3, 4], ["tea", "milk"])


def session_site(**config):
    """A function that returns the session of an id, after it has applied some changes."""
    from flask import Flask, session
    from flask_session import Session

    app = Flask(__name__)
    app.config.update(PERMANENT_SESSION_LIFETIME=3600, SESSION_REFRESH_EACH_REQUEST=False, **config)
    Session(app)

    def visit(sid="", **changes):
        with app.test_request_context(headers={"Cookie": f"session={sid}"}):
            if changes:
                session.update(changes)
            app.process_response(app.response_class())
            return session.sid, dict(session)

    return visit


@pytest.mark.parametrize("format", ["msgpack", "json"])
def test_flask_session(node, server, format):
    from dynamokv.contrib.cachelib import DynamoKVCache

    theirs = session_site(
        SESSION_TYPE="redis", SESSION_REDIS=server.client, SESSION_SERIALIZATION_FORMAT=format
    )
    ours = session_site(
        SESSION_TYPE="cachelib", SESSION_CACHELIB=DynamoKVCache(node, key_prefix="sessions")
    )
    rich = {"at": datetime(2026, 1, 2, tzinfo=UTC), "raw": b"\xff", "_flashes": [("a", "b")]}
    ada, bob = theirs(theirs(user="ada", **rich)[0]), theirs(user="bob")
    server.client.set("session:old", pickle.dumps({"user": "eve"}))
    server.client.mset({"session:list": "[1]", "session:packed": zlib.compress(b"{}")})
    assert backup.import_for(node, server.url, "flask-session", **ACCEPT)[:4] == (
        3,
        0,
        0,
        {UNKNOWN_VALUE: 2},
    )
    assert [ours(ada[0]), ours(bob[0]), ours("old")] == [ada, bob, ("old", {"user": "eve"})]
    bob = ours(bob[0], cart=["tea"])
    assert back(node, server, "flask-session")[:4] == (3, 0, 0, {})
    assert [theirs(ada[0]), theirs(bob[0])] == [ada, bob]
    assert server.client.ttl(f"session:{ada[0]}") == HOUR


# --- limits, Celery and py-key-value --------------------------------------------------------------


def test_limits_go_on_counting_in_fixed_windows(node, server, url):
    from limits import parse, storage, strategies

    from dynamokv.contrib.limits import DynamoKVStorage

    theirs = storage.RedisStorage(server.url, connection_pool=server.client.connection_pool)
    ours, limit = DynamoKVStorage(url), parse("5/hour")
    old, new = map(strategies.FixedWindowRateLimiter, (theirs, ours))
    for name in ("fixed-window", "moving-window", "sliding-window-counter"):
        strategies.STRATEGIES[name](theirs).hit(limit, name)
    old.hit(limit, "ada", cost=3)
    old.hit(limit, LONG)
    assert backup.import_for(node, server.url, "limits", **ACCEPT)[:4] == (
        3,
        0,
        0,
        {"list": 1, WINDOW: 1},
    )
    assert [new.get_window_stats(limit, it).remaining for it in ("ada", LONG)] == [2, 4]
    new.hit(limit, "ada")
    strategies.MovingWindowRateLimiter(ours).hit(limit, "ada")
    ours.close()
    assert back(node, server, "limits", **ACCEPT)[:4] == (2, 0, 0, {HASHED_KEY: 1, WINDOW: 1})
    assert [old.hit(limit, "ada"), old.hit(limit, "ada")] == [True, False]
    assert server.client.ttl(f"LIMITS:{limit.key_for('ada')}") == HOUR


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"result_serializer": "pickle", "accept_content": ["pickle"], "result_compression": "gzip"},
        {"result_backend_transport_options": {"global_keyprefix": "shop"}},
    ],
)
def test_celery_results(node, server, url, settings):
    from celery import Celery

    def backend(name):
        app = Celery(backend=name, set_as_current=False)
        app.conf.update(result_expires=3600, **settings)
        return app.backend

    theirs = backend(server.url)
    theirs.client = server.client
    ours = backend(f"dynamokv.contrib.celery:DynamoKVBackend+{url}")
    with ours.store:
        theirs.mark_as_done("old", {"sum": "é"})
        theirs.save_group("group", theirs.app.GroupResult("group", []))
        theirs.set_chord_size("chord", 2)
        server.client.set(":1:celery-task-meta-cached", pickle.dumps("{}"))
        done = backup.import_for(node, server.url, "celery", **ACCEPT)
        assert done[:4] == (2, 0, 0, {CHORD: 1, "for django": 1})
        assert (ours.get_result("old"), ours.restore_group("group").id) == ({"sum": "é"}, "group")
        ours.mark_as_done("new", "ü")
        node.atomic("celery").put(ours.get_key_for_chord("chord"), 1)
    assert back(node, server, "celery", **ACCEPT)[:4] == (3, 0, 0, {CHORD: 1})
    assert (theirs.get_result("old"), theirs.get_result("new")) == ({"sum": "é"}, "ü")
    assert server.client.ttl(theirs.get_key_for_task("old")) == HOUR


@pytest.mark.slow
def test_key_value(node, server):
    from key_value.aio.stores.redis import RedisStore

    from dynamokv.contrib.key_value import DynamoKVStore

    places = [("ada", "tokens"), ("a::b", "c::d/é"), (LONG, LONG)]

    async def put(store, number):
        async with store:
            for key, collection in places:
                await store.put(f"{key}{number}", {"n": number}, collection=collection, ttl=3600)

    async def read(store, number):
        async with store:
            return [await store.ttl(f"{key}{number}", collection=it) for key, it in places]

    asyncio.run(put(RedisStore(url=server.url), 1))
    server.client.set("tokens::mine", '{"value": {}}')
    assert backup.import_for(node, server.url, "key-value")[:4] == (3, 0, 0, {"of no adapter": 1})
    assert asyncio.run(read(DynamoKVStore(client=node), 1)) == [({"n": 1}, HOUR)] * 3
    asyncio.run(put(DynamoKVStore(client=node), 2))
    assert back(node, server, "key-value")[:4] == (6, 0, 0, {})
    assert asyncio.run(read(RedisStore(url=server.url), 2)) == [({"n": 2}, HOUR)] * 3


# --- all adapters ---------------------------------------------------------------------------------


class Trap:
    """Loading its pickle fails the test."""

    def __reduce__(self):
        return pytest.fail, ("a pickle was loaded",)


def test_a_plain_import_names_each_option_and_no_copy_loads_a_pickle(node, server, caplog):
    trap = pickle.dumps(Trap())
    strings = {
        ":1:a": trap,
        "flask_cache_a": b"!" + trap,
        "a": b"!" + trap,
        f"session:{'a' * 43}": trap,
        "celery-task-meta-a": trap,
        "LIMITS:a": b"1",
        "a::b": b'{"collection": "a", "key": "b", "value": {}}',
    }
    server.client.mset({"user:7:name": "Ada", "session:ada": "{}"})
    backup.import_redis(node, server.url)
    assert "--for" not in caplog.text
    server.client.flushall()
    server.client.mset(strings)
    backup.import_redis(node, server.url)
    for adapter in backup.ADAPTERS:
        assert f"--for {adapter} " in caplog.text
        prefix = "" if adapter == "cachelib" else None
        assert backup.import_for(node, server.url, adapter, key_prefix=prefix).written == 1
    server.client.flushall()
    for adapter in backup.ADAPTERS:
        backup.export_for(node, server.url, adapter, share=1)
    assert server.client.mget(list(strings)) == list(strings.values())


def test_errors_name_their_cause(node, server):
    with pytest.raises(UsageError, match="one of cachelib, celery, django"):
        backup.import_for(node, server.url, "rails")
    with pytest.raises(UsageError, match="key_prefix must be str or bytes"):
        backup.import_for(node, server.url, "django", key_prefix=1)
    with pytest.raises(UsageError, match="--key-prefix"):
        backup.import_for(node, server.url, "cachelib")
    with pytest.raises(UsageError, match="omit --no-evict"):
        backup.import_for(node, server.url, "celery", evict=False)
    with pytest.raises(UsageError, match="the ring has no key of limits"):
        backup.export_for(node, server.url, "limits")
    server.client.set("shop:LIMITER/ada/5/1/hour", 1)
    with pytest.raises(BackupError, match=f"{OTHER_PREFIX}.*--key-prefix"):
        backup.import_for(node, server.url, "limits")
    assert backup.import_for(node, server.url, "limits", key_prefix="shop").written == 1
    with pytest.raises(BackupError, match=r"cannot be written .*Authentication"):
        backup.export_for(node, server.url.replace(PASSWORD, "wrong"), "limits")
    node.atomic("LIMITS").put("fixed:a", 1)
    server.client.execute_command("ACL", "SETUSER", "reader", "on", f">{PASSWORD}", "~*", "+ping")
    with pytest.raises(BackupError, match=r"cannot be written .*'set' command"):
        backup.export_for(node, server.url.replace("//", "//reader"), "limits")
