"""The trials that detect mutants in place of a campaign find no fault in the product itself."""

from __future__ import annotations

from functools import cache

import pytest

from tests.simulation.collecting_trial import nothing_deleted_returns
from tests.simulation.floor_trial import played as played_with_floors
from tests.simulation.mutants.eviction import EVICTION
from tests.simulation.mutants.growth import GROWTH
from tests.simulation.mutants.hand_over import HAND_OVER
from tests.simulation.mutants.health import HEALTH
from tests.simulation.mutants.patch import shown_by
from tests.simulation.mutants.removals import REMOVALS
from tests.simulation.mutants.retries import RETRIES
from tests.simulation.mutants.run import LOCAL_READS, MUTANTS, try_seed
from tests.simulation.reads_across_rounds import EPISODES, Race
from tests.simulation.stale_copy import a_read_repairs

PLAYED_ELSEWHERE = (*EVICTION, *GROWTH, *HAND_OVER, *HEALTH, *LOCAL_READS, *REMOVALS, *RETRIES)
"""By ``test_mutants.py``."""

AT_ONCE = [
    name
    for name, it in MUTANTS.items()
    if getattr(it.trial, "__name__", "") == "once" and it not in PLAYED_ELSEWHERE
]


played = cache(nothing_deleted_returns)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_nothing_deleted_returns(seed: int) -> None:
    figures, wrong = played(seed)
    assert not wrong, figures


@pytest.mark.slow
def test_most_of_what_it_can_do_is_done_by_a_few() -> None:
    done = " ".join(played(seed)[0] for seed in range(3))
    assert {word for word in done.split() if word.isidentifier()} >= {
        *("write", "wait", "lose_frames", "delay_frames", "cut", "end_one", "return_all"),
        *("copy_a_disk", "fall_back", "forget_a_row", "replace"),
    }


@pytest.mark.slow
def test_floors_leave_the_siblings_of_exact_histories() -> None:
    seen, wrong = zip(*map(played_with_floors, range(6)), strict=True)
    assert not any(wrong)
    assert sum(it["with a floor"] for it in seen) > 100


@pytest.mark.slow
def test_tests_that_show_mutants_do() -> None:
    assert AT_ONCE
    for name in AT_ONCE:
        rule, _, dirty = try_seed(name, 0)
        assert (rule, dirty) == ("trial", False), name


def test_a_test_that_passes_shows_nothing() -> None:
    assert shown_by(lambda: None)(0)[1] == []


def test_reads_bring_copies_up_to_date() -> None:
    assert [a_read_repairs(seed)[1] for seed in range(3)] == [[], [], []]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3, 7))
def test_no_deleted_value_is_read(seed: int) -> None:
    race = Race(seed)
    assert race.play() == []
    assert race.reads > EPISODES
    assert sum(one.state.counters["collected"] for one in race.members) > 0
