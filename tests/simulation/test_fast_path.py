"""A ring whose usual requests take the short path is the ring that it would be without one."""

from __future__ import annotations

import io
from dataclasses import replace
from pathlib import Path

import pytest

from dynamokv.protocol.coordinator.fast_path import FastPath
from tests.simulation.campaign import many
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.many import Campaign, play_some, run_campaign
from tests.simulation.campaign.plan import Plan, draw, draw_for_leases
from tests.simulation.campaign.run import play
from tests.simulation.mutants.patch import Edit

SECONDS = 1.0

ANOTHER_PEER = Edit(FastPath.get, "others[turn % len(others)]", "others[0]")
"""A short path that asks somebody else than the full operation does."""


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_both_ways_are_one_run(seed: int) -> None:
    plan = draw(seed, SECONDS)
    if seed % 2:
        # Most of the time nothing is usual in a ring under faults.
        plan = replace(plan, families=())
    outcome = play(replace(plan, both_paths=True))
    assert outcome.writes
    assert outcome.findings == []
    assert outcome.happened["slices on both paths"] == 4


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_both_ways_are_one_run_with_atomic_keys_under_leases(seed: int) -> None:
    assert play(replace(draw_for_leases(seed), both_paths=True)).findings == []


def test_a_plan_may_begin_with_either() -> None:
    plan = Plan(seed=3, seconds=SECONDS, both_paths=True, fast_path=False)
    with ANOTHER_PEER.applied():
        assert [finding.rule for finding in play(plan).findings] == [Rule.SHORT_PATH]


@pytest.mark.slow
def test_a_campaign_plays_some_seeds_on_both() -> None:
    campaign = Campaign(seconds=0.25, both_paths=3)
    assert [campaign.plan(seed).both_paths for seed in range(4)] == [True, False, False, True]
    assert play_some(campaign, range(2, 4)).happened["slices on both paths"] == 1


@pytest.mark.slow
def test_a_difference_is_found_and_shown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # That plans are made small is shown by ``test_many``.
    monkeypatch.setattr(many, "shrink", lambda plan, *_: plan)
    monkeypatch.setattr(many, "draw", lambda seed, seconds, _: Plan(seed=seed, seconds=seconds))
    out = io.StringIO()
    campaign = Campaign(first=33, seeds=1, seconds=SECONDS, folder=tmp_path, both_paths=1)
    with ANOTHER_PEER.applied():
        assert run_campaign(campaign, out) == 1
    assert "(short path) at" in out.getvalue()
    assert "--seed 33" in out.getvalue()
    written = (tmp_path / "seed-33.txt").read_text("utf-8")
    assert "both_paths=True" in written
    before, _, parted = written.partition("with the short path:\n")
    short, _, full = parted.partition("without it:\n")
    assert "is asked" in before
    assert "Fetch" in short
    assert "Fetch" in full
    assert short.splitlines()[0] != full.splitlines()[0]
