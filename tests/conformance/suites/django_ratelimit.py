"""The tests of django-ratelimit, which counts with ``add`` and ``incr``. They are installed with
it. Our backends also take the place of the Memcached and the Redis that are down."""

import django
from django.conf import settings

from tests.conformance.suite import Suite
from tests.conformance.suites._django import DATABASES, live, unreachable
from tests.conformance.suites._django import test_database as test_database

SUITE = Suite(
    distribution="django-ratelimit",
    folders=[],
    arguments=["--pyargs", "django_ratelimit.tests"],
    at_least=52,
    quick=True,
    # The library counts in fixed windows of the real clock. If a window ends between two requests
    # of a test, the second one is counted under a new key, and is not limited.
    timed=["::RatelimitTests::", "::FunctionsTests::", "::RatelimitCBVTests::"],
)


def pytest_configure():
    settings.configure(
        CACHES={
            "default": live(),
            "connection-errors": unreachable(IGNORE_EXCEPTIONS=True),
            "connection-errors-redis": unreachable("DjangoRedisCache", IGNORE_EXCEPTIONS=True),
            "instant-expiration": {"BACKEND": "django.core.cache.backends.dummy.DummyCache"},
        },
        DATABASES=DATABASES,
        SECRET_KEY="of no use",
    )
    django.setup()
