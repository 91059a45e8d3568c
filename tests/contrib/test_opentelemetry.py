"""Each call of an application gets one span, which says whether it was local and has no key."""

import asyncio
import inspect
import os
import pkgutil
import threading
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path

import flask
import limits
import pytest
from asgiref.sync import SyncToAsync
from opentelemetry.instrumentation.utils import suppress_instrumentation
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.sdk.trace.sampling import ALWAYS_ON
from opentelemetry.trace import SpanKind, StatusCode

import dynamokv
from dynamokv.api.inspection.activity import RingActivity
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.plumbing.tracing import declared
from dynamokv.contrib import channels
from dynamokv.contrib.broadcast import Publisher
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache
from dynamokv.contrib.flask import Sessions
from dynamokv.contrib.key_value import DynamoKVStore
from dynamokv.contrib.limits import AsyncDynamoKVStorage, DynamoKVStorage
from dynamokv.contrib.opentelemetry import DynamoKVInstrumentor
from dynamokv.testing import Ring
from tests.contrib.conftest import close_caches
from tests.runtime.read_table.test_reads import TERM, leased
from tests.waiting import until

SECRET = "s3cret"
KEY, OTHER, VALUE = f"{SECRET}-key", f"{SECRET}-other", f"{SECRET}-value"
LOCAL = "dynamokv.local"


class Spans:
    def __init__(self):
        self.exporter = InMemorySpanExporter()
        self.provider = TracerProvider(shutdown_on_exit=False)
        self.provider.add_span_processor(SimpleSpanProcessor(self.exporter))
        self.parent = self.provider.get_tracer("application").start_as_current_span

    def take(self):
        """The client spans since the last look. None may contain a key or a value."""
        found = [it for it in self.exporter.get_finished_spans() if it.kind is SpanKind.CLIENT]
        self.exporter.clear()
        assert not [it.name for it in found if SECRET in it.to_json(indent=None)]
        return found

    def names(self):
        return [span.name for span in self.take()]

    def of(self, function, *args, **kwargs):
        """The only span of a call of any kind. It must be a child of the caller's span."""
        self.take()
        with self.parent("request") as parent:
            result = function(*args, **kwargs)
            if inspect.isasyncgen(result):
                result = listed(result)
            if inspect.iscoroutine(result):
                asyncio.run(result)
            elif inspect.isgenerator(result):
                list(result)
        (span,) = self.take()
        assert span.parent == parent.get_span_context()
        return span

    def until_local(self, *call):
        until(lambda: self.of(*call).attributes[LOCAL], "a local read")


async def listed(items):
    return [item async for item in items]


@pytest.fixture(scope="module")
def kv():
    """It is open before any test instruments."""
    with dynamokv.join(partitions=8, **TERM) as member:
        yield leased(member)


@pytest.fixture
def spans():
    found, instrumentor = Spans(), DynamoKVInstrumentor()
    instrumentor.instrument(tracer_provider=found.provider)
    yield found
    if instrumentor.is_instrumented_by_opentelemetry:
        instrumentor.uninstrument()
    found.take()


def django_cache(kv, **options):
    return DynamoCache("", {"KEY_PREFIX": "shop", "OPTIONS": {"store": kv, **options}})


def resolved(path):
    return pkgutil.resolve_name(f"dynamokv.{path}".rstrip("."))


def test_a_span_follows_the_conventions(kv, spans):
    span = spans.of(kv.bucket("carts").batch_put, {KEY: VALUE, OTHER: VALUE})
    assert (span.name, span.status.status_code) == ("batch_put carts", StatusCode.UNSET)
    assert dict(span.attributes) == {
        "db.system.name": "dynamokv",
        "db.namespace": kv.config.cluster,
        "db.collection.name": "carts",
        "db.operation.name": "batch_put",
        "db.operation.batch.size": 2,
        LOCAL: False,
    }
    assert "db.operation.batch.size" not in spans.of(kv.batch_get, [KEY]).attributes
    assert len(kv.batch_get(iter([KEY, OTHER]))) == 2


