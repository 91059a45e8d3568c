"""Django's tests of caches and of sessions in a cache, with our backend in the place of theirs."""

import sys
from pathlib import Path

import django
from django.conf import settings
from django.test import TestCase, override_settings

from tests.conformance.suite import Suite
from tests.conformance.suites._django import DATABASES, live
from tests.conformance.suites._django import test_database as test_database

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


def pytest_configure():
    sys.path.insert(0, str(Path("tests").resolve()))
    settings.configure(
        CACHES={"default": live()},
        DATABASES=DATABASES,
        DEFAULT_AUTO_FIELD="django.db.models.AutoField",
        INSTALLED_APPS=["django.contrib.sessions", "cache", "sessions_tests"],
        SECRET_KEY="of no use",
        SILENCED_SYSTEM_CHECKS=["dynamokv.W001"],  # its caches share one store on purpose
        USE_TZ=False,
    )
    django.setup()

    from cache import tests

    caches = tests.caches_setting_for_tests(base=live(), exclude={"cull", "zero_cull"})

    @override_settings(CACHES=caches)
    class Caches(tests.BaseCacheTests, TestCase):
        pass

    tests.Caches = Caches


def pytest_collection_modifyitems(items):
    items[:] = [item for item in items if item.parent.name in CLASSES]
