"""Caches that had their own Redis databases would share a bucket in a ring, and are refused."""

import asyncio

import flask
import flask_caching
import pytest

import dynamokv
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache
from dynamokv.contrib.flask import Sessions
from dynamokv.contrib.key_value import DynamoKVStore
from dynamokv.contrib.sharing import is_same_ring
from dynamokv.testing import Ring
from tests.advice.following import refusal, said
from tests.documents import run_python
from tests.support.handles import session_of


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        ("a:1,b:2", "B:2?request_timeout=1", True),
        ("localhost:1", "/srv/ring?seeds=127.0.0.1:1", True),
        ("/srv/ring", "/srv/ring/?shared=attach", True),
        ("/srv/ring", "/srv/other", False),
        ("a:1", "a:2", False),
        ("a:1", "a:1?cluster=staging", False),
    ],
)
def test_settings_show_the_same_ring(one, other, expected):
    handles = [dynamokv.from_url(f"dynamokv://{it}") for it in (one, other)]
    assert is_same_ring(*handles) is expected
    assert not any(session_of(handle).opened for handle in handles)


def test_open_handles_know_their_ring():
    with Ring(2, partitions=8) as ring, Ring(1, partitions=8, seed=9) as other:
        assert is_same_ring(ring.client().bucket("pages"), ring.client())
        assert not is_same_ring(ring.client(), other.client())


