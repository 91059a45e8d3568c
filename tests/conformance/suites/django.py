"""Django's tests of caches and of sessions in a cache, with our backend in the place of theirs."""

import sys
from pathlib import Path

import django
import pytest
from django.conf import settings
from django.test import TestCase, override_settings
from django.test.runner import DiscoverRunner

from tests.conformance.suite import Suite, ring_url

NO_CULLING = "a ring has no number of entries at which it drops some"

SUITE = Suite(
    distribution="django",
    folders=["tests/cache", "tests/sessions_tests"],
    arguments=["tests/cache/tests.py", "tests/sessions_tests/tests.py"],
    at_least=180,
    quick=True,
    excluded={"Caches::test_cull": NO_CULLING, "Caches::test_zero_cull": NO_CULLING},
    timed=["Caches::test_touch"],
)

CLASSES = {"Caches", "CacheSessionTests", "CacheDBSessionTests"}
"""Those that use our backend. ``Caches`` is made of Django's mix-in for all backends."""


def cache():
    backend = "dynamokv.contrib.django.DynamoCache"
    return {"BACKEND": backend, "LOCATION": ring_url(), "OPTIONS": {"LIVE_IN_TESTS": True}}


def pytest_configure():
    sys.path.insert(0, str(Path("tests").resolve()))
    settings.configure(
        CACHES={"default": cache()},
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        DEFAULT_AUTO_FIELD="django.db.models.AutoField",
        INSTALLED_APPS=["django.contrib.sessions", "cache", "sessions_tests"],
        SECRET_KEY="of no use",
        USE_TZ=False,
    )
    django.setup()

    from cache import tests

    caches = tests.caches_setting_for_tests(base=cache(), exclude={"cull", "zero_cull"})

    @override_settings(CACHES=caches)
    class Caches(tests.BaseCacheTests, TestCase):
        pass

    tests.Caches = Caches


def pytest_collection_modifyitems(items):
    items[:] = [item for item in items if item.parent.name in CLASSES]


@pytest.fixture(scope="session", autouse=True)
def test_database():
    runner = DiscoverRunner(verbosity=0)
    runner.setup_test_environment()
    databases = runner.setup_databases()
    yield
    runner.teardown_databases(databases)
    runner.teardown_test_environment()
