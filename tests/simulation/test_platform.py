"""Routine operations on simulated sites; ``make platform`` plays a thousand random ones."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.platform.operations import Crash, Kind, Operation
from tests.simulation.campaign.findings import Rule
from tests.simulation.platform.__main__ import summarize
from tests.simulation.platform.hosts import SimulatedHosts
from tests.simulation.platform.plan import Plan, draw
from tests.simulation.platform.run import play
from tests.simulation.platform.server import Server

pytestmark = [pytest.mark.slow, pytest.mark.unmeasured]

SCALE_IN = Plan(0, (Operation(Kind.SCALE, 1),))

ROUTINES = {
    "a drain of three": Plan(0, (Operation(Kind.DRAIN, 3),)),
    "from six to three": Plan(0, (Operation(Kind.SCALE, 3),), hosts=6),
    "blue-green": Plan(0, (Operation(Kind.BLUE_GREEN, 3),)),
    "a stop after a crash": Plan(0, (Operation(Kind.SCALE, 2, crash=Crash(-2, 20, False)),), 4),
    "two restart in turn": Plan(0, (Operation(Kind.DRAIN, 2, True),), hosts=2, leaves=False),
    "a slow reload": Plan(0, (Operation(Kind.RELOAD, 3),) * 2, load_seconds=3.0),
}


@pytest.mark.parametrize("name", ROUTINES)
def test_a_routine_needs_no_excuse(name: str) -> None:
    result = play(ROUTINES[name])
    assert not result.findings, result.trace
    assert not result.excused
    assert result.happened["requests"] > 100


@pytest.mark.parametrize("seed", [0, 2, 4])
def test_a_seed(seed: int) -> None:
    result = play(draw(seed))
    assert not result.findings, result.trace


def test_a_cache_that_is_too_large_to_hand_over_loses_only_pages() -> None:
    result = play(Plan(0, (Operation(Kind.SCALE, 1),), hosts=6, heavy=True, grace_period=15.0))
    assert not result.findings, result.trace
    assert result.happened["reads that missed a page"]


def test_a_run_repeats_itself() -> None:
    assert play(SCALE_IN).trace == play(SCALE_IN).trace


def test_a_stop_without_a_hand_over_is_found(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(Server, "_hand_over", lambda *_: iter(()))
    assert summarize([play(SCALE_IN)], tmp_path) == 1
    assert "FINDING: a " in (tmp_path / "platform-0.txt").read_text()


def test_lost_sessions_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    start = SimulatedHosts.start

    def start_empty(hosts: SimulatedHosts, name: str) -> None:
        start(hosts, name)
        hosts.discard(name)

    monkeypatch.setattr(SimulatedHosts, "start", start_empty)
    result = play(Plan(0, (Operation(Kind.DRAIN, 1, True),), hosts=1))
    broken = {finding.rule for finding in result.findings}
    assert broken >= {Rule.MEMBERSHIP, Rule.LINEARIZABLE, Rule.ACKNOWLEDGED}
