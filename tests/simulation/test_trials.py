"""Short seeded rings for what a campaign seldom reaches: read repair, and reads across rounds."""

from __future__ import annotations

import pytest

from tests.simulation.reads_across_rounds import EPISODES, Race
from tests.simulation.stale_copy import a_read_repairs


def test_reads_bring_copies_up_to_date() -> None:
    assert [a_read_repairs(seed)[1] for seed in range(3)] == [[], [], []]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [3, 4])
def test_no_deleted_value_is_read(seed: int) -> None:
    race = Race(seed)
    assert race.play() == []
    assert race.reads > EPISODES
    assert sum(one.state.counters["collected"] for one in race.members) > 0
