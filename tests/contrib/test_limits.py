"""The storages for limits. The library's own tests run in ``make conformance``."""

import asyncio
import multiprocessing
import random
import warnings
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from uuid import uuid4

import fastapi
import flask
import flask_limiter
import limits
import limits.aio.strategies
import pytest
from fastapi.testclient import TestClient
from limits.errors import ConfigurationError, StorageError
from limits.storage import memory, storage_from_string

import dynamokv
from dynamokv.api.atomic import calls, updates
from dynamokv.contrib import limits as adapter
from dynamokv.testing import Ring
from dynamokv.wire.messages.atomic import Action
from tests.support.libraries import since

STRATEGIES = FIXED, MOVING, SLIDING = "fixed-window", "moving-window", "sliding-window-counter"
FIVE = limits.parse("5/hour")

each_strategy = pytest.mark.parametrize("strategy", STRATEGIES)


class Awaited:
    """An object whose coroutines are each run to their end, on an event loop of their own."""

    def __init__(self, inner):
        self.inner = inner

    def __getattr__(self, name):
        return lambda *args, **options: asyncio.run(getattr(self.inner, name)(*args, **options))


def limiter_of(storage, strategy):
    if isinstance(storage, Awaited):
        return Awaited(limits.aio.strategies.STRATEGIES[strategy](storage.inner))
    return limits.strategies.STRATEGIES[strategy](storage)


@pytest.fixture(scope="module")
def url(node):
    url = f"dynamokv://{node.address}"
    with dynamokv.from_url(url) as shared_by_all_storages:
        shared_by_all_storages.get("connected")
        yield url


@pytest.fixture
def options():
    return {"key_prefix": uuid4().hex}


@pytest.fixture(params=["blocking", "asyncio"])
def open_storage(request, url, options):
    opened = []

    def open_storage(**more):
        if request.param == "blocking":
            opened.append(storage_from_string(url, **options | more))
        else:
            opened.append(Awaited(storage_from_string(f"async+{url}", **options | more)))
        return opened[-1]

    yield open_storage
    for storage in opened:
        storage.close()


@pytest.fixture
def storage(open_storage):
    return open_storage()


@pytest.fixture
def blocking(url, options):
    storage = storage_from_string(url, **options)
    yield storage
    storage.close()


@pytest.fixture
def clock(monkeypatch):
    """The wall clock of the application's host. That of the ring goes on as ever."""
    clock = SimpleNamespace(now=1_000_000.0, time=lambda: clock.now)
    monkeypatch.setattr(adapter, "time", clock)
    return clock


@pytest.fixture
def simulated(monkeypatch):
    """Storages use a client of this ring."""
    with Ring(3, seed=1) as ring:
        monkeypatch.setattr(dynamokv, "from_url", lambda url: ring.client())
        yield ring


# --- strategies -----------------------------------------------------------------------------------


@each_strategy
def test_a_limit_is_used_up(storage, strategy):
    limiter = limiter_of(storage, strategy)
    assert limiter.hit(FIVE, "ada", cost=0)
    assert limiter.hit(FIVE, "ada", cost=3)
    assert limiter.get_window_stats(FIVE, "ada").remaining == 2
    assert not limiter.test(FIVE, "ada", cost=3)
    assert [limiter.hit(FIVE, "ada") for _ in range(3)] == [True, True, False]
    assert limiter.hit(FIVE, "bob")


@since("limits", "5.5")  # which clears sliding windows too
@each_strategy
def test_a_limit_is_cleared(storage, strategy):
    limiter = limiter_of(storage, strategy)
    assert limiter.hit(FIVE, "ada", cost=5)
    assert limiter.hit(FIVE, "bob")
    limiter.clear(FIVE, "ada")
    assert limiter.get_window_stats(FIVE, "ada").remaining == 5
    assert limiter.get_window_stats(FIVE, "bob").remaining == 4


def test_the_elastic_expiry_of_older_releases_is_refused(blocking):
    assert blocking.incr("elastic", 60, elastic_expiry=False, amount=2) == 2
    with pytest.raises(ConfigurationError, match="use fixed-window"):
        blocking.incr("elastic", 60, elastic_expiry=True)


@pytest.mark.slow
def test_a_moving_window_decides_as_the_librarys_own(blocking, clock, monkeypatch):
    monkeypatch.setattr(memory, "time", clock)
    idle = SimpleNamespace(start=lambda: None, is_alive=lambda: True)
    monkeypatch.setattr(memory.threading, "Timer", lambda *_: idle)
    ours, theirs = limiter_of(blocking, MOVING), limiter_of(memory.MemoryStorage(), MOVING)
    limit, rng, seen = limits.parse("10/minute"), random.Random(1), set()
    for _ in range(100):
        clock.now += rng.choice([0, 0, 7, 7, 35])  # its storages differ at exactly a minute
        cost = rng.choice([1, 1, 2, 5, 11])
        passed = ours.hit(limit, cost=cost)
        assert passed == theirs.hit(limit, cost=cost)
        assert ours.get_window_stats(limit) == theirs.get_window_stats(limit)
        seen.add(passed)
    assert seen == {True, False}


