"""``@kv.cached`` on a real member and its clients."""

import asyncio
import functools
import inspect
import itertools
import pickle
import subprocess
import sys
import threading
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta
from http import HTTPStatus
from types import SimpleNamespace

import pytest

import dynamokv
from dynamokv.api.cached import breaker, lookup
from dynamokv.api.plumbing.sessions.connection import RingConnection
from tests.support.handles import session_of
from tests.support.ports import free_addresses
from tests.waiting import SECONDS, until, until_async

FOREVER = 3600
"""A ``lock_ttl`` that no test could wait for."""

unused = dynamokv.from_url("dynamokv://127.0.0.1:1")


@unused.bucket("shop").cached(ttl=60)
def at_import(x: int, y: str = "y") -> int:
    """Its text."""
    return x


def counting(store, name, **options):
    """A cached function that returns the number of its run."""
    runs = itertools.count(1)
    return store.cached(name=name, **options)(lambda x=0: next(runs))


def test_decorating_connects_to_nothing_and_leaves_a_function():
    assert not session_of(unused).opened
    assert (at_import.__name__, at_import.__doc__) == ("at_import", "Its text.")
    assert inspect.signature(at_import) == inspect.signature(at_import.uncached)
    assert at_import.__wrapped__ is at_import.uncached
    assert pickle.loads(pickle.dumps(at_import)) is at_import  # noqa: S301
    with pytest.raises(TypeError, match=r"at_import.*missing"):
        at_import()


def test_hits_misses_and_invalidation(kv, key):
    f = counting(kv, key, ttl=timedelta(minutes=1))
    assert [f(), f(0), f(x=0), f(1), f.uncached(), f()] == [1, 1, 1, 2, 3, 1]
    f.invalidate(x=0)
    assert [f(), f(1)] == [4, 2]


def test_buckets_have_their_own_results(kv, key):
    kv.cached(name=key)(lambda x=0: "other")()
    assert counting(kv.bucket("a"), key)() == counting(kv.bucket("b", max_stale=1), key)() == 1


@pytest.mark.parametrize("value", [None, 0, b"", (1, [2]), frozenset({1}), HTTPStatus.OK])
def test_a_miss_returns_what_a_hit_returns(node, key, value):
    runs = []
    f = node.cached(name=key)(lambda: runs.append(1) or value)
    miss, hit = f(), f()
    assert (miss, hit, type(miss), runs) == (value, value, type(hit), [1])


@dataclass
class User:
    name: str


def test_a_typed_bucket_returns_its_type_and_replaces_what_does_not_fit(node, key, caplog):
    pytest.importorskip("pydantic")
    runs = []
    node.bucket("users").cached(name=key)(lambda: "of an earlier release")()
    f = node.bucket("users", type=User).cached(name=key)(lambda: runs.append(1) or User("Ada"))
    assert (f(), f(), runs) == (User("Ada"), User("Ada"), [1])
    assert "computed again" in caplog.text


def test_a_hit_is_one_request(key, monkeypatch):
    with dynamokv.join(read_lease=0) as node:  # under a lease, it needs none
        f, sent, call_all = counting(node, key), [], RingConnection.call_all
        f()
        monkeypatch.setattr(
            RingConnection, "call_all", lambda it, ms: sent.extend(ms) or call_all(it, ms)
        )
        assert (f(), len(sent)) == (1, 1)


@pytest.mark.parametrize("error", [StopIteration(), dynamokv.Unavailable(1, 0, ())])
def test_an_exception_is_raised_once_and_not_cached(kv, key, error):
    runs = []

    @kv.cached(name=key, lock_ttl=FOREVER)
    def f():
        runs.append(1)
        if len(runs) == 1:
            raise error
        return len(runs)

    with pytest.raises(type(error)):
        f()
    assert (f(), f()) == (2, 2)


