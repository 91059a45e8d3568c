"""``DjangoRedisCache``: what a comparison of single calls with Redis does not show."""

import asyncio
import logging
import pickle
import random
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

import dynamokv
from dynamokv.api.atomic import calls
from dynamokv.api.large.heads import PARTS_BUCKET
from dynamokv.config import ClientConfig
from dynamokv.contrib.django import (
    DjangoRedisCache,
    DynamoCache,
    NoRedisClient,
    WrongType,
)
from dynamokv.contrib.django.redis_api import options, stored
from dynamokv.contrib.django.redis_api.sets import CLAIM_SECONDS
from dynamokv.records import evictable
from dynamokv.wire.messages.atomic import Action
from tests.documents import ROOT, run_python

redis = pytest.importorskip("redis")

GOLDEN = ROOT / "tests/golden/django-collections-v1.txt"
HOUR = pytest.approx(3600, abs=600)


@pytest.fixture
def params(request):
    return {"KEY_PREFIX": request.node.name}


@pytest.fixture
def cache(node, params):
    return DjangoRedisCache([node.address], params)


@pytest.fixture
def other(node, params):
    """The same cache through another handle, whose calls take no turns with those of ``cache``."""
    return DjangoRedisCache("", {**params, "OPTIONS": {"store": node}})


@pytest.fixture(scope="module")
def closed():
    """A store whose every call fails."""
    with dynamokv.join(partitions=8) as node:
        pass
    return node


def content(cache, key):
    bucket = cache._bucket
    return bucket._run(calls.ask(bucket._scope, cache._key(key, None), None, Action.READ)).content


def before_next_write(monkeypatch, cache, interfere):
    """Run a function between the read of the cache's next compare-and-set and its write."""
    ask, scope, pending = calls.ask, cache._bucket._scope, [interfere]

    def interfering(used, key, timeout, action, *arguments, **named):
        if action is Action.WRITE and used is scope and pending:
            pending.pop()()
        return ask(used, key, timeout, action, *arguments, **named)

    def committing(*arguments, **named):
        if pending:
            pending.pop()()
        return commit(*arguments, **named)

    commit = cache._bucket._large.commit  # stores the head of a large entry
    monkeypatch.setattr(calls, "ask", interfering)
    monkeypatch.setattr(cache._bucket._large, "commit", committing)


# --- atomicity ------------------------------------------------------------------------------------


def test_a_member_that_another_process_pops_first_is_not_popped_again(cache, other, monkeypatch):
    cache.sadd("jobs", "only")
    popped = []
    before_next_write(monkeypatch, cache, lambda: popped.append(other.spop("jobs")))
    assert (cache.spop("jobs"), popped) == (None, ["only"])


def test_xx_does_not_bring_back_a_key_that_is_deleted_meanwhile(cache, other, monkeypatch):
    cache.set("a", 1)
    before_next_write(monkeypatch, cache, lambda: other.delete("a"))
    assert (cache.set("a", 2, xx=True), cache.has_key("a")) == (False, False)


def test_incr_does_not_bring_back_a_key_without_its_expiry(cache, other, monkeypatch):
    """Users of django-redis have reported counters that never expire after this race."""
    cache.set("a", 0.5, 3600)
    before_next_write(monkeypatch, cache, lambda: other.delete("a"))
    with pytest.raises(ValueError, match="not found"):
        cache.incr("a")
    assert not cache.has_key("a")


def test_a_change_keeps_an_expiry_that_is_set_meanwhile(cache, other, monkeypatch):
    cache.hset("a", "f", 1)
    before_next_write(monkeypatch, cache, lambda: other.expire("a", 3600))
    assert (cache.hset("a", "g", 2), cache.ttl("a")) == (1, HOUR)
    assert (cache.hgetall("a"), cache.hget("a", "g")) == ({"f": 1, "g": 2}, 2)
    assert cache.hget("a", "h") is None


def test_hashes_take_the_arguments_of_django_redis_6(cache):
    assert (cache.hset(name="h", key="f", value=1), cache.hset("h", key="g", value=2)) == (1, 1)
    assert cache.hgetall("h") == {"f": 1, "g": 2}
    assert (cache.hexists(name="h", key="f"), cache.hdel("h", key="f")) == (True, 1)
    assert (cache.hlen(name="h"), cache.hkeys(name="h"), cache.hlen(key="h")) == (1, ["g"], 1)
    assert (cache.hset("h", "f", 3, 2), cache.hget("h", "f", version=2)) == (1, 3)


