"""Values over 1 MiB in Django's cache, cachelib and Celery."""

import random

import celery
import pytest

import dynamokv
from dynamokv.api.large import heads
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache, sessions
from dynamokv.testing import Ring

LARGE = random.Random(0).randbytes(1_100_000)
TOO_LARGE = bytes(2 << 20)


@pytest.fixture
def low_limit(monkeypatch):
    monkeypatch.setattr(heads, "BYTES_MAX", len(TOO_LARGE))


@pytest.fixture
def django_cache(node, request):
    def opened(**options):
        options = {"store": node, **options}
        return DynamoCache("", {"KEY_PREFIX": request.node.name, "OPTIONS": options})

    return opened


def test_django_has_all_calls_for_a_large_value(django_cache):
    cache = django_cache()
    cache.set("a", LARGE)
    assert (cache.add("a", 1), cache.add("b", LARGE)) == (False, True)
    assert cache.set_many({"c": LARGE, "d": 1}) == []
    assert cache.get_many("abcde") == dict.fromkeys("abc", LARGE) | {"d": 1}
    assert (cache.touch("a", None), cache.ttl("a"), cache.has_key("a")) == (True, None, True)
    with pytest.raises(TypeError):
        cache.incr("a")
    assert (sorted(cache.keys("*")), cache.delete_pattern("*")) == (list("abcd"), 4)


@pytest.mark.slow
def test_the_limit_is_32_mib(django_cache):
    cache = django_cache()
    cache.set_many({"fits": bytes(32 << 20), "over": bytes(33 << 20)})
    assert (len(cache.get("fits")), cache.get("over")) == (32 << 20, None)


def test_django_skips_what_is_too_large_and_leaves_no_stale_value(django_cache, low_limit, caplog):
    """A page over 1 MiB was answered with status 500."""
    cache = django_cache()
    cache.set_many({"a": 1, "b": 1, "c": 1})
    cache.set("a", TOO_LARGE)
    assert cache.set_many({"b": TOO_LARGE, "c": 2}) == ["b"]
    assert not cache.add("d", TOO_LARGE)
    assert cache.get_many("abcd") == {"c": 2}
    assert caplog.text.count("is not cached") == 2


def test_a_session_that_is_too_large_is_an_error_but_not_its_copy(django_cache, low_limit, caplog):
    cache, session, copy = django_cache(), f"{sessions.SESSION}id", f"{sessions.COPY}id"
    cache.set_many({session: 1, copy: 1})
    cache.set(copy, TOO_LARGE)
    for write in (cache.set, cache.add):
        with pytest.raises(dynamokv.ValueTooLarge, match=f"{heads.BYTES_MAX:,}"):
            write(session, TOO_LARGE)
    assert cache.get_many([session, copy]) == {session: 1}
    assert copy not in caplog.text


def test_another_serializer_of_django_has_large_entries_too(django_cache):
    cache = django_cache(SERIALIZER="django.core.signing.JSONSerializer")
    cache.set("page", "x" * (1 << 20))
    assert len(cache.get("page")) == 1 << 20


def is_cached(store, **options):
    cache = DynamoCache("", {"OPTIONS": {"store": store, **options}})
    cache.set("page", TOO_LARGE)
    return cache.has_key("page")


@pytest.mark.slow
@pytest.mark.parametrize("role", ["member", "client"])
def test_django_splits_also_while_a_member_is_down(role):
    with Ring(5) as ring:
        store = ring[0] if role == "member" else ring.client()
        ring.crash(4)
        ring.advance(5)
        assert is_cached(store)


def test_django_can_be_told_to_skip_a_value_over_one_mib(django_cache, caplog):
    cache = django_cache(LARGE_ENTRIES=False)
    cache.set("page", "old")
    cache.set("page", LARGE)
    assert cache.get("page") is None
    assert "is not cached" in caplog.text


def test_cachelib_stores_a_large_value_and_skips_one_that_is_too_large(node, low_limit, caplog):
    cache = DynamoKVCache(node, key_prefix="large")
    assert cache.set_many({"a": LARGE, "b": 1, "c": 1}) == ["a", "b", "c"]
    assert cache.set_many({"b": TOO_LARGE, "d": 2}) == ["d"]
    assert (cache.set("c", TOO_LARGE), cache.add("e", TOO_LARGE)) == (False, False)
    assert cache.get_many(*"abcde") == [LARGE, None, None, 2, None]
    assert caplog.text.count("is not cached") == 3


@pytest.mark.parametrize(("prefix", "key"), [("", "session:id"), ("sessions", "id")])
def test_a_session_of_flask_that_is_too_large_is_an_error(node, low_limit, prefix, key):
    with pytest.raises(dynamokv.ValueTooLarge):
        DynamoKVCache(node, key_prefix=prefix).set(key, TOO_LARGE)


@pytest.mark.slow
def test_a_large_result_of_celery_stays_until_it_is_forgotten(node, url):
    apps = [celery.Celery(broker="memory://", backend=url, set_as_current=False) for _ in range(2)]
    apps[0].conf.result_expires = apps[1].conf.result_expires = None
    parts = node.atomic("dynamokv.parts")
    earlier = set(parts)
    with apps[0].backend.store, apps[1].backend.store:
        apps[0].backend.mark_as_done("large", "x" * (2 << 20))
        assert len(apps[0].backend.get_result("large")) == 2 << 20
        assert [parts.read(key).ttl for key in set(parts) - earlier] == [None, None]
        apps[1].backend.forget("large")
    assert set(parts) <= earlier


@pytest.mark.slow
@pytest.mark.parametrize("role", ["member", "client"])
def test_django_splits_through_a_lent_bucket(role):
    """A bucket could not confirm the upgrade, so a healthy ring skipped large entries."""
    with Ring(3) as ring:
        assert is_cached((ring[0] if role == "member" else ring.client()).bucket("app"))