def test_a_result_that_cannot_be_stored_raises_and_frees_the_key(node, key):
    with pytest.raises(dynamokv.SerializationError):
        node.cached(name=key, lock_ttl=FOREVER)(lambda x=0: object())()
    assert counting(node, key)() == 1


def test_threads_that_miss_at_once_compute_once(kv, key):
    arrived, runs = [], []

    @kv.cached(name=key, lock_ttl=FOREVER)
    def f():
        runs.append(1)
        return until(lambda: len(arrived) == 20, "all callers")

    with ThreadPoolExecutor(20) as pool:
        assert all(pool.map(lambda _: arrived.append(1) or f(), range(20)))
    assert runs == [1]


def test_the_callers_of_a_failing_function_do_not_queue(kv, key, monkeypatch):
    runs, waits, wait = itertools.count(1), [], lookup.Lookup._wait
    the_rest = threading.Barrier(6, timeout=SECONDS)

    def noted(it, seen):
        waits.append((it, len(it._awaited)))
        return wait(it, seen)

    monkeypatch.setattr(lookup.Lookup, "_wait", noted)

    @kv.cached(name=key, lock_ttl=FOREVER)
    def f():
        if (run := next(runs)) <= 2:
            until(lambda: len({it for it, n in waits if n == run}) == 8 - run, "all others")
        else:
            the_rest.wait()
        raise ConnectionError

    with ThreadPoolExecutor(8) as pool:
        calls = [pool.submit(f) for _ in range(8)]
    assert [type(call.exception()) for call in calls] == [ConnectionError] * 8


@pytest.mark.asyncio
@pytest.mark.parametrize("max_wait", [0, timedelta(milliseconds=20)])
async def test_a_task_that_has_waited_enough_computes_for_itself(kv, key, max_wait):
    runs, go = [], asyncio.Event()

    @kv.cached(name=key, lock_ttl=FOREVER, max_wait=max_wait)
    async def f():
        runs.append(1)
        return "impatient" if len(runs) > 1 else await go.wait() and "first"

    first = asyncio.create_task(f())
    await until_async(lambda: runs, "the first run")
    assert await asyncio.wait_for(f(), SECONDS) == "impatient"
    go.set()
    assert [await first, await f()] == ["first", "first"]


def test_all_results_of_one_function_are_invalidated(kv, key):
    f, longer, other = (counting(kv, key + end) for end in ("*", "*:x", "other"))
    f.invalidate_all()
    assert [f(0), f(1), longer(), other()] == [1, 2, 1, 1]
    f.invalidate_all()
    assert [f(0), f(1), longer(), other()] == [3, 4, 1, 1]


def test_an_argument_that_changes_during_the_lookup_stores_no_result(node, key):
    @node.cached(name=key)
    async def page(query):
        return query["page"]

    async def scenario():
        query = {"page": 1}
        first = asyncio.create_task(page(query))
        await asyncio.sleep(0)
        query["page"] = 2
        await first
        return await page({"page": 1})

    assert asyncio.run(scenario()) == 1


def test_objects_with_other_cached_properties_are_invalidated_together(node, key):
    runs = itertools.count(1)

    @dataclass
    class Order:
        id: int

        @functools.cached_property
        def owner(self):
            return "ada"

        @node.cached(name=key)
        def label(self):
            return f"{self.owner} {next(runs)}"

    def labels():
        orders = [Order(1), Order(1), Order(2)]
        orders[1].owner = orders[2].owner = "bob"
        return [order.label() for order in orders]

    assert labels() == labels() == ["ada 1", "bob 2", "bob 3"]
    Order(1).label.invalidate()
    assert labels() == ["ada 4", "bob 5", "bob 3"]