def test_aset_many_returns_a_list(cache):
    assert (asyncio.run(cache.aset_many({"a": 1})), cache.get("a")) == ([], 1)


def test_a_union_into_one_of_its_sets_keeps_a_concurrent_member(cache, other, monkeypatch):
    cache.sadd("all", 1), cache.sadd("new", 2)
    before_next_write(monkeypatch, cache, lambda: other.sadd("all", 3))
    assert (cache.sunionstore("all", "all", "new"), cache.smembers("all")) == (3, {1, 2, 3})


def test_smove_keeps_a_member_that_is_added_again_while_it_is_claimed(cache, other, monkeypatch):
    def add_again():
        golden = GOLDEN.with_name("django-claimed-member-v1.txt").read_text().strip()
        assert content(other, "from").hex() == golden
        other.sadd("from", 7)

    cache.sadd("from", 7)
    monkeypatch.setattr("dynamokv.contrib.django.redis_api.sets._random.randbytes", bytes)
    before_next_write(monkeypatch, cache, lambda: before_next_write(monkeypatch, cache, add_again))
    assert cache.smove("from", "to", 7)
    assert cache.smembers("from") == cache.smembers("to") == {7}


def test_a_claim_lasts_as_long_as_the_write_of_its_smove_may_take():
    assert ClientConfig(nodes=["a:1"]).request_timeout <= CLAIM_SECONDS


def test_smove_puts_a_member_back_that_the_destination_refuses(cache, other, monkeypatch):
    cache.sadd("from", "job")
    before_next_write(monkeypatch, cache, lambda: other.set("to", "no set"))
    with pytest.raises(WrongType):
        cache.smove("from", "to", "job")
    assert cache.smembers("from") == {"job"}


@pytest.mark.slow
def test_concurrent_calls_have_one_winner_and_lose_nothing(cache, other):
    def work(number):
        own = (cache, other)[number % 2]
        won = [own.set("nx", number, nx=True), own.sadd("same", "x"), own.hset("h", "same", 0)]
        own.hset("h", number, number), own.zincrby("z", 1, "x")
        own.incr("count", ignore_key_check=True)
        return [*won, own.smove("one", f"to {number}", "x"), own.spop("jobs")]

    cache.sadd("jobs", *range(24)), cache.sadd("one", "x")
    with ThreadPoolExecutor(6) as pool:
        *wins, popped = zip(*pool.map(work, range(24)), strict=True)
    assert ([*map(sum, wins)], sorted(popped)) == ([1] * 4, [*range(24)])
    assert (cache.hlen("h"), cache.zscore("z", "x"), cache.get("count")) == (25, 24, 24)
    assert not cache.has_key("jobs")


# --- storage --------------------------------------------------------------------------------------


def test_collections_have_their_golden_bytes(cache):
    cache.sadd("set", 7, "seven")
    cache.hset("hash", mapping={"f": 7, 8: "eight"})
    cache.zadd("sorted", {"high": 2.5, 7: 1})
    found = {key: content(cache, key).hex() for key in ("set", "hash", "sorted")}
    assert found == dict(map(str.split, GOLDEN.read_text().splitlines()))


def test_only_a_plain_set_may_be_evicted(cache):
    cache.set("plain", "x"), cache.set("nx", "x", nx=True), cache.sadd("set", "x")
    cache.set("xx", "x"), cache.set("xx", "y", xx=True)
    assert [it for it in cache.keys("*") if content(cache, it)[:1] in evictable.KINDS] == ["plain"]


def test_both_backends_share_their_values_and_clear_takes_collections(cache, node, params):
    ordinary = DynamoCache([node.address], params)
    ordinary.set("a", [1]), cache.set("b", [2]), cache.sadd("c", 1), cache.hset("d", "f", 1)
    assert (cache.get("a"), ordinary.get("b")) == ([1], [2])
    assert (ordinary.set("a", 1), ordinary.delete_many(["a"])) == (None, None)
    cache.clear()
    assert (cache.keys("*"), cache.scard("c"), cache.hset("d", "f", 1)) == ([], 0, 1)


