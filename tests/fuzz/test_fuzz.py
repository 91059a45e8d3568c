"""A short run of each target, with the same inputs each time."""

from __future__ import annotations

from random import Random

import pytest

from tests.fuzz.mutation import damaged
from tests.fuzz.targets import TARGETS

pytestmark = pytest.mark.unmeasured


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("name", TARGETS)
def test_nothing_but_a_refusal_comes_of_damaged_input(name: str) -> None:
    target = TARGETS[name]
    run, samples, random = target.begin(), target.samples(), Random(1)
    for sample in samples:
        run(sample)
    for _ in range(target.runs):
        run(damaged(random, samples))