def test_a_cached_property_that_no_key_can_hold_turns_the_cache_off(node, key, caplog):
    Mail = namedtuple("Mail", "owner")

    @dataclass
    class Inbox:
        @functools.cached_property
        def connection(self):
            raise NotImplementedError

        @node.cached(name=key)
        def read(self):
            return Mail(self.connection.owner)

        @node.cached(name=f"{key} async")
        async def read_async(self):
            return Mail(self.connection.owner)

    for owner in ("ada", "bob"):
        inbox = Inbox()
        inbox.connection = SimpleNamespace(owner=owner)
        for mail in (inbox.read(), asyncio.run(inbox.read_async())):
            assert (mail, type(mail)) == ((owner,), tuple)
        inbox.read.invalidate()
    warnings = [it.getMessage() for it in caplog.records if it.name == "dynamokv.cached"]
    assert ["key=lambda self" in it for it in warnings] == [True, True]


def test_all_results_of_a_coroutine_method_are_invalidated(node, key):
    runs = itertools.count(1)

    @dataclass
    class Shop:
        name: str

        @node.cached(name=key)
        async def price(self):
            return next(runs)

    async def prices():
        return [await Shop(name).price() for name in "aba"]

    assert asyncio.run(prices()) == [1, 2, 1]
    asyncio.run(Shop("a").price.invalidate_all())
    assert asyncio.run(prices()) == [3, 4, 3]


@pytest.mark.slow
def test_a_ring_that_sheds_load_still_computes_once(key):
    arrived, runs = [], []
    with (
        dynamokv.join(durability="os") as node,
        dynamokv.connect([node.address], request_timeout=SECONDS) as kv,
    ):
        node.limit_rate("50/s burst 0.1s")

        @kv.cached(name=key, lock_ttl=60)
        def f():
            runs.append(1)
            return until(lambda: len(arrived) == 15, "all callers")

        with ThreadPoolExecutor(15) as pool:
            assert all(pool.map(lambda _: arrived.append(1) or f(), range(15)))
        assert runs == [1]
        assert node.metrics()["counters"]["rate_limited"]


def test_an_invalidation_outlives_the_computation_that_it_interrupts(kv, key):
    source, has_read, go = ["old"], threading.Event(), threading.Event()

    @kv.cached(name=key, lock_ttl=FOREVER)
    def f():
        if (value := source[0]) == "old":
            has_read.set()
            assert go.wait(SECONDS)
        return value

    with ThreadPoolExecutor(1) as pool:
        stale = pool.submit(f)
        assert has_read.wait(SECONDS)
        source[0] = "new"
        f.invalidate()
        assert f() == "new"
        go.set()
    assert (stale.result(), f()) == ("old", "new")


def test_recursion_also_with_the_same_key(node, key):
    @node.cached(name=key)
    def fibonacci(n):
        return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)

    @node.cached(name=key, key=lambda n: "same", lock_ttl=FOREVER)
    def depth(n):
        return n and 1 + depth(n - 1)

    assert (fibonacci(40), depth(3), depth(9)) == (102334155, 3, 3)


def test_computations_that_wait_for_each_other_end(node, key, monkeypatch):
    monkeypatch.setattr(lookup, "NESTED_WAIT", 0.1)
    both = threading.Barrier(2, timeout=SECONDS)

    @node.cached(name=key, key=lambda side, is_outer: side, lock_ttl=1)
    def f(side, is_outer):
        if is_outer:
            both.wait()
            f(1 - side, False)
        return side

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(f, (0, 1), (True, True))) == [0, 1]


def test_methods_of_a_pydantic_model(node, key):
    runs = itertools.count(1)

    class Order(pytest.importorskip("pydantic").BaseModel):
        id: int

        @node.cached(name=key, key=lambda self: self.id)
        def total(self):
            return next(runs)

        @node.cached(name=f"{key} of class", key=lambda cls: ())
        @classmethod
        def newest(cls):
            return next(runs)

    assert [Order(id=1).total(), Order(id=1).total(), Order(id=2).total()] == [1, 1, 2]
    Order(id=1).total.invalidate()
    assert [Order(id=1).total(), Order.newest(), Order.newest()] == [3, 4, 4]