def test_a_sampler_sees_the_name_of_the_ring_from_the_first_call(spans, monkeypatch):
    """``db.namespace`` was set when the span ended."""
    seen, decide = {}, ALWAYS_ON.should_sample

    def should_sample(parent, trace_id, name, kind=None, attributes=None, *rest, **more):
        seen[name] = attributes.get("db.namespace")
        return decide(parent, trace_id, name, kind, attributes, *rest, **more)

    monkeypatch.setattr(spans.provider.sampler, "should_sample", should_sample)
    with dynamokv.join(partitions=8, cluster="shop") as member:
        url = f"dynamokv://{member.address}?cluster=shop"
        member.get("key")
        for first_call in (
            lambda client: client.bucket("carts").get("key"),
            lambda client: client.lock("report").locked(),
            lambda client: DynamoKVCache(client).get("key"),
            lambda client: django_cache(client).get("key"),
        ):
            with dynamokv.from_url(url) as client:
                first_call(client)
        DynamoCache(url, {"OPTIONS": {"LIVE_IN_TESTS": True}}).get("key")
        close_caches()
    assert list(seen.values()) == ["shop"] * 6


ARGUMENTS = {
    "put add set discard publish get_or_set": (KEY, VALUE),
    "get read has has_key ttl pop delete unlink delete_pattern iter_keys keys items": (KEY,),
    "batch_put set_many": ({KEY: VALUE, OTHER: VALUE},),
    "batch_get batch_read batch_delete get_many delete_many": ([KEY, OTHER],),
    "touch extend expire": (KEY, 60),
    "update": (KEY, lambda _: VALUE),
    "compare_and_set": (KEY, VALUE, 0),
    "wait": (KEY, None),
    "estimated_count clear": (),
}
STORES = {
    "plain": lambda kv: kv.bucket("plain", resolver="latest"),
    "copied": lambda kv: kv.bucket("copied", resolver="latest", max_stale=5),
    "typed": lambda kv: kv.bucket("typed", resolver="latest", type=str),
    "atomic": lambda kv: kv.atomic("atomic"),
    "sets": lambda kv: kv.sets("sets"),
    "django:shop": django_cache,
    "cachelib": lambda kv: DynamoKVCache(kv, key_prefix=lambda: SECRET),
}


@pytest.mark.sampled
@pytest.mark.parametrize("bucket", STORES)
def test_each_call_has_one_span(kv, spans, bucket):
    store, count = STORES[bucket](kv), 0
    for view, prefix in ((store, ""), (store, "a"), (getattr(store, "asyncio", None), "")):
        for names, arguments in ARGUMENTS.items():
            for name in names.split():
                if method := getattr(view, prefix + name, None):
                    span, count = spans.of(method, *arguments), count + 1
                    assert (span.name, span.status.is_ok) == (f"{name} {bucket}", True)
    assert count >= 10


def test_operators_have_spans_and_a_missing_key_is_no_failure(kv, spans):
    for store in (kv, kv.atomic()):
        store[KEY] = VALUE
        assert KEY in store
        assert KEY in list(store)
        del store[KEY]
        for missing in (store.__getitem__, store.__delitem__):
            with pytest.raises(KeyError):
                missing(KEY)
        found = [span.name for span in spans.take() if span.status.is_ok]
        assert found == ["put", "contains", "keys", "delete", "get", "delete"]
    with pytest.raises(ValueError, match="not found"):
        django_cache(kv).decr("missing")
    assert [span.status.is_ok for span in spans.take()] == [True]


def test_a_large_entry_has_one_span(kv, spans):
    cache = django_cache(kv, LARGE_ENTRIES=True)
    cache.set("large", value := os.urandom(1_100_000))
    assert cache.get("large") == value
    assert spans.names() == ["set django:shop", "get django:shop"]