def test_a_sliding_window_weighs_the_previous_period(storage, clock):
    def hit(cost):
        return storage.acquire_sliding_window_entry("key", 100, 60, cost)

    assert hit(100)
    clock.now += 59
    assert not hit(1)
    assert storage.get_sliding_window("key", 60) == (0, 0, 100, 61)
    clock.now += 16
    assert (hit(26), hit(25), hit(1)) == (False, True, False)
    assert storage.get_sliding_window("key", 60) == (100, 45, 25, 105)
    clock.now += 75
    assert storage.get_sliding_window("key", 60) == (25, 30, 0, 90)
    clock.now += 30
    assert storage.get_sliding_window("key", 60) == (0, 0, 0, 0)
    assert hit(100)


@pytest.mark.slow
def test_a_large_moving_window_stays_small_and_never_passes_too_many(clock):
    log, passed = None, []
    for _ in range(4000):
        clock.now += 0.03125
        try:
            log = adapter._hit_moving(1000, 60, 1, log)
        except adapter._Full:
            continue
        passed.append(clock.now)
        assert len(log) <= 2 * adapter.EXACT_ENTRIES + 2
    assert min(later - first for first, later in zip(passed, passed[1000:], strict=False)) >= 60
    assert passed[2000] - passed[0] < 2 * 60 * 1.006


@pytest.mark.parametrize("strategy", [MOVING, SLIDING])
def test_a_clock_that_differs_shortens_the_window_by_that_much_at_most(blocking, strategy, clock):
    limiter, limit, start = limiter_of(blocking, strategy), limits.parse("5/minute"), clock.now
    assert limiter.hit(limit, cost=5)
    for difference in (-3600, -1, 1, 59):
        clock.now = start + difference
        assert not limiter.hit(limit)
    clock.now = start + 61
    assert limiter.hit(limit)


@pytest.mark.sampled
@pytest.mark.parametrize(("strategy", "kept"), [(FIXED, 57), (MOVING, 60), (SLIDING, 120)])
def test_keys_expire_when_their_hits_no_longer_count(simulated, open_storage, strategy, kept):
    limiter, bucket = limiter_of(open_storage(key_prefix="a"), strategy), simulated[0].atomic("a")
    limiter.hit(limits.parse("5/minute"))
    simulated.advance(3)
    limiter.hit(limits.parse("5/minute"))
    (key,) = bucket.keys()
    assert bucket.read(key).ttl == pytest.approx(kept, abs=1)


# --- keys -----------------------------------------------------------------------------------------


@pytest.mark.sampled
@each_strategy
def test_any_text_is_a_key_of_its_own(storage, strategy):
    limiter = limiter_of(storage, strategy)
    keys = ["", "é" * 5000 + "a", "é" * 5000 + "b", "\ud800", "\0*", "x" * 980, "x" * 990]
    assert all(limiter.hit(FIVE, key, cost=5) for key in keys)
    assert not any(limiter.hit(FIVE, key) for key in keys)


def test_reset_forgets_the_limits_of_its_prefix(open_storage):
    ours, other = open_storage(), open_storage(key_prefix=uuid4().hex)
    limiters = [limiter_of(it, strategy) for it in (ours, other) for strategy in STRATEGIES]
    assert all(limiter.hit(FIVE, cost=5) for limiter in limiters)
    assert ours.reset() == 3
    assert [limiter.hit(FIVE) for limiter in limiters] == [True] * 3 + [False] * 3


def test_reset_works_while_another_storage_has_the_same_prefix(open_storage):
    """The traceback of a failed test keeps its storage alive for the next test's fixture."""
    earlier = limiter_of(open_storage(), "fixed-window")
    assert earlier.hit(FIVE, cost=5)
    assert open_storage().reset() == 1
    assert earlier.hit(FIVE)


def test_what_is_stored_stays_as_documented(storage, node, options, clock):
    storage.incr("k", 60, 2)
    storage.acquire_entry("k", 5, 60, 3)
    storage.acquire_sliding_window_entry("k", 5, 60, 4)
    storage.incr("k" * 1001, 60)
    assert dict(node.atomic(options["key_prefix"]).items()) == {
        "fixed:k": 2,
        "moving:k": [[1_000_000_000, 3]],
        "sliding:k": [1_000_000_000, 0, 4],
        "fixed#d193107a563f3441799718034b0095d9809631fb551264670ebfa58d90be80fa": 1,
    }


# --- errors ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("more", "says"), [({"socket_timeout": 1}, "socket_timeout"), ({"key_prefix": "x" * 65}, "64")]
)
def test_a_wrong_option_is_a_configuration_error(open_storage, more, says):
    with pytest.raises(ConfigurationError, match=says):
        open_storage(**more)


@pytest.mark.parametrize(("wrap", "error"), [(False, dynamokv.QuorumError), (True, StorageError)])
@pytest.mark.slow
def test_without_a_majority_calls_raise(simulated, open_storage, wrap, error):
    storage = open_storage(wrap_exceptions=wrap)
    assert storage.check()
    simulated.crash(0)
    simulated.crash(1)
    assert not storage.check()
    for strategy in STRATEGIES:
        limiter = limiter_of(storage, strategy)
        for call in (limiter.hit, limiter.test, limiter.get_window_stats, limiter.clear):
            with pytest.raises(error):
                call(FIVE)
    with pytest.raises(error):
        storage.reset()


