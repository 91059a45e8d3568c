"""The short runs in which a cache is cleared beside writes, under faults."""

from __future__ import annotations

import pytest

from tests.simulation.campaign.plan import draw_for_clears
from tests.simulation.campaign.run import play
from tests.simulation.mutants.clearing import CLEARING
from tests.simulation.mutants.run import try_seed

pytestmark = [pytest.mark.slow, pytest.mark.unmeasured]


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(it, marks=pytest.mark.chaos) for it in range(1, 30))]
)
def test_keys_stay_linearizable_beside_clears(seed: int) -> None:
    outcome = play(draw_for_clears(seed))
    assert outcome.findings == []
    assert outcome.happened["caches cleared"]


@pytest.mark.parametrize("name", [mutant.name for mutant in CLEARING])
def test_a_rule_of_clearing_is_missed_by_its_trial(name: str) -> None:
    rule, _, fails_anyway = try_seed(name, 0)
    assert (rule, fails_anyway) == ("trial", False)
