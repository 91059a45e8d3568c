"""Caches that had their own Redis databases share a bucket in a ring, and are told so."""

import asyncio
import gc

import flask
import flask_caching
import pytest

import dynamokv
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache
from dynamokv.contrib.key_value import DynamoKVStore
from dynamokv.contrib.limits import AsyncDynamoKVStorage, DynamoKVStorage
from dynamokv.contrib.sharing import is_same_ring
from dynamokv.testing import Ring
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
    "reset": (lambda url, it: DynamoKVStorage(url, key_prefix=it), "key_prefix"),
    "reset async": (lambda url, it: AsyncDynamoKVStorage(url, key_prefix=it), "key_prefix"),
    "destroy": (lambda url, it: DynamoKVStore(url=url, bucket=it), "bucket"),
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", ADAPTERS)
def test_deleting_the_keys_of_another_adapter_names_the_cure(url, caplog, name):
    make, setting = ADAPTERS[name]

    def empty(adapter):
        if asyncio.iscoroutine(result := getattr(adapter, name.split()[0])()):
            asyncio.run(result)
        return [message for message in caplog.messages if "also deletes" in message]

    with dynamokv.from_url(url).start():
        make(url, name)
        gc.collect(1)
        pages, sessions = make(url, name), make(url, "sessions")
        assert empty(pages) == []
        sessions = make(url, name)
        assert empty(pages) == empty(sessions)
        [warning] = empty(pages)
        assert f"its own {setting}" in warning
        for adapter in (pages, sessions):
            if asyncio.iscoroutine(closed := getattr(adapter, "store", adapter).close()):
                asyncio.run(closed)


@pytest.mark.parametrize(
    ("left", "warns"),
    [
        ({"CACHE_REDIS_DB": 1}, True),
        ({"CACHE_REDIS_URL": "redis://10.0.0.1:6379/2"}, True),
        ({"CACHE_REDIS_URL": "redis://10.0.0.1:6379/0", "CACHE_REDIS_DB": 0}, False),
        ({"CACHE_REDIS_DB": 1, "CACHE_KEY_PREFIX": "pages"}, False),
    ],
)
def test_flask_caching_warns_of_a_leftover_database(node, caplog, left, warns):
    ours = {"CACHE_TYPE": "dynamokv.contrib.flask_caching.DynamoKVCache"}
    flask_caching.Cache(
        flask.Flask("site"), config=ours | left | {"CACHE_OPTIONS": {"store": node}}
    )
    assert ("CACHE_KEY_PREFIX" in caplog.text) is warns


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
import logging, sys
import django.test, dynamokv
from django.conf import settings
from dynamokv.contrib.django import DjangoRedisCache

class Own(DjangoRedisCache): ...

logging.basicConfig(stream=sys.stdout, format="log %(message)s")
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
    from django.core.cache import caches
    from django.core.checks import run_checks

    for found in sorted(run_checks(), key=lambda it: it.id):
        print("check", found.id, found.msg, found.hint)
    assert not caches["default"]._source.is_open()
    caches["apart"].clear()
    with django.test.override_settings(SILENCED_SYSTEM_CHECKS=["dynamokv.W001"]):
        caches["default"].clear()
    print("so far nothing is logged")
    caches["default"].clear()
    caches["sessions"].clear()
"""


@pytest.mark.slow
def test_django_warns_in_its_checks_and_at_the_first_clear(tmp_path):
    """Clearing the pages logged everybody out, without a word."""
    (tmp_path / "site_.py").write_text(SITE)
    done = run_python("site_.py", cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    of_caches, of_layers, _, logged = done.stdout.splitlines()
    assert of_caches.startswith("check dynamokv.W001 The caches 'default' and 'sessions' ")
    assert "own KEY_PREFIX" in of_caches
    assert "keep that of 'sessions'" in of_caches
    assert of_layers.startswith("check dynamokv.W002 The channel layers 'a' and 'b' ")
    assert logged == of_caches.replace("check dynamokv.W001", "log (dynamokv.W001)")
