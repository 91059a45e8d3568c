"""Sequential calls behave as on one machine, while one member lags or restarts."""

import pytest

from tests.simulation.sequential import BUCKETS, SequentialRun


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "kinds"), [(0, BUCKETS), (1, BUCKETS), (2, ["counters"])])
def test_each_result_equals_that_of_a_dictionary(seed, kinds):
    run = SequentialRun(seed, kinds)
    assert not run.play(), "\n".join(run.story)
    assert all(run.seen[f"{it}: calls"] > 50 and run.seen[f"{it}: expiries"] for it in kinds)