@pytest.mark.parametrize("method", ["get", "read"])
def test_reads_say_whether_they_were_local(kv, spans, method):
    for store in (kv, kv.asyncio, kv.atomic(), kv.atomic().asyncio):
        assert spans.of(store.put, KEY, VALUE).attributes[LOCAL] is False
        spans.until_local(getattr(store, method), KEY)
    for store in (kv, kv.asyncio):
        assert spans.of(getattr(store, method), KEY, consistency="all").attributes[LOCAL] is False


@pytest.mark.slow
def test_a_read_is_both_traced_and_sampled_while_top_looks(kv, spans):
    activity = RingActivity(kv, limit=1)
    kv._run(activity.begin())
    spans.until_local(kv.get, KEY)
    for _ in range(100):
        spans.of(kv.get, KEY)
    found = kv._run(activity.measure(1))
    assert [it["key"] for it in found["reads"]] == [KEY]
    assert spans.take() == []


def test_a_client_without_loans_reads_only_its_copies_locally(kv, spans):
    with dynamokv.connect([kv.address], read_loans=False) as client:
        found = spans.of(client.get, KEY).attributes
        assert (found[LOCAL], found["db.namespace"]) == (False, kv.config.cluster)
        assert not spans.of(django_cache(client).aget, KEY).attributes[LOCAL]
        copied = client.bucket("copied", max_stale=5)
        assert not spans.of(copied.get, KEY).attributes[LOCAL]
        spans.until_local(copied.get, KEY)


def test_threads_and_tasks_keep_their_own_parent_and_locality(kv, spans):
    expected, barrier = {}, threading.Barrier(4)

    async def read(level):
        with spans.parent("request") as parent:
            expected[parent.get_span_context().span_id] = level == "one"
            await kv.asyncio.get(KEY, consistency=level)
            kv.get(KEY, consistency=level)

    async def tasks():
        barrier.wait()
        await asyncio.gather(*map(read, ["all", "one"] * 5))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: asyncio.run(tasks()), range(4)))
    found = [(span.parent.span_id, span.attributes[LOCAL]) for span in spans.take()]
    assert (len(found), sorted(found)) == (80, sorted([*expected.items()] * 2))


def test_local_async_reads_of_django_still_take_no_thread(kv, spans, monkeypatch):
    cache, threaded, call = django_cache(kv), [], SyncToAsync.__call__
    monkeypatch.setattr(SyncToAsync, "__call__", lambda *it: threaded.append(1) or call(*it))

    def is_local_without_thread():
        threaded.clear()
        found = spans.of(cache.aget, KEY), spans.of(cache.aget_many, [KEY, OTHER])
        return all(span.attributes[LOCAL] for span in found) and not threaded

    until(is_local_without_thread, "local reads on the event loop")


def test_calls_in_a_function_of_the_application_are_children(kv, spans):
    def compute(*_):
        return kv.get(OTHER, VALUE)

    async def awaited():
        return await kv.asyncio.get(OTHER)

    for call in (
        lambda: kv.update(KEY, compute, resolver="latest"),
        lambda: kv.atomic().update(KEY, fn=compute),
        lambda: asyncio.run(django_cache(kv).aget_or_set("computed", compute)),
        kv.cached(60, name="blocking")(compute),
        lambda: asyncio.run(kv.cached(60, name="awaited")(awaited)()),
    ):
        call()
        inner, outer = spans.take()
        assert (inner.name, inner.parent, outer.attributes[LOCAL]) == ("get", outer.context, False)
    with pytest.raises(ZeroDivisionError):
        kv.update(KEY, lambda _: 1 / 0, resolver="latest")
    assert [span.status.is_ok for span in spans.take()] == [True]


def test_the_calls_of_a_transaction_are_children_and_its_exception_is_no_failure(kv, spans):
    async def awaited(tx, bucket):
        return await tx[bucket].get(KEY)

    for call in (
        lambda: kv.transact(lambda tx: tx[kv.atomic()].get(KEY)),
        lambda: asyncio.run(kv.asyncio.transact(awaited, kv.atomic())),
    ):
        call()
        inner, outer = spans.take()
        assert (outer.name, inner.name, inner.parent) == ("transact", "get", outer.context)
    with pytest.raises(ZeroDivisionError):
        kv.transact(lambda _: 1 / 0)
    assert [span.status.is_ok for span in spans.take()] == [True]


