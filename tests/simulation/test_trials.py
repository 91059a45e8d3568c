"""Short seeded rings for what a campaign seldom reaches: collection, floors and read repair."""

from __future__ import annotations

import pytest

from tests.simulation.collecting_trial import Trial
from tests.simulation.floor_trial import played as played_with_floors
from tests.simulation.reads_across_rounds import EPISODES, Race
from tests.simulation.stale_copy import a_read_repairs


@pytest.mark.slow
def test_nothing_deleted_returns() -> None:
    trials = [Trial(seed) for seed in range(3)]
    assert [trial.play() for trial in trials] == [[], [], []]
    assert {action for trial in trials for action in trial.done} >= {
        *("write", "wait", "lose_frames", "delay_frames", "cut", "end_one", "return_all"),
        *("copy_a_disk", "fall_back", "forget_a_row", "replace"),
    }


@pytest.mark.slow
def test_floors_leave_the_siblings_of_exact_histories() -> None:
    seen, wrong = zip(*map(played_with_floors, range(2)), strict=True)
    assert not any(wrong)
    assert sum(it["with a floor"] for it in seen) > 10


def test_reads_bring_copies_up_to_date() -> None:
    assert [a_read_repairs(seed)[1] for seed in range(3)] == [[], [], []]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [3, 4])
def test_no_deleted_value_is_read(seed: int) -> None:
    race = Race(seed)
    assert race.play() == []
    assert race.reads > EPISODES
    assert sum(one.state.counters["collected"] for one in race.members) > 0
