"""Each call that writes several rows is stopped after each step. Hours later, each key has its old
value or its new one. ``docs/formats/interrupted-calls.md`` lists the calls."""

import hashlib
import io

import celery
import pytest

from dynamokv import backup, limits
from dynamokv.api.large import clearing, heads
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.celery_chords import Part
from dynamokv.contrib.django import DjangoRedisCache
from dynamokv.contrib.flask_store import Edit, SessionStore
from dynamokv.testing import Ring
from tests.support.interruptions import ENDINGS, interrupted, skip_time

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("ending", ENDINGS)]

HOUR = 3600
DAY = 24 * HOUR

OLD, NEW = (
    hashlib.shake_128(seed).digest(10_000) + bytes(limits.VALUE_BYTES_MAX) for seed in (b"a", b"b")
)


@pytest.fixture(autouse=True)
def small_parts(monkeypatch):
    """The values shrink to two small parts, which keeps hundreds of writes cheap."""
    monkeypatch.setattr(heads, "PART_BYTES", 10_000)


def django(kv):
    return DjangoRedisCache("", {"TIMEOUT": None, "OPTIONS": {"store": kv, "LARGE_ENTRIES": True}})


def results(kv):
    """As Celery's backend has them, and as an import from Redis writes them."""
    return LargeBucket(kv.atomic("results"), is_lasting=True)


def cachelib(kv):
    return DynamoKVCache(kv, default_timeout=DAY)


def check(ending, adapter, prepare, call, read):
    """Compare each of the keys "a" and "b" with runs in which the call was left out or completed.
    Then repeat the call, and delete everything."""

    def values(ring):
        return [read(adapter(ring[0]), key) for key in "ab"]

    def after(*steps):
        with Ring(1, partitions=8) as ring:
            for step in steps:
                step(adapter(ring[0]))
            skip_time(ring[0], 3 * HOUR)
            return values(ring)

    old, new = after(prepare), after(prepare, call)
    assert old != new
    rings = interrupted(lambda kv: prepare(adapter(kv)), lambda kv: call(adapter(kv)), ending)
    for point, ring in enumerate(rings):
        skip_time(ring[0], 3 * HOUR)
        fit = [it in allowed for it, *allowed in zip(values(ring), old, new, strict=True)]
        assert fit == [True, True], point
        call(adapter(ring[0]))
        is_new = values(ring) == new
        assert is_new, point
        adapter(ring[0]).clear()
        ring.advance(1)
        assert not list(ring[0].atomic(heads.PARTS_BUCKET)), point


def get(store, key):
    return store.get(key)


VALUE_CALLS = {
    "set": lambda it: it.set("a", NEW),
    "set for a day": lambda it: it.set("a", NEW, DAY),
    "set small": lambda it: it.set("a", 1),
    "set xx": lambda it: it.set("a", NEW, xx=True),
    "set_many": lambda it: it.set_many({"a": 1, "b": NEW}),
    "delete_many": lambda it: it.delete_many("ab"),
    "delete_pattern": lambda it: it.delete_pattern("*"),
    "clear": lambda it: it.clear(),
}

COLLECTION_CALLS = {
    "sadd": (lambda it: it.sadd("a", OLD), lambda it: it.sadd("a", 1), "smembers"),
    "growing": (lambda it: it.sadd("a", 1), lambda it: it.sadd("a", NEW), "smembers"),
    "shrinking": (lambda it: it.sadd("a", 1, OLD), lambda it: it.srem("a", OLD), "smembers"),
    "store": (lambda it: it.sadd("a", OLD), lambda it: it.sunionstore("b", "a"), "smembers"),
    "hset": (lambda it: it.hset("a", 1, OLD), lambda it: it.hset("a", 2, 2), "hgetall"),
    "zadd": (lambda it: it.zadd("a", {OLD: 1}), lambda it: it.zadd("a", {2: 2}), "zcard"),
}


@pytest.mark.parametrize("name", VALUE_CALLS)
def test_values_of_django(ending, name):
    check(ending, django, lambda it: it.set_many({"a": OLD, "b": 0}), VALUE_CALLS[name], get)


@pytest.mark.parametrize("name", COLLECTION_CALLS)
def test_collections_of_django(ending, name):
    """A set was gone ten minutes after its writer had died between the head and the renewal."""
    prepare, call, method = COLLECTION_CALLS[name]
    check(ending, django, prepare, call, lambda it, key: getattr(it, method)(key))


def test_an_add_of_cachelib(ending):
    check(ending, cachelib, lambda it: it.set("a", 0), lambda it: it.add("b", NEW), get)


def test_a_result(ending):
    check(ending, results, lambda it: it.put("a", OLD), lambda it: it.put("a", NEW, ttl=DAY), get)


def test_a_clear_by_a_mark(ending, monkeypatch):
    monkeypatch.setattr(clearing, "SMALL_KEYS", 1)
    check(ending, django, lambda it: it.set_many({"a": OLD, "b": 0}), lambda it: it.clear(), get)


@pytest.mark.parametrize(("old", "new"), [(HOUR, None), (HOUR, DAY), (None, HOUR)])
def test_an_entry_stays_for_as_long_as_its_expiry_says(ending, old, new):
    for ring in interrupted(
        lambda kv: results(kv).put("a", OLD, ttl=old),
        lambda kv: results(kv).expire("a", new),
        ending,
    ):
        skip_time(ring[0], 3 * HOUR)
        has_head = "a" in ring[0].atomic("results")
        assert ("a" in results(ring[0])) == has_head


def test_a_cached_function(ending):
    def compute(kv, result):
        return kv.cached(name="f", ttl=DAY)(lambda: result)()

    found = set()
    for ring in interrupted(lambda _: None, lambda kv: compute(kv, NEW), ending):
        skip_time(ring[0], 3 * HOUR)
        found.add(compute(ring[0], "again"))
    assert found == {NEW, "again"}