def test_calls_in_the_loop_over_a_listing_have_their_own_spans(kv, spans):
    bucket = kv.bucket("loop")
    bucket.batch_put({KEY: 1, OTHER: 2})
    for key in bucket:
        bucket.get(key)
        break
    assert spans.names() == ["batch_put loop", "get loop", "keys loop"]


def test_cached_functions(kv, spans):
    async def awaited(text):
        return text

    for name, function in {"echo": lambda text: text, "async echo": awaited}.items():
        cached = kv.cached(60, name=name)(function)
        assert spans.of(cached, KEY).name == "cached dynamokv.cached"
        spans.until_local(cached, KEY)
        assert spans.of(cached.invalidate, KEY).name == "invalidate dynamokv.cached"
        assert spans.of(cached.invalidate_all).name == "invalidate_all dynamokv.cached"


def test_locks(kv, spans):
    async def hold():
        async with kv.asyncio.lock(KEY) as lock:
            assert await lock.locked()

    asyncio.run(hold())
    for lock in (kv.lock(KEY), django_cache(kv).lock(f"{KEY}-lock")):
        with lock:
            assert lock.locked()
    assert [name.split()[0] for name in spans.names()] == ["acquire", "locked", "release"] * 3


def test_flask_sessions(kv, spans):
    app = flask.Flask(__name__)
    app.session_interface = Sessions(kv, "flask-sessions")

    @app.get("/<value>")
    def view(value):
        flask.session[KEY] = value
        return flask.session.id

    browser = app.test_client()
    browser.get("/first")
    session_id = browser.get(f"/{VALUE}").text
    found = spans.take()
    assert [it.name for it in found] == [
        f"{it} flask-sessions" for it in ("create", "read", "save")
    ]
    assert not any(session_id in span.to_json() for span in found)


def test_a_refused_hit_of_a_rate_limit_is_no_failure(kv, spans):
    url, limit = f"dynamokv://{kv.address}", limits.parse("1/minute")
    blocking, awaited = DynamoKVStorage(url), AsyncDynamoKVStorage(f"async+{url}")
    try:
        for module, storage in ((limits, blocking), (limits.aio, awaited)) * 2:
            span = spans.of(module.strategies.MovingWindowRateLimiter(storage).hit, limit, KEY)
            assert (span.name, span.status.is_ok) == ("acquire_entry LIMITS", True)
    finally:
        blocking.close()
        asyncio.run(awaited.close())


def test_celery_reads_in_another_thread_within_the_same_span(kv, spans, shop_of):
    app = shop_of(f"dynamokv://{kv.address}?read_loans=false").app
    assert spans.of(app.backend.mark_as_done, KEY, VALUE).name == "store_result celery"
    span = spans.of(app.AsyncResult(KEY).get, timeout=10)
    assert (span.name, span.attributes[LOCAL]) == ("wait_for celery", False)
    group = app.GroupResult(OTHER, [app.AsyncResult(KEY)])
    assert spans.of(group.get, timeout=10).name == "get_many celery"


def test_key_value(kv, spans):
    store = DynamoKVStore(client=kv)
    assert spans.of(store.put, KEY, {KEY: VALUE}, collection=SECRET).name == "put key-value"
    spans.until_local(store.get, KEY)
    assert spans.of(store.destroy_collection, SECRET).name == "destroy_collection key-value"


