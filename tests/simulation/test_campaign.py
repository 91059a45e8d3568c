"""Whole rings under each fault, with all checkers. ``make sim`` plays many more seeds."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.simulation.campaign.faults import FAMILIES
from tests.simulation.campaign.plan import (
    Plan,
)
from tests.simulation.campaign.preset import Preset
from tests.simulation.campaign.presets import CAMPAIGN, PRESETS
from tests.simulation.campaign.run import play, replay

SEEDS = range(24, 48)
"""Played until all of ``EXPECTED`` has happened, which takes a few."""

EXPECTED = {
    "late_replies",
    "hedged_reads",
    "read_repairs",
    "stale_requests",
    "move settled",
    "undelivered",
    "contexts_refused",
    "puts_made_again",
    "restarted",
    "clean stop",
    "delete beside a value",
    "write without its level",
}


@pytest.mark.slow
def test_a_few_seeds_reach_the_common_states_and_find_nothing() -> None:
    missing, writes, reads = set(EXPECTED), 0, 0
    for seed in SEEDS:
        outcome = play(replace(CAMPAIGN.draw(seed), aftermath=False))
        assert outcome.findings == [], outcome.plan
        writes, reads = writes + outcome.writes, reads + outcome.reads
        missing -= {*+outcome.happened}
        if not missing:
            break
    assert not missing
    assert min(writes, reads) > 40


@pytest.mark.slow
@pytest.mark.parametrize("name", FAMILIES)
def test_each_family_does_harm(name: str) -> None:
    # Alone, and strong: nothing else hides what it does, or that it does nothing.
    layout = CAMPAIGN.layout | {"aftermath": False, "both_paths": False}
    preset = Preset(layout=layout, faults={}, applications={}, featured=[name], strengths=[3.0])
    for seed in range(10):
        outcome = play(preset.draw(seed))
        assert outcome.findings == [], outcome.plan
        if outcome.struck[name] and outcome.writes:
            return
    pytest.fail("it never struck")


@pytest.mark.slow
def test_applications_are_judged_and_repeat_themselves() -> None:
    families = (("kill", 1.0), ("partition", 1.0))
    users = {"watches": 4, "local copies": 2, "sets": 3}
    plan = Plan(seed=3, seconds=3.0, families=families, aftermath=False, applications=users)
    outcome = play(plan)
    assert outcome.findings == []
    assert all(
        outcome.happened[it] for it in ("watched states", "gets from a local copy", "sets read")
    )
    assert play(plan).fingerprint == outcome.fingerprint


@pytest.mark.slow
@pytest.mark.unmeasured
def test_the_runs_of_removals_remove_members_that_then_return() -> None:
    for seed in range(30):
        outcome = play(PRESETS["removals"].draw(seed))
        assert outcome.findings == []
        if outcome.happened["removed by the ring"] and outcome.happened["returned as a new member"]:
            return
    pytest.fail("no member was removed")


@pytest.mark.slow
@pytest.mark.unmeasured
def test_the_runs_of_disks_reach_withdrawals_cold_reads_and_saved_trees() -> None:
    missing = {"calls judged on a withdrawn member", "cold reads"}
    missing |= {"trees replayed from their journal"}
    for seed in range(20):
        outcome = play(PRESETS["disks"].draw(seed))
        assert outcome.findings == [], outcome.plan
        if not (missing := missing - {*+outcome.happened}):
            break
    assert not missing


@pytest.mark.slow
def test_a_seed_without_faults_finds_nothing() -> None:
    replay(Plan(seed=1, seconds=2.0))


@pytest.mark.slow
def test_nothing_is_lost_where_nothing_is_destroyed() -> None:
    plans = [CAMPAIGN.draw(seed) for seed in range(200)]
    lossy = [plan for plan in plans if not plan.durable]
    assert 10 < len(lossy) < 100
    assert not Plan(seed=1, families=(("bit rot", 1.0),)).durable
    assert Plan(seed=1, families=(("power cut", 1.0),)).durable