def test_methods(node):
    runs = itertools.count(1)

    class Shop:
        def __init__(self, name):
            self.name = name

        @node.cached(name="price", key=lambda self, item: (self.name, item))
        def price(self, item):
            return next(runs)

        @node.cached(name="of class", key=lambda cls, item: item)
        @classmethod
        def of_class(cls, item):
            return cls.__name__, next(runs)

        @staticmethod
        @node.cached(name="static")
        async def static(item):
            return next(runs)

        @node.cached(name="no key")
        async def without_key(self):
            pass

    a, b = Shop("a"), Shop("b")
    assert [a.price(1), Shop("a").price(item=1), b.price(1), Shop.price(b, 1)] == [1, 1, 2, 2]
    a.price.invalidate(1)
    assert [a.price(1), b.price(1), b.price.uncached(1)] == [3, 2, 4]
    assert Shop.of_class(1) == a.of_class(1) == ("Shop", 5)
    Shop.of_class.invalidate(1)
    assert Shop.of_class(1) == ("Shop", 6)
    assert asyncio.run(a.static(1)) == asyncio.run(Shop.static(1)) == 7
    assert str(inspect.signature(a.price)) == "(item)"
    assert all(map(inspect.iscoroutinefunction, (a.static, a.without_key, Shop.without_key)))
    with pytest.raises(dynamokv.UsageError, match=r"'self'.*key=lambda self"):
        asyncio.run(a.without_key())


def test_mistakes_are_refused_when_decorating(node):
    def generator():
        yield

    async def async_generator():
        yield

    for mistake, cure in [
        (lambda: node.cached(generator), "parentheses"),
        (lambda: node.cached(0), "ttl must be"),
        (lambda: node.cached(lock_ttl=None), "lock_ttl must be"),
        (lambda: node.cached(max_wait=-1), "max_wait must be"),
        (lambda: node.cached(key="id"), "key must be"),
        (lambda: node.cached(name=""), "name must be"),
        (lambda: node.cached()(property(generator)), "not a property"),
        (lambda: node.cached()(generator), "return a list"),
        (lambda: node.cached()(async_generator), "return a list"),
    ]:
        with pytest.raises(dynamokv.UsageError, match=cure):
            mistake()


def get_user(user_id):
    return user_id


async def fetch_user(user_id):
    return user_id


@pytest.mark.parametrize("function", [get_user, fetch_user, staticmethod(get_user)])
def test_a_function_without_a_bucket_or_a_name_is_refused(kv, function):
    for store in kv, kv.asyncio:
        for options in {}, {"key": lambda user_id: user_id}:
            with pytest.raises(dynamokv.UsageError, match=r"_user needs a bucket.*name="):
                store.cached(ttl=60, **options)(function)


APPLICATION = """
import sys, dynamokv
url, bucket, DATABASE = sys.argv[1:]

@dynamokv.from_url(url).bucket(bucket).cached(ttl=60)
def get_user(user_id):
    return f"{user_id} of {DATABASE}"

print(get_user(1))
"""


@pytest.mark.slow
def test_two_applications_with_the_same_code_get_their_own_results(node, key):
    def run(bucket, database):
        url = f"dynamokv://{node.address}"
        command = [sys.executable, "-c", APPLICATION, url, f"{key} {bucket}", database]
        return subprocess.check_output(command, text=True, timeout=SECONDS).strip()

    assert run("shop", "customers") == "1 of customers"
    assert run("office", "staff") == "1 of staff"
    assert run("shop", "a database that is not asked") == "1 of customers"


def test_a_closed_handle_raises(node, key):
    with dynamokv.connect([node.address]) as kv:
        f = counting(kv, key)
    with pytest.raises(dynamokv.ClosedError):
        f()


def test_a_wrong_setting_raises(node, key):
    kv = dynamokv.from_url(f"dynamokv://{node.address}?cluster=other")
    with kv, pytest.raises(dynamokv.ClusterMismatch):
        counting(kv, key)()


