"""Whole rings under each fault, with all checkers. ``make sim`` plays many more seeds."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.storage.lsm.options import LSMOptions
from tests.simulation.campaign.faults import FAMILIES
from tests.simulation.campaign.plan import (
    Plan,
    draw,
    draw_bounded,
    draw_for_disks,
    draw_for_leases,
    draw_for_removals,
)
from tests.simulation.campaign.run import play, replay

SECONDS = 2.5
RATE = 30.0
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
        outcome = play(replace(draw(seed, SECONDS, RATE), aftermath=False))
        assert outcome.findings == [], outcome.plan
        writes, reads = writes + outcome.writes, reads + outcome.reads
        missing -= {*+outcome.happened}
        if not missing:
            break
    assert not missing
    assert min(writes, reads) > 40


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name, it in FAMILIES.items() if not it.is_special()])
def test_each_family_does_harm(name: str) -> None:
    # Alone, and strong: nothing else hides what it does, or that it does nothing.
    changes = FAMILIES[name].changes_ring and name != "join"
    families = (("join", 1.0), (name, 3.0)) if changes else ((name, 3.0),)
    plan = Plan(
        seed=5,
        members=4,
        newcomers=3,
        # Members read little from their disks.
        seconds=6.0 if name == "failing reads" else 3.0,
        operations_per_second=20.0,
        store=LSMOptions(memtable_bytes=4096, cache_bytes=0, table_bytes=4096),
        stream_block_bytes=64 if name == "damaged streams" else 0,
        families=families,
        aftermath=False,
    )
    outcome = play(plan)
    assert outcome.findings == []
    assert outcome.struck[name] > 0
    assert outcome.writes > 10


@pytest.mark.slow
def test_applications_are_judged_and_repeat_themselves() -> None:
    families = (("kill", 1.0), ("partition", 1.0))
    users = {"watchers": 4, "copy_readers": 2, "set_users": 3, "operations_per_second": 4.0}
    plan = Plan(seed=3, seconds=3.0, families=families, aftermath=False, **users)
    outcome = play(plan)
    assert outcome.findings == []
    assert all(
        outcome.happened[it] for it in ("watched states", "gets from a local copy", "sets read")
    )
    assert play(plan).fingerprint == outcome.fingerprint


@pytest.mark.slow
def test_every_family_is_among_the_seeds() -> None:
    drawn = {name for seed in range(300) for name, _ in draw(seed).families}
    drawn |= {name for seed in range(50) for name, _ in draw_for_leases(seed).families}
    drawn |= {name for seed in range(50) for name, _ in draw_for_removals(seed).families}
    drawn |= {name for seed in range(50) for name, _ in draw_bounded(seed).families}
    drawn |= {name for seed in range(50) for name, _ in draw_for_disks(seed).families}
    assert drawn == set(FAMILIES)
    assert len(FAMILIES) >= 24


@pytest.mark.slow
@pytest.mark.unmeasured
def test_the_runs_of_removals_remove_members_that_then_return() -> None:
    for seed in range(30):
        outcome = play(draw_for_removals(seed))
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
        outcome = play(draw_for_disks(seed))
        assert outcome.findings == [], outcome.plan
        if not (missing := missing - {*+outcome.happened}):
            break
    assert not missing


@pytest.mark.slow
def test_a_seed_without_faults_finds_nothing() -> None:
    replay(Plan(seed=1, seconds=2.0))


@pytest.mark.slow
def test_nothing_is_lost_where_nothing_is_destroyed() -> None:
    plans = [draw(seed) for seed in range(200)]
    lossy = [plan for plan in plans if not plan.durable]
    assert 10 < len(lossy) < 100
    assert not Plan(seed=1, families=(("bit rot", 1.0),)).durable
    assert Plan(seed=1, families=(("power cut", 1.0),)).durable
