"""The cache for Django. ``make conformance`` runs Django's own tests of caches and sessions."""

from __future__ import annotations

import asyncio
import socket
from collections import Counter, UserDict
from collections.abc import Callable, Iterator
from datetime import timedelta
from multiprocessing import get_context
from multiprocessing.queues import Queue
from multiprocessing.synchronize import Barrier, Event
from typing import Any, Final

import pytest

import dynamokv
from dynamokv.contrib.django import DynamoCache
from tests import waiting
from tests.chaos.ring import Ring
from tests.support import needs
from tests.support.handles import session_of

node_of_the_application: dynamokv.Node | None = None
"""Named by its dotted path, as in the settings of a project."""

Open = Callable[..., DynamoCache]


@pytest.fixture
def opened(node: dynamokv.Node, request: pytest.FixtureRequest) -> Open:
    """Opens caches whose keys no other test uses."""

    def open_one(**params: Any) -> DynamoCache:
        prefix = f"{request.node.name}{params.pop('KEY_PREFIX', '')}"
        return DynamoCache([node.address], {"KEY_PREFIX": prefix, **params})

    return open_one


def ttl_of(cache: DynamoCache, key: str) -> float | None:
    return cache._bucket.read(cache._key(key, None)).ttl


# --- settings -------------------------------------------------------------------------------------