@pytest.mark.slow
def test_a_set_grows_past_one_value_and_shrinks_again(cache, other, node, monkeypatch):
    def parts():
        bucket = node.atomic(PARTS_BUCKET)
        return [bucket.read(key).ttl for key in bucket.keys("part:")]

    members = [random.randbytes(400_000) for _ in range(3)]
    cache.sadd("big", *members[:2]), cache.expire("big", 3600)
    assert (cache.sadd("big", members[2]), cache.ttl("big"), parts()) == (1, HOUR, [HOUR] * 3)
    assert (cache.persist("big"), parts()) == (True, [None] * 3)
    before_next_write(monkeypatch, cache, lambda: other.sadd("big", "theirs"))
    assert (cache.sadd("big", "ours"), parts()) == (1, [None] * 3)
    assert other.smembers("big") == {*members, "ours", "theirs"}
    with pytest.raises(WrongType):
        cache.incr("big")
    assert (cache.srem("big", *members), cache.scard("big"), parts()) == (3, 2, [])


def test_a_set_that_is_too_large_raises_and_stays_as_it_was(node, params):
    cache = DjangoRedisCache([node.address], {**params, "OPTIONS": {"LARGE_ENTRIES": False}})
    cache.sadd("set", 1)
    for size in (1 << 20, 33 << 20):
        with pytest.raises(dynamokv.ValueTooLarge):
            cache.sadd("set", bytes(size))
    assert (cache.smembers("set"), cache.set("value", bytes(1 << 20))) == ({1}, False)


def test_sscan_matches_the_text_of_members_of_any_length(cache):
    cache.sadd("set", "bar1", "bar12", "zoo", *range(200))
    assert (cache.sscan("set", "bar*"), cache.sscan("set", 7)) == ({"bar1", "bar12"}, {7})
    assert len(cache.sscan("set")) == 203


def test_zrank_with_its_score(cache):
    cache.zadd("z", {"a": 2, "b": 1})
    assert cache.zrank("z", "a", withscore=True) == [1, 2.0]


# --- the client -----------------------------------------------------------------------------------


def test_each_request_for_the_raw_client_names_the_cure(cache, monkeypatch):
    django_redis = pytest.importorskip("django_redis")
    monkeypatch.setattr("django.core.cache.caches", {"default": cache})
    for ask in (
        django_redis.get_redis_connection,
        lambda: cache.client.get_client(write=False),
        lambda: cache.set("a", 1, 60, None, "a pipeline"),
        lambda: cache.sadd("a", 1, client="a pipeline"),
    ):
        with pytest.raises(NoRedisClient, match=r"cache\.store") as raised:
            ask()
        assert isinstance(raised.value, NotImplementedError)
        assert not isinstance(raised.value, redis.RedisError)
    assert (cache.has_key("a"), cache.sadd("a", 1, client=None)) == (False, 1)


def test_the_client_has_the_methods_of_the_cache_and_makes_keys(cache):
    client = cache.client
    key = client.make_key("a", version=2)
    assert (client.set(key, "x"), cache.get("a", version=2), key in client) == (True, "x", True)
    assert (client.make_key(key), client.decode(client.encode([1]))) == (key, [1])
    with pytest.raises(dynamokv.UsageError, match="'another'"):
        client.make_key("a", prefix="another")
    with pytest.raises(dynamokv.UsageError, match="another"):
        client.make_pattern("a*", prefix="another")


def test_a_local_async_read_takes_no_thread(other, monkeypatch):
    other.set("a", "x"), other.sadd("set", 1)
    assert (other._reads_here("get"), other._reads_here("get_many")) == (True, True)
    assert asyncio.run(other.aget_many(["a", "set"])) == {"a": "x"}
    with pytest.raises(WrongType):
        asyncio.run(other.aget("set"))
    monkeypatch.setattr(DjangoRedisCache, "get", lambda *_: None)
    assert not other._reads_here("get")


# --- errors and settings --------------------------------------------------------------------------


