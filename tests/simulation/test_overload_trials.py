"""Rings that have more to do than they can: what is demanded of them holds, for several seeds."""

from __future__ import annotations

import sys
from collections.abc import Callable

import pytest

from tests.simulation.mutants.load import LOAD
from tests.simulation.mutants.run import try_seed
from tests.simulation.overload_trials import SCENARIOS, Outcome


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.__name__)
def test_a_ring_bears_it(scenario: Callable[[int], Outcome]) -> None:
    # Seed 0 is played below, with the rule and without it.
    figures, wrong = scenario(1)
    sys.stdout.write(f"{figures}\n")
    assert not wrong, f"{wrong}; {figures}"


@pytest.mark.slow
@pytest.mark.parametrize("name", [mutant.name for mutant in LOAD])
def test_a_ring_without_the_rule_does_not(name: str) -> None:
    rule, finding, dirty = try_seed(name, 0)
    assert (rule, dirty) == ("trial", False), f"survives: {finding}"