@pytest.fixture
def absent() -> Iterator[str]:
    """An address that no member can have: its socket is ours, and does not listen."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{taken.getsockname()[1]}"


def test_nothing_is_opened_before_the_first_use(absent: str) -> None:
    cache = DynamoCache(absent, {"OPTIONS": {"timeout": 0.1}})
    cache.close()
    with pytest.raises(dynamokv.JoinTimeout, match=f"no member answered at {absent}: check"):
        cache.get("key")


@pytest.mark.parametrize("separator", [",", ";", " ; "])
def test_a_location_may_be_text(node: dynamokv.Node, absent: str, separator: str) -> None:
    cache = DynamoCache(separator.join([absent, node.address]), {})
    cache.set("text", separator)
    assert cache.get("text") == separator


def test_without_a_location_the_environment_has_it(
    node: dynamokv.Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DYNAMOKV_NODES", node.address)
    assert DynamoCache("", {"OPTIONS": {"timeout": 20}}).add("environment", 1)


def test_a_location_may_be_a_url(node):
    DynamoCache(f"dynamokv://{node.address}?timeout=20", {}).set("url", 1)
    assert DynamoCache([node.address], {}).get("url") == 1
    assert DynamoCache([f"'dynamokv://{node.address}'"], {}).get("url") == 1


def test_a_url_or_options_name_the_member_of_a_directory(tmp_path):
    by_url = DynamoCache(f"dynamokv://{tmp_path}?partitions=8", {})
    by_url.set("key", 1)
    options = {"shared": True, "data_dir": tmp_path, "partitions": 8}
    assert DynamoCache("", {"OPTIONS": options}).get("key") == 1


@pytest.mark.parametrize(
    ("location", "options", "text"),
    [
        ("", {}, "LOCATION or OPTIONS of a cache: nodes is empty: give the address"),
        ("http://host:1", {}, "nodes must be 'host:port' without a scheme"),
        ("redis://host:6379", {}, "the URL of another cache server: remove it"),
        (["rediss://host:6379"], {"shared": True}, "the URL of another cache server"),
        ("/var/lib/ring", {}, "a path: move it to OPTIONS\\['data_dir'"),
        ("", {"SHARED": True, "DATA_DIR": "ring"}, "unknown option SHARED; did you mean shared"),
        ("host:1", {"TIMEOUT": 60}, "TIMEOUT; it belongs beside OPTIONS"),
        ("host:1", {"ignore_exception": True}, "did you mean IGNORE_EXCEPTIONS"),
        ("host:1", {"CLIENT_CLASS": "a.B"}, "CLIENT_CLASS; remove it if it is left from another"),
        ("host:1", {"SERIALIZER": "missing.Serializer"}, "SERIALIZER cannot be loaded"),
        ("host:1", {"SERIALIZER": lambda options: None}, "takes no arguments"),
        ("host:1", {"request_timeuot": 1}, "unknown option request_timeuot; did you mean request"),
        ("host:1", {"MAX_ENTRIES": 9}, "unknown option MAX_ENTRIES; remove it: the members' '"),
        ("host:1", {"request_timeout": "soon"}, "request_timeout must be"),
        ("host:1", {"timeout": "soon"}, "timeout must be"),
        ("host:1", {"timeout": -1}, "timeout must be"),
        ("host:1", {"connect_timeout": -1}, "timeout must be"),
        ("host:1", {"connect_timeout": 1, "timeout": 1}, "request_timeout"),
        ("host:1", {"IGNORE_EXCEPTIONS": "some"}, "IGNORE_EXCEPTIONS must be true or false"),
        ("host:1", {"shared": True}, "LOCATION to OPTIONS\\['seeds'"),
        ("", {"shared": False, "data_dir": "ring"}, "shared must be True or 'attach'"),
        ("", {"shared": True, "data_dri": "ring"}, "did you mean data_dir"),
        ("", {"shared": True, "address": "10.0.0.1:7401"}, "secret"),
        ("dynamokv://host:1?clutser=a", {}, "did you mean cluster"),
        ("host:1", {"store": "a.b", "cluster": "c"}, "settings: remove LOCATION, cluster"),
    ],
)
def test_wrong_settings_are_refused_at_once(location: str, options: Any, text: str) -> None:
    with pytest.raises(dynamokv.UsageError, match=text):
        DynamoCache(location, {"OPTIONS": options})


def test_an_option_outside_of_options_is_refused():
    """The cache went on with pickle, and evicted what it was told to keep."""
    with pytest.raises(dynamokv.ConfigError, match=r"SERIALIZER.*OPTIONS"):
        DynamoCache("host:1", {"SERIALIZER": "django.core.signing.JSONSerializer", "TIMEOUT": 1})


@pytest.mark.parametrize("by_path", [True, False])
def test_a_member_lends_its_handle(
    node: dynamokv.Node, monkeypatch: pytest.MonkeyPatch, by_path: bool
) -> None:
    path = f"{__name__}.node_of_the_application"
    cache = DynamoCache("", {"OPTIONS": {"store": path if by_path else node}})
    if by_path:
        with pytest.raises(dynamokv.ConfigError, match="not None: open the handle before"):
            cache.get("key")
        monkeypatch.setitem(globals(), "node_of_the_application", node)
    cache.set("lent", by_path)
    assert DynamoCache(node.address, {}).get("lent") is by_path


# --- keys -----------------------------------------------------------------------------------------


def test_clear_spares_other_prefixes(opened: Open) -> None:
    mine, other = opened(), opened(KEY_PREFIX="2")
    for cache in (mine, other):
        cache.set_many({"a": 1, "b": 2})
        cache.set("a", 3, version=2)
    mine.clear()
    assert (mine.get_many("ab"), mine.get("a", version=2)) == ({}, None)
    assert (other.get_many("ab"), other.get("a", version=2)) == ({"a": 1, "b": 2}, 3)


@pytest.mark.filterwarnings("ignore::django.core.cache.CacheKeyWarning")
def test_long_keys_and_prefixes_are_hashed(opened: Open) -> None:
    long = "é" * 1000
    caches = [opened(KEY_PREFIX=long), opened(KEY_PREFIX=long + "2"), opened()]
    for number, cache in enumerate(caches):
        cache.set_many({long: number, long + "2": "other"})
    assert [cache.get(long) for cache in caches] == [0, 1, 2]
    assert caches[0].get_many([long, long + "2", long + "3"]) == {long: 0, long + "2": "other"}
    caches[0].clear()
    assert [cache.get(long) for cache in caches] == [None, 1, 2]


# --- values ---------------------------------------------------------------------------------------


class Pair(UserDict[str, int]):
    """An object that only pickle can store."""


@pytest.mark.parametrize("value", [0, -(1 << 63), 1 << 80, True, 1.5, b"5", "5", Pair(a=1)])
def test_values_keep_their_type(opened: Open, value: object) -> None:
    cache = opened()
    cache.set("key", value)
    assert (cache.get("key"), type(cache.get("key"))) == (value, type(value))


@pytest.mark.parametrize("name", ["SERIALIZER", "serializer"])
def test_json_instead_of_pickle(opened: Open, name: str) -> None:
    cache = opened(OPTIONS={name: "django.core.signing.JSONSerializer"})
    cache.set("key", {"a": [1, None]})
    assert cache.get("key") == {"a": [1, None]}
    assert cache._bucket.get(cache._key("key", None)) == b'{"a":[1,null]}'
    cache.set("number", 41)
    assert (cache.incr("number"), cache.get("number")) == (42, 42)
    with pytest.raises(TypeError, match="not JSON serializable"):
        cache.set("key", Pair())


# --- expiry ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(("timeout", "ttl"), [({}, 300), ({"TIMEOUT": 20}, 20)])
def test_every_write_has_the_default_timeout(opened: Open, timeout: Any, ttl: int) -> None:
    cache = opened(**timeout)
    cache.set("set", 1)
    cache.add("add", 1)
    cache.set_many({"many": 1})
    cache.set("touch", 1, None)
    assert cache.touch("touch")
    for key in ("set", "add", "many", "touch"):
        assert ttl - 10 < (ttl_of(cache, key) or 0) <= ttl


@pytest.mark.parametrize("hour", ["3600", "1h", timedelta(hours=1)])
def test_a_timeout_may_be_text_or_a_timedelta(opened, hour):
    opened(TIMEOUT=hour).set("default", 1)
    opened().set("own", 1, hour)
    assert all(3000 < opened().ttl(key) <= 3600 for key in ("default", "own"))


def test_a_timeout_that_is_no_duration_is_refused(opened):
    with pytest.raises(dynamokv.UsageError, match=r"timeout .*'soon'"):
        opened().set("key", 1, "soon")
    with pytest.raises(dynamokv.ConfigError, match="TIMEOUT"):
        opened(TIMEOUT="60*60")


def test_none_is_for_ever(opened: Open) -> None:
    cache = opened()
    cache.set("set", 1, None)
    cache.add("add", 1, None)
    cache.set_many({"many": 1}, None)
    cache.set("touch", 1)
    assert cache.touch("touch", None)
    assert [ttl_of(cache, key) for key in ("set", "add", "many", "touch")] == [None] * 4
    assert len(cache.get_many(["set", "add", "many", "touch"])) == 4


@pytest.mark.parametrize("timeout", [0, -1, -0.5])
def test_what_has_no_time_left_is_gone(opened: Open, timeout: float) -> None:
    cache = opened()
    cache.set_many(dict.fromkeys(["set", "many", "touch", "add"], 1))
    cache.set("set", 2, timeout)
    cache.set_many({"many": 2}, timeout)
    assert cache.touch("touch", timeout)
    assert not cache.add("add", 2, timeout)
    assert cache.add("another", 2, timeout)
    assert cache.get_many(["set", "many", "touch", "add", "another"]) == {"add": 1}


def test_an_increment_keeps_the_expiry(opened: Open) -> None:
    """A window of a throttle ends when it should."""
    cache = opened()
    cache.add("calls", 0, 60)
    cache.incr("calls")
    assert 50 < (ttl_of(cache, "calls") or 0) <= 60


def test_the_defaults_of_a_lent_handle_do_not_count(node: dynamokv.Node) -> None:
    cache = DynamoCache("", {"OPTIONS": {"store": node.bucket("brief", ttl=60)}})
    cache.set("lasting", 1, None)
    assert ttl_of(cache, "lasting") is None


# --- increments -----------------------------------------------------------------------------------


def test_an_integer_is_incremented_by_the_ring(opened, monkeypatch):
    """With a read and a conditional write, the callers of a busy key made each other try again."""
    cache = opened()
    cache.set("hits", 5)
    monkeypatch.setattr("dynamokv.contrib.django.cache.change_entry", None)
    assert (cache.incr("hits"), cache.decr("hits", 10), cache.incr("hits", 0)) == (6, -4, -4)
    with pytest.raises(ValueError, match="Key 'missing' not found"):
        cache.incr("missing")


@pytest.mark.parametrize("delta", [1, 0, -1, (1 << 63) - 1, 1 - (1 << 63), 0.5])
def test_an_increment_creates_no_key(opened, delta):
    cache = opened()
    with pytest.raises(ValueError, match="Key 'key' not found"):
        cache.incr("key", delta)
    assert not cache.has_key("key")
    cache.set("key", 0)
    assert cache.incr("key", delta) == cache.get("key") == delta


@pytest.mark.parametrize(
    ("value", "delta"), [(1.5, 1), (1, 0.5), (1 << 80, 1), ((1 << 63) - 1, 1), (True, 1)]
)
def test_what_the_ring_cannot_add_is_added_by_python(opened, value, delta):
    cache = opened()
    cache.set("key", value, 60)
    assert cache.incr("key", delta) == cache.get("key") == value + delta
    assert 50 < ttl_of(cache, "key") <= 60


# --- asyncio --------------------------------------------------------------------------------------


def test_the_async_methods(opened: Open) -> None:
    """Those that Django makes of several calls lost increments."""
    cache = opened()

    async def main() -> None:
        await cache.aset_many({"a": 0, "b": "text"})
        assert await cache.aget_many(["a", "b", "c"]) == {"a": 0, "b": "text"}
        counted = await asyncio.gather(*(cache.aincr("a") for _ in range(20)))
        assert sorted(counted) == [*range(1, 21)]
        assert await cache.adecr("a", 5) == 15
        assert await cache.atouch("a", None)
        await cache.adelete_many(["a"])
        assert not await cache.ahas_key("a")
        assert await cache.aget_or_set("b", "another") == "text"
        await cache.aclear()
        assert await cache.aadd("b", 1)

    asyncio.run(main())


WORKERS: Final = 2
MORE: Final = 50
"""Increments between two events."""


def work(addresses: list[str], begin: Barrier, over: Event, done: Queue[Any]) -> None:
    """Increment one key, and add one key after the other, until the test is over."""
    cache = DynamoCache(addresses, {})
    counted: list[int] = []
    added: list[bool] = []
    try:
        cache.get("count")
        begin.wait(waiting.SECONDS)
        while not over.is_set():
            counted.append(cache.incr("count"))
            added.append(cache.add(f"once-{len(added)}", "mine"))
    finally:
        done.put((counted, added))


@needs.semaphores
@pytest.mark.slow
def test_no_increment_is_lost_while_a_member_restarts(ring: Ring) -> None:
    cache = DynamoCache(ring.seeds, {})
    cache.set("count", 0, None)
    context = get_context("spawn")
    begin, over, done = context.Barrier(WORKERS + 1), context.Event(), context.Queue()
    workers = [
        context.Process(target=work, args=(ring.seeds, begin, over, done), daemon=True)
        for _ in range(WORKERS)
    ]
    for worker in workers:
        worker.start()

    def wait_for_more() -> None:
        goal = cache.get("count") + MORE
        waiting.until(lambda: cache.get("count") >= goal, f"{MORE} more increments")

    try:
        begin.wait(waiting.SECONDS)
        wait_for_more()
        ring.members[1].kill()
        wait_for_more()
        ring.members[1].restart()
        waiting.until(ring.linked, "the member is back")
        wait_for_more()
    finally:
        over.set()
        found = [done.get(timeout=waiting.SECONDS) for _ in workers]
        for worker in workers:
            worker.join()
    assert [worker.exitcode for worker in workers] == [0] * WORKERS
    counted = [number for numbers, _ in found for number in numbers]
    assert sorted(counted) == [*range(1, cache.get("count") + 1)]
    winners = Counter(turn for _, added in found for turn, mine in enumerate(added) if mine)
    assert winners == Counter(range(max(len(added) for _, added in found)))


def test_the_calls_of_the_cache_count_in_the_latencies(opened: Open) -> None:
    cache = opened()
    assert cache.store.metrics()
    own = session_of(cache.store).own_latencies()
    own.reads.samples.clear()
    own.writes.samples.clear()
    cache.set("key", 1)
    assert cache.get("key") == 1
    found = cache.store.metrics()
    assert found["write_latency_p99"] == max(own.writes.samples) > 0
    assert found["read_latency_p99"] == max(own.reads.samples) > 0


def test_get_or_set_goes_through_the_add_of_a_subclass(node):
    """It read under the subclass's key and wrote under the plain one, which all tenants shared."""

    class OfTenant(DynamoCache):
        tenant = ""

        def get(self, key, *arguments, **options):
            return super().get(self.tenant + key, *arguments, **options)

        def add(self, key, *arguments, **options):
            return super().add(self.tenant + key, *arguments, **options)

    cache = OfTenant("", {"KEY_PREFIX": "tenants", "OPTIONS": {"store": node}})
    for cache.tenant in "ada", "bob":
        assert cache.get_or_set("name", cache.tenant) == cache.get("name") == cache.tenant