@pytest.mark.asyncio
@pytest.mark.parametrize("api", ["blocking", "asyncio"])
async def test_a_task_takes_over_from_one_that_is_cancelled(node, client, key, api):
    async with dynamokv.DistributedKVStore([node.address]) as own:
        runs = []

        @(own if api == "asyncio" else client).cached(name=key, lock_ttl=FOREVER)
        async def f():
            runs.append(1)
            if len(runs) == 1:
                await asyncio.Event().wait()
            return len(runs)

        assert inspect.iscoroutinefunction(f)
        first = asyncio.create_task(f())
        await until_async(lambda: runs, "the first run")
        others = asyncio.gather(*(f() for _ in range(50)))
        await own.get(key)
        first.cancel()
        assert await asyncio.wait_for(others, SECONDS) == [2] * 50
        await f.invalidate()
        assert await f() == 3


@pytest.mark.asyncio
async def test_a_plain_function_on_an_asyncio_store_is_for_threads(node, key):
    async with dynamokv.DistributedKVStore([node.address]) as kv:
        f = counting(kv, key)
        assert [await asyncio.to_thread(f), await asyncio.to_thread(f)] == [1, 1]
        with pytest.raises(dynamokv.UsageError, match="event loop"):
            f()


@pytest.mark.slow
def test_fastapi_handlers(node):
    fastapi = pytest.importorskip("fastapi")
    httpx = pytest.importorskip("httpx2")
    app, runs = fastapi.FastAPI(), itertools.count(1)

    @app.get("/a/{n}")
    @node.cached(name="a", key=lambda n, request: n)
    async def a(n: int, request: fastapi.Request):
        return [n, next(runs)]

    @app.get("/b")
    @node.cached(name="b")
    def b(n: int = fastapi.Query(5)):
        return [n, next(runs)]

    async def get(*paths):
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as http:
            return [(await http.get(f"http://app{path}")).json() for path in paths]

    assert asyncio.run(get("/a/7", "/a/7", "/b", "/b?n=5")) == [[7, 1], [7, 1], [5, 2], [5, 2]]


@pytest.mark.parametrize("api", ["blocking", "asyncio"])
def test_only_the_first_call_waits_for_a_ring_that_is_not_up(key, api, monkeypatch, caplog):
    [address], runs, asked, look = (
        free_addresses(1),
        itertools.count(1),
        [],
        lookup.Lookup._find,
    )
    monkeypatch.setattr(lookup.Lookup, "_find", lambda it: asked.append(1) or look(it))

    async def coroutine():
        return next(runs)

    with dynamokv.from_url(f"dynamokv://{address}?timeout=0.3") as kv:
        cached = kv.cached(name=key)(coroutine if api == "asyncio" else lambda: next(runs))
        f = (lambda: asyncio.run(cached())) if api == "asyncio" else cached
        assert [f(), f(), f(), len(asked)] == [1, 2, 3, 1]
        assert caplog.text.count("without their cache") == 1
        with dynamokv.join(address, durability="os"):
            until(lambda: f() == f(), "a hit")
        assert breaker.Breaker.of(session_of(kv))._connecting is None


@pytest.mark.slow
def test_a_forked_child_shares_the_results_of_its_parent(node, key):
    program = """
import asyncio, os, sys, dynamokv
@dynamokv.from_url(sys.argv[1]).cached(name=sys.argv[2])
async def pid(x):
    return os.getpid()
parent = asyncio.run(pid(1))
if not os.fork():
    os._exit([asyncio.run(pid(1)), asyncio.run(pid(2))] != [parent, os.getpid()])
child, status = os.wait()
assert (status, asyncio.run(pid(2))) == (0, child)
"""
    command = [sys.executable, "-c", program, f"dynamokv://{node.address}", key]
    subprocess.run(command, check=True, timeout=2 * SECONDS)
