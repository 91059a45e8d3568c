"""The same calls go to django-redis on a real Redis and to ``DjangoRedisCache``. Their results must
be equal, also in type, and an error of ours must be an instance of their error's class."""

import enum
import inspect
import random
from datetime import UTC, datetime, timedelta

import pytest
from redis.exceptions import LockNotOwnedError

from dynamokv.contrib.django import DjangoRedisCache
from tests.support.redis_server import redis_server

theirs_module = pytest.importorskip("django_redis.cache")

JSON = "django_redis.serializers.json.JSONSerializer"
KEYS = ["a", "b", "c", "with space"]
MEMBERS = ["x", "y", "long name", "7", 7, 10, 300, 513, -1, 1 << 70, 1.5]
SCORES = [0, 1, 1, 2.5, -3, "2", float("inf"), "-inf"]
BOUNDS = ["-inf", "(-inf", 0, 1, "(1", "+inf", 2.5, "(inf", b"(2", "+inf", "many"]
FIELDS = ["f", "g", b"f", 7, "7", 1.5, "é", True]
FAR = datetime(2100, 1, 1, tzinfo=UTC)


class Colour(enum.IntEnum):
    RED = 1


@pytest.fixture(scope="module")
def server():
    with redis_server() as found:
        yield found


@pytest.fixture
def both(server, node, request, monkeypatch):
    opened = []

    def make(**options):
        params = {"KEY_PREFIX": request.node.name[:50].replace("[", "-"), "OPTIONS": options}
        theirs = theirs_module.RedisCache(server.url, params)
        opened.append(theirs)
        return theirs, DjangoRedisCache([node.address], params)

    for module in ("cache", "pool", "client.default"):  # This process has no Django settings.
        monkeypatch.setattr(f"django_redis.{module}.settings", object())
    yield make
    for cache in opened:
        cache.clear()
        cache.client.do_close_clients()


def call(method, *arguments, **options):
    return method, arguments, options


def outcome(cache, method, arguments, options):
    try:
        result = getattr(cache, method)(*arguments, **options)
        if method in ("keys", "iter_keys", "sscan_iter"):
            return sorted(result, key=repr)
    except Exception as error:
        return error
    if method in ("ttl", "pttl") and result:
        return "expires"
    return result


def shown(result):
    return sorted(map(repr, result)) if isinstance(result, set) else repr(result)


def compare(caches, calls):
    """Returns the methods that had a result other than an error or an empty one."""
    effective = set()
    for number, it in enumerate(calls):
        expected, found = (outcome(cache, *it) for cache in caches)
        if isinstance(expected, Exception):
            assert isinstance(found, type(expected)), (number, it, expected, found)
        else:
            assert shown(found) == shown(expected), (number, it)
            effective |= {it[0]} if found else set()
    return effective


def any_key_calls(rng, key):
    """They work on a key of any type."""
    one = rng.choice
    return [
        *(call(method, key) for method in ("has_key", "ttl", "pttl", "persist", "delete", "get")),
        call("expire", key, one([3600, timedelta(hours=1), "3600", 0, -1])),
        call("pexpire", key, one([3_600_000, timedelta(hours=1), 0])),
        call("expire_at", key, one([FAR, int(FAR.timestamp()), 5])),
        call("pexpire_at", key, one([FAR, int(FAR.timestamp()) * 1000, 5])),
        call("touch", key, one([3600, None, 0])),
        call("get_many", KEYS),
        call("delete_many", [key, key, "missing"]),
        call("keys", one(["*", "[ab]", "with*"])),
    ]


def value_calls(rng, key):
    one, value = rng.choice, rng.choice([1, 2, 1 << 70, 0.5])
    return [
        *(call("set", key, value, one([3600, None, 0]), **{it: True}) for it in ("nx", "xx")),
        call("set", key, value, nx=True, xx=True),
        *[call("set", key, value)] * 2,
        call("add", key, value, one([3600, None, -1])),
        call("set_many", {key: value}, 3600),
        call("get_or_set", key, value),
        call("incr", key, one([1, -5]), ignore_key_check=one([False, True])),
        call("decr", key),
        call("delete_pattern", "[bc]"),
        call("iter_keys", "?"),
    ]


