"""Rings that have more to do than they can: what is demanded of them holds."""

from __future__ import annotations

import sys
from collections.abc import Callable

import pytest

from tests.simulation.overload_trials import SCENARIOS, Outcome


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.__name__)
def test_a_ring_bears_it(scenario: Callable[[int], Outcome]) -> None:
    figures, wrong = scenario(0)
    sys.stdout.write(f"{figures}\n")
    assert not wrong, f"{wrong}; {figures}"
