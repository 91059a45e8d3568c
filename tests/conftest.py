"""What holds for all tests."""

from __future__ import annotations

import gc
import os
import signal
import sys
from collections import defaultdict
from collections.abc import Generator, Iterator
from contextlib import contextmanager, nullcontext
from importlib import import_module
from itertools import count
from pkgutil import walk_packages

import hypothesis
import pytest

from tests.support.garbage import collect_seldom
from tests.support.small_rings import PARTITIONS

EXAMPLES = 50
"""Of each property: half of those that Hypothesis' own profile "ci" plays."""

SAMPLE_STEP = 5


@pytest.hookimpl(trylast=True)
def pytest_configure() -> None:
    """After Hypothesis' plug-in, which loads the profile that pyproject.toml names."""
    hypothesis.settings.register_profile("quick", hypothesis.settings(), max_examples=EXAMPLES)
    hypothesis.settings.load_profile("quick")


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
    for package in ("causality", "merkle", "protocol", "ring", "wire"):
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
def pytest_collection_modifyitems(items):
    """Marks most cases of a ``sampled`` test as slow, before ``-m`` selects."""
    cases = defaultdict(count)
    for item in items:
        is_sampled = item.get_closest_marker("sampled")
        if is_sampled and next(cases[item.parent, item.originalname]) % SAMPLE_STEP:
            item.add_marker("slow")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Coverage pauses while a test runs that is marked ``unmeasured``."""
    with _unmeasured() if item.get_closest_marker("unmeasured") else nullcontext():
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
