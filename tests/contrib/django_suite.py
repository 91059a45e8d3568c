"""``python -m tests.contrib.django_suite FOLDER ADDRESSES``: run Django's own tests of caches and
of sessions with this project's backend, and print their outcome as JSON.

FOLDER is the folder ``tests`` of Django's source distribution, ADDRESSES are those of a ring.
"""

from __future__ import annotations

import json
import sys
import unittest
from typing import Any

import django
from django.conf import settings
from django.test import TestCase, override_settings
from django.test.runner import DiscoverRunner

NO_CULLING = {"cull", "zero_cull"}
"""Caches of Django's tests with a number of entries at which they drop some."""


def configure(cache: dict[str, Any]) -> None:
    """Settings with which Django can import its tests."""
    settings.configure(
        CACHES={"default": cache},
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        DEFAULT_AUTO_FIELD="django.db.models.AutoField",
        INSTALLED_APPS=["django.contrib.sessions", "cache", "sessions_tests"],
        SECRET_KEY="of no use",
        USE_TZ=False,
    )
    django.setup()


def test_cases(cache: dict[str, Any]) -> list[type[unittest.TestCase]]:
    """Django's tests, with this cache in the place of theirs."""
    from cache.tests import BaseCacheTests, caches_setting_for_tests
    from sessions_tests.tests import CacheDBSessionTests, CacheSessionTests

    @override_settings(CACHES=caches_setting_for_tests(base=cache, exclude=NO_CULLING))
    class Caches(BaseCacheTests, TestCase):
        pass

    class Sessions(CacheSessionTests):
        pass

    class CachedDatabaseSessions(CacheDBSessionTests):
        pass

    return [Caches, Sessions, CachedDatabaseSessions]


def main(folder: str, addresses: str) -> None:
    """Run them."""
    sys.path.insert(0, folder)
    cache = {"BACKEND": "dynamokv.contrib.django.DynamoCache", "LOCATION": addresses}
    cache["OPTIONS"] = {"LIVE_IN_TESTS": True}
    configure(cache)
    runner = DiscoverRunner(verbosity=0)
    runner.setup_test_environment()
    databases = runner.setup_databases()
    load = unittest.defaultTestLoader.loadTestsFromTestCase
    result = unittest.TestResult()
    unittest.TestSuite(load(case) for case in test_cases(cache)).run(result)
    runner.teardown_databases(databases)
    runner.teardown_test_environment()

    def by_name(outcomes: list[tuple[unittest.TestCase, str]]) -> dict[str, str]:
        return {f"{type(test).__name__}.{test._testMethodName}": text for test, text in outcomes}

    outcome = {
        "run": result.testsRun,
        "skipped": by_name(result.skipped),
        "failed": by_name(result.failures + result.errors),
    }
    json.dump(outcome, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
