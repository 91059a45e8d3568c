"""The constraints follow ``pyproject.toml``, and name nothing but versions."""

import pytest
from packaging.requirements import Requirement

from dynamokv.contrib.extras import OLDEST
from tests.constraints import FOLDER, FOR_ADAPTERS, locked, lowest


def pinned(name):
    """Pairs of package and version. An option or an address is no such line, and fails."""
    for line in (FOLDER / name).read_text("utf-8").splitlines():
        assert "://" not in line
        if not line.startswith("#"):
            package, version = line.partition(" ;")[0].split("==")
            yield package, version


@pytest.mark.parametrize(("name", "texts"), [("locked.txt", locked()), ("lowest.txt", lowest())])
def test_each_requirement_is_pinned_within_its_bounds(name, texts):
    pins = list(pinned(name))
    for wanted in map(Requirement, texts):
        fits = {version in wanted.specifier for package, version in pins if package == wanted.name}
        assert fits == {True}, f"{name} does not pin {wanted}: run make lock"


def test_the_lowest_versions_are_those_that_the_adapters_accept():
    exact = {text.partition(";")[0].partition(",")[0] for text in lowest()} - set(FOR_ADAPTERS)
    assert {"flask==3", *(f"{name}=={oldest}" for name, oldest in OLDEST.values())} <= exact
    assert not [text for text in exact if "==" not in text]