def test_the_threads_of_websocket_adapters_make_no_spans(kv, spans, monkeypatch):
    assert spans.of(Publisher(lambda: kv, KEY).publish, VALUE).name == "publish"
    monkeypatch.setattr(channels, "_cache", lambda _: django_cache(kv))
    layer = channels.DynamoChannelLayer()

    async def chat():
        await layer.group_add(KEY, OTHER)
        await layer.group_send(KEY, {"type": VALUE})
        assert await layer.receive(OTHER) == {"type": VALUE}
        await layer.flush()

    asyncio.run(chat())
    # The first receive() of a named channel publishes a marker.
    assert spans.names() == ["group_add", "group_send", "publish", "flush"]


def test_of_an_error_a_span_has_only_the_class(kv, spans):
    with pytest.raises(dynamokv.InvalidKey):
        kv.get(f"{KEY}\ud800")
    assert not kv.batch_get([KEY, KEY.encode()], partial=True).ok
    raised, of_batch = spans.take()
    for span in (raised, of_batch):
        assert span.attributes["error.type"] == "dynamokv.errors.InvalidKey"
        assert (span.status.status_code, span.status.description) == (StatusCode.ERROR, None)
        assert (span.events, span.attributes[LOCAL]) == ((), False)


def set_of_an_ordinary_value(kv):
    kv.bucket("mixed").put(KEY, VALUE)
    kv.sets("mixed").get(KEY)


def counter_of_text(kv):
    kv.atomic("mixed").put(KEY, VALUE)
    kv.atomic("mixed").incr(KEY)


def lock_taken_twice(kv):
    lock = kv.lock(KEY)
    with lock:
        lock.acquire()


def endless_lock_extended(kv):
    with django_cache(kv).lock(KEY) as lock:
        lock.extend(1)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "mistake",
    [
        lambda kv: kv.get(f"{KEY}\ud800"),
        lambda kv: kv.get(KEY * 200),
        lambda kv: kv.get((KEY,)),
        lambda kv: kv.put(KEY, {OTHER: object()}),
        lambda kv: kv.put(KEY, VALUE * 100_000),
        lambda kv: kv.batch_get(KEY),
        lambda kv: kv.batch_get([KEY, KEY.encode()]).raise_for_errors(),
        lambda kv: kv.batch_put([KEY]),
        lambda kv: kv.publish((KEY,), VALUE),
        lambda kv: kv.watch((KEY,)),
        lambda kv: list(kv.keys((KEY,))),
        lambda kv: kv.lock((KEY,)),
        lambda kv: kv.lock(KEY).release(),
        lambda kv: django_cache(kv).lock(KEY).release(),
        set_of_an_ordinary_value,
        counter_of_text,
        lock_taken_twice,
        endless_lock_extended,
    ],
)
def test_an_uncaught_error_puts_no_key_into_the_span_of_a_framework(kv, spans, mistake):
    with pytest.raises(dynamokv.DynamoKVError), spans.parent("request") as request:
        mistake(kv)
    assert [event.name for event in request.events] == ["exception"]
    assert SECRET not in request.to_json()


@pytest.mark.slow
def test_an_outage_that_a_cache_hides_shows_in_its_span(spans):
    with Ring(3) as ring:
        kv = ring[0]
        assert not spans.of(kv.get, KEY, consistency="all").attributes[LOCAL]
        ring.crash(ring[1])
        ring.crash(ring[2])
        cached = kv.cached(60, name="outage")(lambda text: text)
        for call in (django_cache(kv, IGNORE_EXCEPTIONS=True).get, cached):
            found = spans.of(call, KEY).attributes
            assert found["error.type"].startswith("dynamokv.errors.")
            assert not found[LOCAL]


def test_a_cancelled_call_ends_its_span(kv, spans):
    async def cancel():
        async with dynamokv.AsyncClient([kv.address]) as client:
            seen = await client.read("unchanged")
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0):
                    await client.wait("unchanged", seen)
            await client.get(KEY)

    asyncio.run(cancel())
    found = [(it.name, it.parent, it.status.is_ok, it.attributes[LOCAL]) for it in spans.take()]
    assert found == [(name, None, True, False) for name in ("read", "wait", "get")]