def test_smove_loses_no_member(ending):
    def move(kv):
        django(kv).smove("a", "b", "job")

    for ring in interrupted(lambda kv: django(kv).sadd("a", "job"), move, ending):
        cache = django(ring[0])
        assert cache.sunion("a", "b") == {"job"}
        move(ring[0])
        assert (cache.has_key("a"), cache.smembers("b")) == (False, {"job"})


def test_incr_version_loses_no_value(ending):
    for ring in interrupted(
        lambda kv: django(kv).set("a", OLD), lambda kv: django(kv).incr_version("a"), ending
    ):
        skip_time(ring[0], 3 * HOUR)
        assert {django(ring[0]).get("a", version=it) for it in (1, 2)} - {None} == {OLD}


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_a_batch_and_a_clear_of_a_bucket(ending, kind):
    def change(bucket):
        bucket.clear()
        bucket.batch_put({"b": 2, "c": 3})

    check(ending, lambda kv: getattr(kv, kind)("b"), lambda it: it.put("a", 1), change, get)


def test_a_clear_of_sets(ending):
    def fill(sets):
        sets.add("a", 1, 2), sets.add("b", 3, 4)

    check(ending, lambda kv: kv.sets("s"), fill, lambda it: it.clear(), get)


def test_the_renewal_of_a_flask_session(ending):
    ids, old, new = [], {"cart": "1"}, {"cart": "1", "user": "2"}

    def sessions(kv):
        return SessionStore(kv, "sessions", DAY)

    def log_in(kv):
        sessions(kv).save(sessions(kv).read(ids[-1]), Edit(old, new, renewed=True))

    for ring in interrupted(lambda kv: ids.append(sessions(kv).create(old)), log_in, ending):
        skip_time(ring[0], 3 * HOUR)
        read = sessions(ring[0]).read
        assert read(ids[-1]).entries == old or read(read(ids[-1]).successor).entries == new


@pytest.fixture
def app():
    return celery.Celery(set_as_current=False, backend="dynamokv://", result_expires=10 * HOUR)


@pytest.fixture
def chord(app, monkeypatch):
    def through(kv):
        monkeypatch.setattr("dynamokv.contrib.celery.store_of", lambda _: kv)
        return app._get_backend()._chord("id")

    return through


def test_a_chord_that_is_ending_has_its_results_or_none(ending, app, chord):
    def prepare(kv):
        chord(kv).begin(app.GroupResult("id", [app.GroupResult("inner", [app.AsyncResult("0")])]))
        chord(kv).set_size(1)
        chord(kv).note(Part("0", 0, "SUCCESS", 7))

    for ring in interrupted(prepare, lambda kv: chord(kv).end(), ending):
        skip_time(ring[0], 3 * HOUR)
        chord(ring[0]).note(Part("0", 0, "SUCCESS", 7))
        assert chord(ring[0]).results() in ([[7]], None)


def test_a_chord_keeps_its_log_if_a_worker_dies_while_it_renews_it(ending, app, chord):
    """The renewal was marked as done before it began, so the first outcome expired."""

    def finish(kv, index):
        chord(kv).note(Part(str(index), index, "SUCCESS", index))

    def prepare(kv):
        chord(kv).begin(app.GroupResult("id", [app.AsyncResult(it) for it in "0123"]))
        chord(kv).set_size(4)
        for index, hours in enumerate([4, 9]):
            finish(kv, index)
            skip_time(kv, hours * HOUR)

    for ring in interrupted(prepare, lambda kv: finish(kv, 2), ending):
        finish(ring[0], 2)
        skip_time(ring[0], 9 * HOUR)
        finish(ring[0], 3)
        assert chord(ring[0]).results() == [0, 1, 2, 3]


@pytest.mark.parametrize("source", ["backup", "export"])
def test_a_restore_and_an_import(ending, source, tmp_path):
    """A head replaced the old value before its parts were there."""
    with Ring(1, partitions=8) as ring:
        results(ring[0]).batch_put({"a": NEW, "b": 2})
        parts = ring[0].atomic(heads.PARTS_BUCKET)
        parts.expire(next(parts.keys("part:")), 4 * HOUR)  # as if copied before it was extended
        backup.create(ring[0], tmp_path, share=1)
        backup.export_to(ring[0], file := io.BytesIO(), share=1)

    def load(kv):
        if source == "backup":
            backup.restore(kv, tmp_path, overwrite=True)
        else:
            backup.import_from(kv, io.BytesIO(file.getvalue()), overwrite=True)

    for ring in interrupted(lambda kv: results(kv).batch_put({"a": OLD, "b": 1}), load, ending):
        bucket = results(ring[0])
        skip_time(ring[0], 3 * HOUR)
        bucket.sweep()
        assert (bucket.get("a") in (OLD, NEW), bucket.get("b") in (1, 2)) == (True, True)
        load(ring[0])
        skip_time(ring[0], 3 * HOUR)
        assert (bucket.get("a") == NEW, bucket.get("b")) == (True, 2)


def test_a_repeated_restore_completes_the_siblings_of_a_key(ending, tmp_path):
    with Ring(1, partitions=8) as ring:
        context = ring[0].read("a").context
        for value in (1, 2):
            ring[0].put("a", value, context=context)
        backup.create(ring[0], tmp_path, share=1)
    for ring in interrupted(lambda _: None, lambda kv: backup.restore(kv, tmp_path), ending):
        backup.restore(ring[0], tmp_path, keep_existing=True)
        assert sorted(ring[0].read("a").values) == [1, 2]
