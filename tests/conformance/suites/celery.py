"""Celery's tests of chains, groups and chords, with a prefork worker and Redis as the broker."""

import os
import shutil
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from benchmarks.harness import servers
from tests.conformance.suite import Suite, ring_url

SUITE = Suite(
    distribution="celery",
    folders=["t"],
    arguments=[
        *("-p", "celery.contrib.pytest", "-o", "python_classes=test_*"),
        "t/integration/test_canvas.py",
    ],
    at_least=131,
    quick=False,
    # A thousand tasks within a minute; a join within three seconds.
    timed=["test_large_group", "large_header", "test_chord_in_chords_with_chains"],
)


def pytest_load_initial_conftests(early_config):
    """Start the broker now: Celery's conftest reads the addresses when it is imported."""
    if not shutil.which("redis-server"):
        raise pytest.UsageError("Celery's tests need a broker: install redis-server")
    stack = ExitStack()
    early_config.add_cleanup(stack.close)
    folder = stack.enter_context(TemporaryDirectory())
    port = stack.enter_context(servers.redis(Path(folder)))
    os.environ.update(
        TEST_BACKEND=ring_url(),
        TEST_BROKER=f"redis://{servers.HOST}:{port}",
        # Some tasks also report to the tests through Redis.
        REDIS_HOST=servers.HOST,
        REDIS_PORT=str(port),
    )


@pytest.fixture(scope="session", autouse=True)
def patience(celery_config, celery_worker_parameters):
    """On a busy machine, the worker starts slowly, and the ring may refuse a call as overloaded."""
    celery_config.update(result_backend_always_retry=True)
    celery_worker_parameters.update(ping_task_timeout=120, shutdown_timeout=120)


def pytest_collection_modifyitems(items):
    """Celery expects this test to fail with Redis too: a group at the end of a chain does not
    notice that an earlier task has failed. ``excluded`` would also match the next test's name."""
    for item in items:
        if item.name == "test_error_propagates_from_chord":
            item.add_marker(pytest.mark.skip("a fault of Celery, with Redis too"))
