"""Short seeded rings for what a campaign seldom reaches: collection, floors and read repair."""

from __future__ import annotations

import pytest

from tests.simulation.kinds import KINDS
from tests.simulation.reads_across_rounds import EPISODES, Race
from tests.simulation.stale_copy import a_read_repairs


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "state"), [("collecting", "collected"), ("floors", "floors raised")]
)
def test_horizons_advance_between_the_faults(kind: str, state: str) -> None:
    results = [KINDS[kind].play(seed) for seed in range(3)]
    assert [it.findings for it in results] == [[], [], []]
    assert sum(it.happened[state] for it in results) > 1


def test_reads_bring_copies_up_to_date() -> None:
    assert [a_read_repairs(seed)[1] for seed in range(3)] == [[], [], []]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [3, 4])
def test_no_deleted_value_is_read(seed: int) -> None:
    race = Race(seed)
    assert race.play() == []
    assert race.reads > EPISODES
    assert sum(one.state.counters["collected"] for one in race.members) > 0
