"""Whole rings under each fault, with all checkers. ``make sim`` plays many more seeds."""

from __future__ import annotations

import pytest

from tests.simulation.campaign.faults import COMMON, FAMILIES
from tests.simulation.campaign.plan import (
    Plan,
)
from tests.simulation.campaign.preset import Preset
from tests.simulation.campaign.presets import CAMPAIGN, PRESETS
from tests.simulation.campaign.run import play, replay

COMMON_STATES = {
    "campaign": {
        *("late_replies", "hedged_reads", "read_repairs", "stale_requests", "move settled"),
        *("undelivered", "contexts_refused", "puts_made_again", "restarted", "clean stop"),
        *("delete beside a value", "write without its level"),
    },
    "bounded": {"evicted"},
    "clears": {"caches cleared"},
    "collecting": {"collected"},
    "copies": {
        *("n raised", "n lowered", "n changed midway", "n beyond the members", "done: change n"),
        *("owners added for n", "owners dropped for n", "copies taken with little room"),
    },
    "damage": {"collected", "doubts"},
    "disks": {"calls judged on a withdrawn member", "trees replayed from their journal"},
    "floors": {"floors raised"},
    "indexes": {
        *("stored indexes: built", "stored indexes: dropped", "stored indexes: matches"),
        "stored indexes: blind writes refused",
    },
    "regrouping": {"regrouped", "member down in a regrouping"},
    "removals": {"removed by the ring", "returned as a new member"},
    "sloppy": {"coordinated by a fallback member", "puts that had to succeed"},
    "slow-disks": {"calls judged: all disks slow", "cold reads"},
    "transactions": {
        *("commits under a rate limit", "callers that died", "matches of queries"),
        "shared commits of one key",
    },
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", COMMON_STATES)
def test_a_few_seeds_reach_the_common_states_and_find_nothing(kind: str) -> None:
    missing = COMMON_STATES[kind]
    for seed in range(30):
        outcome = play(PRESETS[kind].draw(seed))
        assert outcome.findings == [], outcome.plan
        if not (missing := missing - {*+outcome.happened}):
            break
    assert not missing


@pytest.mark.slow
@pytest.mark.parametrize("name", FAMILIES)
def test_each_family_does_harm(name: str) -> None:
    # Alone, and strong: nothing else hides what it does, or that it does nothing.
    layout = PRESETS["campaign" if name in COMMON else "copies"].layout
    layout = layout | {"aftermath": False, "both_paths": False}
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
def test_transactions_repeat_themselves_despite_their_random_ids() -> None:
    users = dict.fromkeys(("transfers", "write skew", "list-append", "indexes", "bursts"), 2)
    plan = Plan(seed=0, seconds=1.0, operations_per_second=2.0, heals=False, applications=users)
    outcome = play(plan)
    assert outcome.happened["commits"]
    assert play(plan).fingerprint == outcome.fingerprint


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