def set_calls(rng, key):
    some, member = rng.sample(MEMBERS, rng.randrange(5)), rng.choice(MEMBERS)
    others = rng.choices(KEYS, k=rng.randrange(1, 3))
    return [
        *[call("sadd", key, *some)] * 8,
        call("srem", key, *some),
        call("smismember", key, *some[:1] or [member]),
        *(call(method, key) for method in ("scard", "smembers", "sscan", "sscan_iter")),
        *(call(f"s{method}", key, *others[:1]) for method in ("diff", "inter", "union")),
        *(call(f"s{method}store", key, *others) for method in ("diff", "inter", "union")),
        *(call("sismember", key, it) for it in MEMBERS[3:6]),
        call("smove", key, others[0], member),
        call("spop", key, rng.choice([0, 50, -1])),
    ]


def hash_calls(rng, key):
    field, value = rng.choice(FIELDS), rng.choice([*MEMBERS, None])
    return [
        *[call("hset", key, field, value)] * 3,
        call("hset", key, mapping=dict.fromkeys(rng.sample(FIELDS, rng.randrange(3)), value)),
        *(call(method, key, field) for method in ("hdel", "hexists")),
        *(call(method, key) for method in ("hlen", "hkeys")),
    ]


def sorted_set_calls(rng, key):
    one, pool = rng.choice, MEMBERS[:3] if key < "c" else MEMBERS[4:10]
    scores = {it: one(SCORES) for it in rng.sample(pool, rng.randrange(4))}
    flags = dict.fromkeys(rng.sample(["nx", "xx", "ch", "incr", "gt", "lt"], one([1, 2])), True)
    bounds, indexes = [one(BOUNDS[:6]), one(BOUNDS[3:])], rng.choices(range(-4, 4), k=2)
    page = one([{}, {}, {"start": one([0, 1, -1]), "num": one([0, 1, -1])}, {"num": 1}])
    shape = {"withscores": one([False, True])}
    return [
        *[call("zadd", key, scores)] * 6,
        *[call("zadd", key, scores, **flags)] * 4,
        call("zincrby", key, one(SCORES), one(pool)),
        call("zrem", key, *scores),
        call("zcard", key),
        *(call(method, key, one(pool)) for method in ("zscore", "zrank")),
        *(call(method, key, one([None, 0, 2, -1])) for method in ("zpopmin", "zpopmax")),
        *(call(method, key, *bounds) for method in ("zcount", "zremrangebyscore")),
        *(call(method, key, *indexes, **shape) for method in ("zrange", "zrevrange")),
        call("zrange", key, 0, -1, desc=one([False, True]), withscores=True),
        *[call("zrangebyscore", key, *bounds, **page, **shape)] * 2,
        *[call("zrevrangebyscore", key, *bounds[::-1], **page, **shape)] * 2,
    ]


KINDS = [value_calls, set_calls, hash_calls, sorted_set_calls]


def random_calls(seed, kinds, count):
    rng = random.Random(seed)
    for _ in range(count):
        kind = any_key_calls if rng.random() < 0.2 else rng.choice(kinds)
        yield rng.choice(kind(rng, rng.choice(KEYS)))


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_random_calls_on_one_type(both, kind):
    effective = compare(both(), random_calls(1, [kind], 400))
    assert effective >= {method for method, *_ in kind(random.Random(0), "a")} - {"set_many"}


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"SERIALIZER": JSON}], ids=["pickle", "json"])
def test_random_calls_on_all_types(both, options):
    """Most of them meet a key of another type."""
    assert len(compare(both(**options), random_calls(2, KINDS[1:], 250))) > 20


