"""The pytest plug-in: fixtures for simulated rings in virtual time.

Wherever dynamokv is installed, pytest imports this file in every run, even for unrelated projects.
So it imports no more than ``import dynamokv`` does until a test uses a fixture, and it has no
effect on other tests.

Rules:
    - A test with a ring runs once for each seed, and its id ends with the seed: ``[seed0]``.
      Without an option or a marker, the only seed is 0, so that every run of a suite is the same.
    - The report of a failed test shows the seed, the state of its rings, and the command that
      repeats it.
"""

from __future__ import annotations

import shlex
import sys
import warnings
from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from dynamokv.testing.handles import SimulatedNode
    from dynamokv.testing.ring import Ring, RingFactory

# So that a failed conformance test shows the values that it compared.
pytest.register_assert_rewrite("dynamokv.testing.conformance")

MARKER = "dynamokv_seeds"
SEED_OPTION = "--dynamokv-seed"
SEEDS_OPTION = "--dynamokv-seeds"

_RINGS = pytest.StashKey[list["Ring"]]()
_STORIES = pytest.StashKey[list[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """The options that choose the seeds."""
    group = parser.getgroup("dynamokv", "rings in virtual time (dynamokv)")
    group.addoption(
        SEED_OPTION,
        action="append",
        type=int,
        default=[],
        metavar="N",
        help="run tests that use a simulated ring with this seed; may be given several times",
    )
    group.addoption(
        SEEDS_OPTION,
        type=int,
        default=0,
        metavar="COUNT",
        help="run tests that use a simulated ring with each seed from 0 to COUNT-1",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker, so that ``--strict-markers`` accepts it."""
    line = f"{MARKER}(count): run this test with each seed from 0 to count-1 of its simulated ring"
    config.addinivalue_line("markers", line)
    if config.getoption(SEEDS_OPTION) < 0:
        raise pytest.UsageError(f"{SEEDS_OPTION} takes a number of seeds, 1 or more")


@pytest.hookimpl(trylast=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Parametrize each test with a ring by its seeds."""
    if "dynamokv_seed" in metafunc.fixturenames:
        marker = metafunc.definition.get_closest_marker(MARKER)
        seeds = _seeds(metafunc.config, marker)
        metafunc.parametrize("dynamokv_seed", seeds, indirect=True, ids=lambda seed: f"seed{seed}")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Warn if the marker ``dynamokv_seeds`` has no effect on a test. A marker on a module or a
    class may cover tests without a ring, so these get no warning. Methods of ``unittest.TestCase``
    always get one, because they cannot take the fixtures as arguments."""
    for item in items:
        marker = item.get_closest_marker(MARKER)
        params = getattr(getattr(item, "callspec", None), "params", ())
        if marker is None or "dynamokv_seed" in params:
            continue
        if marker not in item.own_markers and not _in_test_case(item):
            continue
        text = (
            f"{MARKER} does nothing for {item.nodeid}: a test runs once for each seed only when "
            "dynamokv_ring, dynamokv_node or dynamokv_seed is among its arguments (which methods "
            "of unittest.TestCase cannot have)"
        )
        _warn(item, pytest.PytestWarning(text))


def _in_test_case(item: pytest.Item) -> bool:
    # Before unittest is imported there is no test case.
    cases = getattr(sys.modules.get("unittest"), "TestCase", ())
    return issubclass(getattr(item, "cls", None) or object, cases)


def _warn(item: pytest.Item, warning: pytest.PytestWarning) -> None:
    """Warn without an exception. If a project turns warnings into errors, an exception here would
    end its whole run."""
    try:
        item.warn(warning)
    except pytest.PytestWarning:
        with warnings.catch_warnings():
            warnings.simplefilter("always")
            item.warn(warning)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """If a test has failed, add the state of its rings to its report."""
    report = yield
    if report.failed:
        rings = item.stash.get(_RINGS, [])
        stories = item.stash.get(_STORIES, []) or [_story(ring) for ring in rings]
        for story in stories:
            report.sections.append(("simulated ring", story))
        if stories:
            report.sections.append(("to repeat this", _command(item)))
    return report


@pytest.fixture
def dynamokv_seed(request: pytest.FixtureRequest) -> int:
    """The seed of this test's rings. Use it for your own random numbers, too."""
    chosen = getattr(request, "param", None)
    return _seeds(request.config, None)[0] if chosen is None else int(chosen)


@pytest.fixture
def dynamokv_ring(request: pytest.FixtureRequest, dynamokv_seed: int) -> Iterator[RingFactory]:
    """A factory: ``ring = dynamokv_ring(3)`` is a ``dynamokv.testing.Ring`` of three members
    with this test's seed. It takes the other settings of ``Ring``, too. Rings are closed after
    the test."""
    from dynamokv.testing.ring import Ring

    rings = request.node.stash.setdefault(_RINGS, [])

    def make(members: int = 3, **settings: Any) -> Ring:
        ring = Ring(members, **{"seed": dynamokv_seed, **settings})
        rings.append(ring)
        return ring

    yield make
    # Save the state of the rings now, in case the teardown of another fixture fails later.
    request.node.stash[_STORIES] = list(map(_story, rings))
    for ring in rings:
        ring.close()
    rings.clear()


@pytest.fixture
def dynamokv_node(dynamokv_ring: RingFactory) -> SimulatedNode:
    """The only member of a simulated ring, for tests that need a store but no faults."""
    return dynamokv_ring(1)[0]


def _seeds(config: pytest.Config, marker: pytest.Mark | None) -> list[int]:
    """The seeds of a test: from the command line, else from its marker, else seed 0."""
    single = config.getoption(SEED_OPTION)
    count = config.getoption(SEEDS_OPTION)
    if marker is not None and not single and not count:
        count = marker.args[0] if len(marker.args) == 1 and not marker.kwargs else None
        if not isinstance(count, int) or isinstance(count, bool) or count < 1:
            text = f"{MARKER} takes a number of seeds: @pytest.mark.{MARKER}(20)"
            pytest.fail(text, pytrace=False)
    return list(dict.fromkeys([*single, *range(count)])) or [0]


def _story(ring: Ring) -> str:
    """The state and the last events of a ring, for the report of a failed test."""
    return "\n".join(ring.story())


def _command(item: pytest.Item) -> str:
    """The command that repeats a test. A test's id is relative to the root of its project, so the
    command may have to change to that directory first."""
    seed = getattr(item, "funcargs", {}).get("dynamokv_seed", 0)
    folder = item.config.rootpath
    where = (
        "" if item.config.invocation_params.dir == folder else f"cd {shlex.quote(str(folder))} && "
    )
    return f"{where}python -m pytest {shlex.quote(item.nodeid)} {SEED_OPTION}={seed}"