ADAPTERS = {
    "clear": (lambda url, it: DynamoKVCache(url, key_prefix=it), "key_prefix"),
    "destroy": (lambda url, it: DynamoKVStore(url=url, bucket=it), "bucket"),
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", ADAPTERS)
def test_deleting_the_keys_of_another_adapter_is_refused(url, name):
    make, setting = ADAPTERS[name]

    def empty(adapter):
        if asyncio.iscoroutine(result := getattr(adapter, name)()):
            asyncio.run(result)

    with dynamokv.from_url(url).start():
        dropped = make(url, name)
        dropped.cycle = dropped
        del dropped
        pages, sessions = make(url, name), make(url, "sessions")
        empty(pages)
        sessions = make(url, name)
        for adapter in (pages, sessions):
            assert f"its own {setting}" in refusal(empty, adapter)
        for adapter in (pages, sessions):
            if asyncio.iscoroutine(closed := getattr(adapter, "store", adapter).close()):
                asyncio.run(closed)


def flask_cache(name, store, **config):
    ours = {"CACHE_TYPE": "dynamokv.contrib.flask_caching.DynamoKVCache"}
    config |= ours | {"CACHE_OPTIONS": {"store": store}}
    return flask_caching.Cache(flask.Flask(name), config=config)


@pytest.mark.parametrize(
    "left", [{"CACHE_REDIS_DB": 1}, {"CACHE_REDIS_URL": "redis://10.0.0.1:6379/2"}]
)
def test_flask_caching_refuses_a_leftover_database(node, left):
    assert "CACHE_KEY_PREFIX" in refusal(flask_cache, "site", node, **left)
    flask_cache("site", node, CACHE_KEY_PREFIX="pages", **left)


def test_an_empty_prefix_keeps_no_flask_application_apart():
    """With a database each and no prefix, two applications served each other's pages."""
    with Ring(1, partitions=8) as ring:
        message = refusal(flask_cache, "shop", ring[0], CACHE_KEY_PREFIX="", CACHE_REDIS_DB=2)
        assert "CACHE_REDIS_DB" in message
        shop = flask_cache("shop", ring[0], CACHE_KEY_PREFIX="")
        assert "'shop'" in refusal(flask_cache, "office", ring[0], CACHE_KEY_PREFIX="")
        assert shop.set("view//", "lamps")


def test_two_flask_applications_never_share_the_default_prefix():
    """The back office served the shop's cached page."""
    with Ring(1, partitions=8) as ring:
        first = {"CACHE_REDIS_URL": "redis://10.0.0.1:6379/0", "CACHE_REDIS_DB": 0}
        shop = flask_cache("shop", ring.client(), **first)
        shop.set("view//", "lamps")
        assert flask_cache("shop", ring.client()).get("view//") == "lamps"
        assert "CACHE_KEY_PREFIX" in refusal(flask_cache, "office", ring.client())
        assert flask_cache("office", ring.client(), CACHE_KEY_PREFIX="o").get("view//") is None


def test_a_second_instance_of_a_flask_application_may_clear_its_cache():
    """The traceback of a failed test keeps its application alive for the next test's fixture."""
    with Ring(1, partitions=8) as ring:
        earlier, later = flask_cache("shop", ring[0]), flask_cache("shop", ring[0])
        earlier.set("view//", "lamps")
        assert later.clear()
        assert earlier.get("view//") is None
        second = flask_caching.Cache(later.app, config=later.config)
        assert "its own key_prefix" in refusal(second.clear)


def test_a_session_is_valid_only_in_the_bucket_that_an_application_names(node):
    """A customer of the shop was logged in at the back office."""

    def browser(bucket):
        app = flask.Flask("site")
        app.session_interface = Sessions(node, bucket=bucket)
        app.add_url_rule("/login", "login", lambda: flask.session.update(user=1) or "")
        app.add_url_rule("/me", "me", lambda: str(flask.session.get("user")))
        return app.test_client()

    shop, office = browser(said(refusal(Sessions, node), r"bucket='(.+?)'")), browser("office")
    shop.get("/login")
    office.set_cookie("session", shop.get_cookie("session").value)
    assert (shop.get("/me").text, office.get("/me").text) == ("1", "None")


@pytest.mark.parametrize(
    ("location", "options"),
    [
        ("dynamokv://a:1/1", {}),
        ("dynamokv://a:1?db=1", {}),
        ("dynamokv:///srv/ring?db=1", {}),
        ("redis://a:1/1", {}),
        ("a:1/1", {}),
        ("a:1", {"db": 1}),
        ("a:1", {"DB": 1}),
    ],
)
def test_a_database_number_is_refused_with_its_replacement(location, options):
    with pytest.raises(dynamokv.ConfigError, match="KEY_PREFIX"):
        DynamoCache(location, {"OPTIONS": options})


SITE = """
import django.test, dynamokv
from django.conf import settings
from dynamokv.contrib.django import DjangoRedisCache

class Own(DjangoRedisCache): ...

def attempt(call, *arguments):
    try:
        call(*arguments)
    except dynamokv.ConfigError as error:
        print(error)

with dynamokv.join(partitions=8) as kv:
    ring = {"BACKEND": "dynamokv.contrib.django.DynamoCache", "LOCATION": kv.address}
    layer = {"BACKEND": "dynamokv.contrib.channels.DynamoChannelLayer"}
    settings.configure(
        INSTALLED_APPS=["dynamokv.contrib.django"],
        SESSION_ENGINE="django.contrib.sessions.backends.cache",
        SESSION_CACHE_ALIAS="sessions",
        CACHES={
            "default": ring,
            "sessions": {"BACKEND": "__main__.Own", "LOCATION": f"dynamokv://{kv.address}"},
            "apart": ring | {"KEY_PREFIX": "apart"},
            "elsewhere": ring | {"OPTIONS": {"cluster": "other"}},
            "local": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"},
        },
        CHANNEL_LAYERS={"a": layer, "b": layer, "c": layer | {"CONFIG": {"prefix": "c"}}},
    )
    django.setup()
    from channels.layers import get_channel_layer
    from django.core.cache import caches
    from django.core.checks import run_checks

    for found in sorted(run_checks(), key=lambda it: it.id):
        assert found.is_serious()
        print(f"({found.id})", found.msg, found.hint)
    assert not caches["default"]._source.is_open()
    caches["apart"].clear()
    get_channel_layer("c")
    attempt(get_channel_layer, "a")
    attempt(caches["default"].get, "page")
    attempt(caches["sessions"].set, "page", 1)
    with django.test.override_settings(SILENCED_SYSTEM_CHECKS=["dynamokv.W001"]):
        caches["sessions"].set("user", "ada")
        assert caches["default"].get("user") == "ada"
    attempt(caches["default"].clear)
    attempt(caches["default"].delete_pattern, "*")
    assert caches["sessions"].get("user") == "ada"
"""


@pytest.mark.slow
def test_django_refuses_in_its_checks_and_at_the_first_call(tmp_path):
    """Clearing the pages logged everybody out."""
    (tmp_path / "site_.py").write_text(SITE)
    done = run_python("site_.py", cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    of_caches, of_layers, *raised = done.stdout.splitlines()
    assert of_caches.startswith("(dynamokv.W001) The caches 'default' and 'sessions' ")
    assert "own KEY_PREFIX" in of_caches
    assert "keep that of 'sessions'" in of_caches
    assert of_layers.startswith("(dynamokv.W002) The channel layers 'a' and 'b' ")
    assert raised == [of_layers, *[of_caches] * 4]