def test_an_outage_is_a_connection_error_of_redis_too(closed):
    cache = DjangoRedisCache("", {"OPTIONS": {"store": closed}})
    of_a_key = "get delete has_key incr ttl persist touch keys delete_pattern smembers hlen zcard"
    calls = [getattr(cache, name) for name in of_a_key.split()]
    calls += [lambda key: cache.get_or_set(key, 1), lambda key: asyncio.run(cache.aget(key))]
    calls += [lambda key: cache.set(key, 1), lambda key: next(cache.iter_keys(key))]
    for call in (*calls, lambda key: cache.lock(key).acquire()):
        with pytest.raises(redis.ConnectionError) as raised:
            call("a")
        assert isinstance(raised.value, dynamokv.ClosedError)


def test_an_error_of_both_classes_keeps_its_fields_and_can_be_pickled(cache, monkeypatch):
    error = dynamokv.Indeterminate(2, 1, ["b"])

    def fail(*_):
        raise error

    monkeypatch.setattr(stored, "change_entry", fail)
    with pytest.raises(redis.TimeoutError) as raised:
        cache.sadd("a", 1)
    for found in (raised.value, pickle.loads(pickle.dumps(raised.value))):  # noqa: S301
        assert isinstance(found, dynamokv.Indeterminate)
        assert (str(found), repr(found), found.needed) == (str(error), repr(error), 2)


@pytest.mark.slow
def test_neither_redis_nor_django_redis_is_imported(tmp_path):
    program = """
import sys, dynamokv
from dynamokv.contrib.django import DjangoRedisCache, WrongType
with dynamokv.join(partitions=8, durability="os") as kv:
    cache = DjangoRedisCache("", {"OPTIONS": {"store": kv}})
    cache.sadd("a", 1)
    try:
        cache.get("a")
    except WrongType as error:
        print(type(error) is WrongType, {"redis", "django_redis"} & set(sys.modules))
"""
    assert run_python("-c", program, cwd=tmp_path).stdout == "True set()\n"


def test_the_settings_of_django_redis_ignore_and_log_errors(closed, cache, caplog, monkeypatch):
    project = SimpleNamespace(
        DJANGO_REDIS_IGNORE_EXCEPTIONS=True,
        DJANGO_REDIS_LOG_IGNORED_EXCEPTIONS=True,
        DJANGO_REDIS_LOGGER="shop",
    )
    monkeypatch.setattr(options, "settings", project)
    down = DjangoRedisCache("", {"OPTIONS": {"store": closed}})
    assert (down.get("a", 7), down.set("a", 1, nx=True), down.delete_many("a")) == (7, None, None)
    assert caplog.record_tuples == [("shop", logging.ERROR, "Exception ignored")] * 3
    with pytest.raises(redis.ConnectionError):
        down.sismember("blocked", 7)


def test_options_of_django_redis_stay_unless_they_would_be_broken(node, params):
    kept = {
        "CLIENT_CLASS": "django_redis.client.DefaultClient",
        "COMPRESSOR": "django_redis.compressors.zlib.ZlibCompressor",
        "CONNECTION_POOL_KWARGS": {"max_connections": 100},
        "PARSER_CLASS": "redis.connection._HiredisParser",
    }
    assert DjangoRedisCache([node.address], {**params, "OPTIONS": kept}).set("a", 1)
    for name, value in {
        "CLIENT_CLASS": "django_redis.client.HerdClient",
        "SERIALIZER": "no.such.Serializer",
    }.items():
        with pytest.raises(dynamokv.ConfigError, match=name):
            DjangoRedisCache([node.address], {"OPTIONS": {name: value}})


@pytest.mark.parametrize(
    ("name", "replacement"),
    [
        ("USERNAME", "secret_file"),
        ("PASSWORD", "secret_file"),
        ("SOCKET_TIMEOUT", "request_timeout"),
        ("SOCKET_CONNECT_TIMEOUT", "connect_timeout"),
    ],
)
def test_credentials_and_timeouts_are_refused_with_their_replacement(node, name, replacement):
    with pytest.raises(dynamokv.ConfigError, match=f"{name}.*{replacement}"):
        DjangoRedisCache([node.address], {"OPTIONS": {name: "5"}})


def test_reverse_key_function_gives_the_keys_back(node, params):
    functions = {
        "KEY_FUNCTION": lambda key, prefix, version: f"{key}#{version}",
        "REVERSE_KEY_FUNCTION": lambda name: name.rpartition("#")[0],
    }
    cache = DjangoRedisCache([node.address], params | functions)
    cache.set("user:1", 1)
    assert cache.keys("user:*") == ["user:1"]