def test_it_has_every_method_of_django_redis_with_its_arguments():
    from django_redis.client import DefaultClient

    def parameters(function):
        found = inspect.signature(function).parameters.values()
        return [(it.name, it.kind, it.default) for it in found]

    methods = [it for it in vars(theirs_module.RedisCache) if not it.startswith("_")]
    methods = sorted(set(methods) - {"client", "close", "clear"})
    assert len(methods) > 55
    for name in methods:
        ours, theirs = (parameters(getattr(it, name)) for it in (DjangoRedisCache, DefaultClient))
        # A last argument ``client`` is taken by name, and is not in our signature.
        assert theirs in (ours, [*ours, ("client", theirs[-1][1], None)]), name


def test_the_client_has_every_public_attribute_of_django_redis(both):
    theirs, ours = (cache.client for cache in both())
    missing = [it for it in dir(theirs) if not it.startswith("_") and not hasattr(ours, it)]
    assert missing == ["connection_factory"]  # It makes raw clients.


@pytest.mark.parametrize("options", [{}, {"SERIALIZER": JSON}], ids=["pickle", "json"])
def test_the_client_makes_the_same_keys_patterns_and_values(both, options):
    outcomes = []
    for cache in both(PICKLE_VERSION=5, **options):
        client = cache.client
        cache.set_many({"user:1": 1, "user:2": 2, "page": 3}, version=2)
        cache.set("user:3", 4)
        key, pattern = client.make_key("user:1", 2), client.make_pattern("user:*", 2)
        results = [key, pattern, client.make_pattern(pattern), client.reverse_key(key)]
        results += [sorted(cache.keys(pattern)), sorted(cache.iter_keys(pattern))]
        results += [cache.keys(client.make_key("user:*")), cache.delete_pattern(pattern)]
        results += [client.disconnect(), client.do_close_clients(), cache.keys("*", version=2)]
        for value in (7, 1 << 70, "text"):
            data = client.encode(value, allow_int=False)
            results += [client.encode(value), data, client.decode(data)]
        outcomes.append(list(map(repr, results)))
    assert outcomes[0] == outcomes[1]
    assert outcomes[0][3:5] == ["'user:1'", "['user:1', 'user:2']"]


def test_members_of_equal_score_have_the_same_order(both):
    """Among texts, an integer was ranked by the pickle of a tuple, which is longer than its own."""
    theirs, ours = caches = both()
    for cache in caches:
        cache.zadd("z", dict.fromkeys(MEMBERS, 1))
    assert ours.zrange("z", 0, -1) == theirs.zrange("z", 0, -1)


def test_calls_whose_results_depend_on_versions_types_or_one_member(both):
    calls = [
        call("set", "enum", Colour.RED),
        call("get", "enum"),
        call("set", "brief", "value", 3600, 1, None, True),
        *(call(it, "brief", version=2) for it in ("get", "incr_version")),
        call("incr_version", "brief"),
        *(call(it, "brief", version=2) for it in ("get", "ttl", "decr_version")),
        call("expire", "brief", None),
        call("expire_at", "brief", "tomorrow"),
        call("sadd", "from", "x", version=2),
        call("smove", "from", "to", "x", version=2),
        *(call("srandmember", "to", count) for count in (None, 0, 3, -3)),
        *(call("sscan", "to", match) for match in ("x", "y", "?")),
        *[call("spop", "to"), call("srandmember", "to"), call("srandmember", "to", -2)] * 2,
        call("zadd", "z", {"x": 2, "y": 2.5}),
        *(call("zrange", "z", 0, -1, False, True, cast) for cast in (int, str, bytes.decode)),
        call("incr", "visits", 5, ignore_key_check=True),
        call("ttl", "visits"),
        call("set", "gone", 1),
        call("delete", "gone", prefix="another"),
        call("delete_many", iter([])),
    ]
    assert len(compare(both(), calls)) > 10


