"""The five mix-ins with which cachelib tests ``RedisCache``, with a key prefix and without."""

import sys
from types import SimpleNamespace

import pytest

from dynamokv.contrib.cachelib import DynamoKVCache
from tests.conformance.suite import Suite, ring_url

MIX_INS = ("clear", "common", "delete_many_with_prefix", "has", "serializer")

SUITE = Suite(
    distribution="cachelib",
    folders=["tests"],
    arguments=["-o", "python_classes=*Tests", *(f"tests/{name}.py" for name in MIX_INS)],
    at_least=42,
    quick=True,
)


def pytest_load_initial_conftests():
    """Their conftest imports a package that starts other caches' servers. No test here uses it."""
    sys.modules.setdefault("xprocess", SimpleNamespace(ProcessStarter=object))


@pytest.fixture(autouse=True)
def cache_factory(request, key_prefix):
    def empty_cache(self, **options):
        cache = DynamoKVCache(ring_url(), **{"key_prefix": key_prefix, **options})
        cache.clear()
        return cache

    request.cls.cache_factory = empty_cache
