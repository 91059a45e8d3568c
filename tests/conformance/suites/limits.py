"""The tests of limits for its storages and strategies, blocking and asyncio.

They are parametrized with the library's own storages, and ours takes their place. The library's
``conftest.py`` is left out, because it starts those storages in Docker.
"""

from __future__ import annotations

import sys
from types import ModuleType

import pytest

from dynamokv.contrib.limits import AsyncDynamoKVStorage, DynamoKVStorage
from tests.conformance.suite import Suite, ring_url

SUITE = Suite(
    distribution="limits",
    folders=["tests"],
    arguments=[
        "--noconftest",
        "--asyncio-mode=auto",
        "tests/test_storage.py::TestConcreteStorages",
        "tests/test_strategy.py",
        "tests/aio/test_storage.py::TestConcreteStorages",
        "tests/aio/test_strategy.py",
        "tests/integration/test_concurrency.py",
    ],
    at_least=59,
    quick=True,
    excluded={
        "test_sliding_window_counter_previous_window": (
            "it allows 30 ms for eight round trips, and the library marks it as flaky"
        )
    },
    # Their windows last a second or two, or they wait for the clock's next second.
    timed=["test_strategy.py", "::test_expiry_"],
)


def pytest_configure():
    """Only the parameters that are replaced need the plug-in for lazy fixtures."""
    stand_in = sys.modules["pytest_lazy_fixtures"] = ModuleType("pytest_lazy_fixtures")
    stand_in.lf = str


@pytest.hookimpl(tryfirst=True)
def pytest_generate_tests(metafunc):
    """Take away the library's list of storages: the fixtures below have the same names."""
    for node in metafunc.definition.listchain():
        node.own_markers[:] = [
            mark
            for mark in node.own_markers
            if not (mark.name == "parametrize" and mark.args[0].startswith("uri,"))
        ]


@pytest.fixture
def expected_instance(request):
    is_async = "/aio/" in request.node.nodeid or "TestAsync" in request.node.nodeid
    return AsyncDynamoKVStorage if is_async else DynamoKVStorage


@pytest.fixture
def uri(expected_instance):
    return ring_url().replace("dynamokv", expected_instance.STORAGE_SCHEME[0], 1)


@pytest.fixture
def args():
    return {}


@pytest.fixture
def fixture():
    """No limits are left from the test before, and the connection is open."""
    DynamoKVStorage(ring_url()).reset()
