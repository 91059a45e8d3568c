"""Advice of the adapters on the settings of their ring."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from cachelib.serializers import RedisSerializer

import dynamokv
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache
from tests.advice.following import named, refusal
from tests.api.test_secrets import secret_file
from tests.contrib.conftest import close_caches

pytestmark = pytest.mark.slow


def assert_caches(**options):
    cache = DynamoCache("", {"OPTIONS": options})
    try:
        cache.set("key", "tea")
        assert cache.get("key") == "tea"
    finally:
        close_caches()


@pytest.mark.parametrize("location", ["redis://127.0.0.1:1", "/var/cache/shop"])
def test_django_caches_with_the_option_that_replaces_a_wrong_location(location, tmp_path):
    assert_caches(**named(refusal(DynamoCache, location, {}), data_dir=tmp_path))


def test_django_caches_with_its_addresses_in_the_named_option(tmp_path):
    with dynamokv.join() as kv:
        options = {"shared": True, "data_dir": tmp_path}
        message = refusal(DynamoCache, kv.address, {"OPTIONS": options})
        assert_caches(**options, **named(message, seeds=[kv.address]))


@pytest.mark.parametrize("foreign", ["MAX_ENTRIES", "USERNAME", "PASSWORD", "SOCKET_TIMEOUT"])
def test_django_caches_with_the_option_that_replaces_a_foreign_one(foreign, tmp_path):
    options = {"data_dir": tmp_path / "ring"}
    message = refusal(DynamoCache, "", {"OPTIONS": {**options, foreign: 1}})
    file = secret_file(tmp_path / "secret", dynamokv.new_secret())
    choices = {"data_bytes_max": "64MiB", "secret_file": file, "request_timeout": 20}
    assert_caches(**options, **named(message, **choices))


def test_cachelib_caches_a_value_with_another_serializer():
    with dynamokv.join() as kv:
        cache = DynamoKVCache(kv)
        cache.serializer = SimpleNamespace(dumps=lambda _: None)
        named(refusal(cache.set, "key", {1}), serializer=None)
        cache.serializer = RedisSerializer()
        assert cache.set("key", {1})
        assert cache.get("key") == {1}
