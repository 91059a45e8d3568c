"""What holds for all tests."""

from __future__ import annotations

import gc
import os
import signal
import sys
from collections import Counter
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from importlib import import_module
from pkgutil import walk_packages

import hypothesis
import pytest
from hypothesis.internal.conjecture import providers

from tests.support.garbage import collect_seldom
from tests.support.logging_state import restored_logging
from tests.support.small_rings import PARTITIONS
from tests.support.time_limits import limit_time

EXAMPLES = 50
"""Of each property: half of those that Hypothesis' own profile "ci" plays."""

PURE_PACKAGES = ("causality", "merkle", "protocol", "records", "ring", "wire")

CASES_STEP = 5
"""Of a ``sampled`` test, ``make test`` runs the first case and every fifth after it."""

PROCESSES_MAX = 8
"""Each process of a parallel run collects all tests, so more of them gain little."""


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """One more than there are cores, because many tests wait."""
    return min((os.cpu_count() or 1) + 1, PROCESSES_MAX)


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    """After Hypothesis' plug-in, which loads the profile that pyproject.toml names."""
    hypothesis.settings.register_profile("quick", hypothesis.settings(), max_examples=EXAMPLES)
    hypothesis.settings.load_profile("quick")
    # Hypothesis also draws the constants of the modules that are imported, and has no setting for
    # it. A property would get other examples after each commit, and when it is run alone.
    providers.is_local_module_file = lambda path: False
    limit_time(config)


@contextmanager
def _unmeasured() -> Iterator[None]:
    """Under coverage all Python code takes three times as long, measured or not."""
    if "COVERAGE_RUN" not in os.environ:
        yield
        return
    tracer = sys.gettrace()
    sys.settrace(None)
    try:
        yield
    finally:
        sys.settrace(tracer)


def _import_measured() -> None:
    """What a module does when it is imported is measured here, once for all tests."""
    for package in PURE_PACKAGES:
        for module in walk_packages([f"dynamokv/{package}"], f"dynamokv.{package}."):
            import_module(module.name)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Thousands of tests are hundreds of thousands of objects, and they stay. The garbage collector
    would visit them all again and again: a third of the time that their collection takes."""
    gc.disable()
    if "COVERAGE_RUN" in os.environ:
        _import_measured()
    try:
        with _unmeasured():
            return (yield)
    finally:
        collect_seldom()
        gc.enable()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Before ``-m`` selects: most cases of a ``sampled`` test are slow. Each ``measured`` test
    counts as sampled, because ``make coverage`` runs all its cases anyway."""
    pure = tuple(f"tests/{package}/" for package in PURE_PACKAGES)
    cases = Counter[str]()
    for item in items:
        if item.nodeid.startswith(pure) and not item.get_closest_marker("unmeasured"):
            item.add_marker("measured")
        if item.get_closest_marker("sampled") or item.get_closest_marker("measured"):
            test = item.nodeid.partition("[")[0]
            if cases[test] % CASES_STEP:
                item.add_marker("slow")
            cases[test] += 1


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol() -> Generator[None, object, object]:
    """Around the fixtures of every scope, and around the handlers that pytest adds."""
    with restored_logging():
        return (yield)


@pytest.fixture(scope="session", autouse=True)
def _ctrl_c_is_heard() -> Iterator[None]:
    """A job that a shell runs in its background inherits that Ctrl-C is ignored, and so do the
    processes that it starts: tests of it would wait for ever."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.fixture(scope="session", autouse=True)
def _rings_are_small() -> Iterator[None]:
    """Tests of the documentation, the short examples and the demo keep the default."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("DYNAMOKV_PARTITIONS", PARTITIONS)
        patch.setenv("BENCHMARK_PARTITIONS", PARTITIONS)
        yield


@pytest.fixture
def whole_rounds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Gathered calls get no answer before all are made, however slow the machine is."""
    monkeypatch.setattr("dynamokv.runtime.process.long_rounds.SERVE_SECONDS", float("inf"))