def test_locks_fail_with_the_same_errors(both):
    outcomes = []
    for cache in both():
        first, second = (cache.lock("report", timeout=3600, blocking=False) for _ in range(2))
        results = [first.acquire(), second.acquire(), first.owned(), second.locked()]
        results += [outcome(second, it, (), {}) for it in ("__enter__", "release", "reacquire")]
        results += [first.extend(5), cache.delete("report")]
        outcomes.append(results + [outcome(first, it, (), {}) for it in ("reacquire", "release")])
    for expected, found in zip(*outcomes, strict=True):
        assert found == expected or (isinstance(expected, Exception) and found.args)
        assert isinstance(found, type(expected))


@pytest.mark.parametrize("token", ["job-17", b"job-17"])
def test_a_task_frees_the_lock_of_a_view_by_its_token(both, token):
    for cache in both():
        view, task = (cache.lock("report", timeout=3600, blocking=False) for _ in range(2))
        assert view.acquire(token="job-17")
        with pytest.raises(LockNotOwnedError):
            task.do_release("job-18")
        task.do_release(token)
        assert view.acquire(token="job-17")
        task.local.token = token
        assert task.extend(5)
        task.release()
        assert (task.locked(), task.local.token) == (False, None)


@pytest.mark.parametrize("delta", ["5", b"-5", "five"])
def test_incr_takes_the_text_of_an_integer(both, delta):
    calls = [call("set", "number", 1), call("set", "text", "a")]
    calls += [call("incr", key, delta) for key in ("number", "text", "missing")]
    assert "incr" in compare(both(), calls)


class Size(enum.StrEnum):
    ONE = "1"


class Number(int):
    pass


class Text(str):
    pass


@pytest.mark.slow
@pytest.mark.parametrize("name", ["pickle.Pickle", "json.JSON", "msgpack.MSGPack"])
def test_values_that_look_alike_are_one_member_exactly_if_they_are_in_redis(both, name):
    """With JSON, an ``IntEnum`` could not be removed by the number that ``smembers`` returned."""
    pytest.importorskip(name.partition(".")[0])
    caches = both(SERIALIZER=f"django_redis.serializers.{name}Serializer")
    caches[1].clear()  # The cases share a KEY_PREFIX.
    alike = [1, Colour.RED, True, 1.0, "1", Size.ONE, Text("1"), Number(1)]
    for first in alike:
        calls = [call("delete_many", [*"sthz"]), call("sadd", "s", first), call("smembers", "s")]
        calls += [call("set", "v", first), call("get", "v"), call("smismember", "s", *alike)]
        calls += [call("sadd", "t", *alike), call("scard", "t"), call("sdiffstore", "t", "t", "s")]
        calls += [call("smove", "s", "t", 1), call("srem", "t", 1), call("srem", "s", Colour.RED)]
        calls += [call("hset", "h", first, first), call("hkeys", "h")]
        calls += [call("hexists", "h", it) for it in alike]
        # django-redis pickles a subclass of int in a sorted set, where it is a plain number here.
        ranked = alike[:-1] if "pickle" in name else alike
        if any(first is it for it in ranked):
            calls += [call("zadd", "z", {first: 1}), *(call("zscore", "z", it) for it in ranked)]
            calls += [call("zincrby", "z", 1, 1), call("zrange", "z", 0, -1, withscores=True)]
            calls += [call("zrem", "z", Colour.RED), call("zcard", "z")]
        assert "sadd" in compare(caches, calls)


def test_members_keep_the_encodings_by_which_earlier_releases_find_them(both):
    _, cache = both(SERIALIZER=JSON)
    bucket, name = cache._bucket, cache.make_key("s")
    bucket.put(name, ["set", dict.fromkeys([b"2", b"3", 3])])
    assert (cache.sadd("s", 2, Colour.RED, 4), cache.scard("s")) == (2, 4)
    assert set(bucket.get(name)[1]) == {b"1", b"2", b"3", 3, 4}
    assert (cache.srem("s", *cache.smembers("s")), name in bucket) == (4, False)
