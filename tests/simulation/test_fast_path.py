"""A ring whose usual requests take the fast path is the ring that it would be without one."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.protocol.fast_path import get
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.presets import CAMPAIGN, PRESETS
from tests.simulation.campaign.run import play
from tests.simulation.campaign.trace import trace_of

SECONDS = 1.0


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_both_ways_are_one_run(seed: int) -> None:
    plan = replace(CAMPAIGN.draw(seed), seconds=SECONDS, operations_per_second=50.0)
    if seed % 2:
        # Most of the time nothing is usual in a ring under faults.
        plan = replace(plan, families=())
    outcome = play(replace(plan, both_paths=True, heals=False))
    assert outcome.writes
    assert outcome.findings == []
    assert outcome.happened["slices on both paths"] == 4


@pytest.mark.slow
def test_both_ways_are_one_run_with_atomic_keys_under_leases() -> None:
    assert play(replace(PRESETS["leases"].draw(1), both_paths=True)).findings == []


@pytest.mark.slow
@pytest.mark.parametrize("fast_path", [True, False])
def test_a_difference_is_found_and_shown(monkeypatch: pytest.MonkeyPatch, fast_path: bool) -> None:
    start = get.start

    def asks_another_peer(quorums, *arguments):
        quorums.state.requests.read_turn += 1
        return start(quorums, *arguments)

    monkeypatch.setattr(get, "start", asks_another_peer)
    lines, findings = trace_of(
        Plan(seed=33, seconds=SECONDS, both_paths=True, fast_path=fast_path, heals=False)
    )
    assert [finding.rule for finding in findings] == [Rule.FAST_PATH]
    before, _, parted = "\n".join(lines).partition("with the fast path:\n")
    fast, _, full = parted.partition("without it:\n")
    assert "is asked" in before
    assert "Fetch" in fast
    assert "Fetch" in full
    assert fast.splitlines()[0] != full.splitlines()[0]