def test_suppressed_calls_and_monitoring_have_no_spans(kv, spans):
    with suppress_instrumentation():
        asyncio.run(django_cache(kv).aset(KEY, VALUE))
        list(kv.keys())
    kv.status(), kv.metrics()
    assert spans.names() == []


def traced_classes():
    """The declared methods of each class, once all modules with such classes are imported."""
    root = Path(dynamokv.__file__).parent
    for path in (*root.glob("api/**/*.py"), *root.glob("contrib/**/*.py")):
        if "\n@traced(" in path.read_text("utf-8"):
            import_module(".".join(path.relative_to(root.parent).with_suffix("").parts))
    return {it.cls: it.methods for it in declared}


def test_uninstrument_leaves_nothing_behind(kv):
    def functions():
        return [dict(vars(it)) for it in owners], dict(
            resolved("contrib.django.cache._OWN_METHODS")
        )

    owners = [*traced_classes()]
    before, spans = functions(), Spans()
    for _ in range(2):
        DynamoKVInstrumentor().instrument(tracer_provider=spans.provider)
        (kept := kv.get)(KEY)
        DynamoKVInstrumentor().uninstrument()
        kept(KEY), kv.get(KEY)
        assert (spans.names(), functions()) == (["get"], before)


UNTRACED = {
    "make an object": "atomic bucket cached counters elect lock ordered sets new_channel",
    "follow a stream": "subscribe watch receive changes",
    "open and close": "start close aclose",
    "manage or inspect": (
        "drop_region explain finish_upgrade top leave limit_rate metrics plan "
        "change_n recover regroup remove ring status stay create_index drop_index indexes "
        "create_feed drop_feed feeds"
    ),
    "only call a traced method": "wait_for_pending iter_native publish_blocking aset_many",
    "do not use the ring": "validate_key get_backend_timeout as_uri encode decode "
    "exception_safe_to_retry key_t",
}


def test_every_public_call_is_traced_or_listed_as_untraced():
    traced = traced_classes()
    public = [getattr(dynamokv, name) for name in dynamokv.__all__]
    stores = [it for it in public if isinstance(it, type) and issubclass(it, BaseStore)]
    untraced = " ".join(UNTRACED.values()).split()
    assert dynamokv.AsyncNode in stores
    # A blocking class declares the methods of its generated base.
    traced |= {it.__base__: traced[it] for it in traced if "_generated" in it.__base__.__module__}
    assert not {
        f"{base.__name__}.{name}"
        for kind in (*stores, *traced)
        for base in kind.__mro__
        if base.__module__.startswith("dynamokv.")
        for name, method in vars(base).items()
        if inspect.isfunction(method) and not name.startswith("_")
        if name not in (*untraced, *traced.get(base, ()))
    }


def test_asyncio_and_blocking_classes_trace_the_same_calls():
    traced = {
        kind.__name__: {it for it in methods if not it.startswith("_")}
        for kind, methods in traced_classes().items()
    }
    twins = [name for name in traced if f"Async{name}" in traced]
    assert "AtomicBucket" in twins
    assert {it: traced[it] for it in twins} == {it: traced[f"Async{it}"] for it in twins}


def test_a_span_says_that_its_receipt_is_sloppy(spans):
    with Ring(2, n=1, partitions=8, consistency="any") as ring:
        [owner] = ring.owners(KEY)
        [other] = [it for it in ring if it is not owner]
        assert "dynamokv.sloppy" not in spans.of(other.put, KEY, VALUE).attributes
        ring.crash(owner)
        ring.advance(5)
        assert spans.of(other.put, KEY, VALUE).attributes["dynamokv.sloppy"]
        assert spans.of(other.read, KEY).attributes["dynamokv.sloppy"]


def test_the_calls_of_counters_have_spans(kv, spans):
    for views in kv.counters("views"), kv.counters("views").asyncio:
        for name in "incr", "decr", "get", "items", "reset", "delete", "clear":
            assert spans.of(getattr(views, name), KEY).name == f"{name} views"