@pytest.mark.sampled
@each_strategy
@pytest.mark.parametrize("applied", [False, True])
def test_a_hit_with_an_unknown_outcome_does_not_pass(storage, strategy, applied, monkeypatch):
    limiter, ask = limiter_of(storage, strategy), calls.ask

    def unconfirmed(scope, key, timeout, action, *arguments, **options):
        if applied or action is Action.READ:
            done = yield from ask(scope, key, timeout, action, *arguments, **options)
        if action is not Action.READ:
            raise dynamokv.Indeterminate(2, 1, (), "the answer was lost")
        return done

    with monkeypatch.context() as patch:
        patch.setattr(calls, "ask", unconfirmed)
        with pytest.raises(dynamokv.Indeterminate):
            limiter.hit(FIVE)
    assert sum(limiter.hit(FIVE) for _ in range(6)) == 5 - applied


# --- as applications live -------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("strategy", [MOVING, SLIDING])
def test_threads_on_one_key_waste_no_writes(url, options, strategy, monkeypatch):
    monkeypatch.setattr(updates, "TURN_SECONDS", 60)  # however busy the machine is
    storage = storage_from_string(url, request_timeout=50, **options)
    limiter, limit = limiter_of(storage, strategy), limits.parse("100/hour")
    actions, ask = [], calls.ask

    def noted(scope, key, timeout, action, *arguments, **options):
        actions.append(action)
        return ask(scope, key, timeout, action, *arguments, **options)

    monkeypatch.setattr(calls, "ask", noted)
    with ThreadPoolExecutor(16) as pool:
        assert sum(pool.map(lambda _: limiter.hit(limit), range(200))) == 100
    storage.close()
    assert 100 <= actions.count(Action.WRITE) <= 120


@each_strategy
@pytest.mark.asyncio
async def test_tasks_share_a_limit_with_blocking_callers(url, options, blocking, strategy):
    storage = storage_from_string(f"async+{url}", **options)
    limiter = limits.aio.strategies.STRATEGIES[strategy](storage)
    assert await asyncio.to_thread(limiter_of(blocking, strategy).hit, FIVE)
    assert sum(await asyncio.gather(*(limiter.hit(FIVE) for _ in range(20)))) == 4
    await storage.close()


@pytest.mark.sampled
@each_strategy
@pytest.mark.asyncio
async def test_processes_that_race_pass_exactly_the_limit(simulated, url, strategy):
    storages = [storage_from_string(f"async+{url}") for _ in range(4)]
    limiters = [limits.aio.strategies.STRATEGIES[strategy](it) for it in storages]
    assert sum(await asyncio.gather(*(limiter.hit(FIVE) for limiter in limiters * 3))) == 5


@pytest.mark.sampled
def test_a_forked_child_shares_the_limits(storage):
    def hit_all():
        assert all(limiter_of(storage, strategy).hit(FIVE, cost=2) for strategy in STRATEGIES)

    hit_all()
    child = multiprocessing.get_context("fork").Process(target=hit_all, daemon=True)
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        child.start()
    child.join()
    assert child.exitcode == 0
    for strategy in STRATEGIES:
        assert limiter_of(storage, strategy).get_window_stats(FIVE).remaining == 1


@each_strategy
def test_flask_limiter(url, options, strategy):
    app = flask.Flask(__name__)
    settings = {"storage_uri": url, "storage_options": options, "strategy": strategy}
    limiter = flask_limiter.Limiter(lambda: "ada", app=app, headers_enabled=True, **settings)
    app.get("/")(limiter.limit("2/hour")(lambda: "hello"))
    answers = [app.test_client().get("/") for _ in range(3)]
    assert [it.status_code for it in answers] == [200, 200, 429]
    assert [it.headers["X-RateLimit-Remaining"] for it in answers] == ["1", "0", "0"]
    assert 3500 < int(answers[-1].headers["Retry-After"]) <= 3601
    limiter.reset()
    assert app.test_client().get("/").status_code == 200
    limiter.storage.close()


@pytest.mark.sampled
@each_strategy
def test_slowapi(url, options, strategy):
    """It calls the blocking storage on the event loop, for ``async def`` handlers too."""
    import slowapi

    app = fastapi.FastAPI()
    settings = {"storage_uri": url, "storage_options": options, "strategy": strategy}
    limiter = app.state.limiter = slowapi.Limiter(lambda: "ada", headers_enabled=True, **settings)

    @app.get("/")
    @limiter.limit("2/hour")
    async def hello(request: fastapi.Request, response: fastapi.Response):
        return "hello"

    with TestClient(app) as client:
        answers = [client.get("/") for _ in range(3)]
    assert [it.status_code for it in answers] == [200, 200, 429]
    assert answers[0].headers["X-RateLimit-Remaining"] == "1"
    limiter.limiter.storage.close()
