"""The tests of wagtail-cache, which caches whole pages. Our backend takes the place of each cache
in local memory. No distribution of it has the tests, so they come from a clone."""

import os
import sys
from importlib import import_module
from pathlib import Path

import django

from tests.conformance.suite import Suite
from tests.conformance.suites._django import live
from tests.conformance.suites._django import test_database as test_database

SUITE = Suite(
    distribution="wagtail-cache",
    repository="https://github.com/coderedcorp/wagtail-cache",
    folders=["testproject"],
    arguments=["--noconftest", "testproject/home/tests.py"],
    at_least=41,
    quick=False,
    # It allows 0.4 seconds for two requests.
    timed=["::test_cache_keyring_no_uri_key_duplication"],
)

SETTINGS = "testproject.settings"


def pytest_configure():
    sys.path.insert(0, str(Path("testproject").resolve()))
    for cache in import_module(SETTINGS).CACHES.values():
        if cache["BACKEND"].endswith(".LocMemCache"):
            # No KEY_PREFIX: these caches share their entries, and a test relies on that.
            cache.update(live())
    os.environ["DJANGO_SETTINGS_MODULE"] = SETTINGS
    django.setup()
