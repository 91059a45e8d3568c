"""Routine operations on simulated sites; ``make sim KIND=platform`` plays random ones."""

from __future__ import annotations

import pytest

from tests.platform.operations import Crash, Kind, Operation
from tests.simulation.campaign.findings import Rule
from tests.simulation.platform import run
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
    "clones of one": Plan(0, (Operation(Kind.CLONE, 3, True),), hosts=1),
    "an old image": Plan(0, (Operation(Kind.SCALE, 2), Operation(Kind.OLD_IMAGE, 3, True)), 1),
    "a roll-back": Plan(0, (Operation(Kind.ROLL_BACK, 1, True),), leaves=False),
    "called off": Plan(0, (Operation(Kind.CALL_OFF, 2),), hosts=1, heavy=True),
    "clones called off": Plan(1, (Operation(Kind.CALL_OFF, 2, True),), hosts=2),
    "no DNS": Plan(0, (Operation(Kind.NO_DNS, 3, True),)),
    "a stranger": Plan(0, (Operation(Kind.STRANGER, 1),)),
    "a slow reload": Plan(0, (Operation(Kind.RELOAD, 3),) * 2, load_seconds=3.0),
}


@pytest.mark.parametrize("name", ROUTINES)
def test_a_routine_needs_no_excuse(name: str) -> None:
    result = play(ROUTINES[name])
    assert not result.findings, result.trace
    assert not result.excused
    assert result.happened["requests"] > 100


def test_the_ring_with_the_data_takes_in_an_empty_host_that_has_served() -> None:
    result = play(Plan(1, (Operation(Kind.EMPTY_HOST, 2, True),), hosts=1))
    assert not result.findings, result.trace
    assert result.happened["writes to a stray"]
    assert result.happened["members that joined again"] == 1


def test_hosts_that_were_recovered_away_join_as_new_members() -> None:
    result = play(Plan(0, (Operation(Kind.RECOVER, 5),)))
    assert not result.findings, result.trace
    assert result.happened["members that joined again"] == 2


def test_hosts_with_open_streams_have_handed_over_when_they_are_killed() -> None:
    result = play(Plan(0, (Operation(Kind.STREAM, 1),)))
    assert not result.findings, result.trace
    assert result.happened["end of the grace period"] == 2


def test_a_cache_that_is_too_large_to_hand_over_loses_only_pages() -> None:
    result = play(Plan(0, (Operation(Kind.SCALE, 1),), hosts=6, heavy=True, grace_period=15.0))
    assert not result.findings, result.trace
    assert result.happened["reads that missed a page"]


def test_a_run_repeats_itself() -> None:
    assert play(SCALE_IN).trace == play(SCALE_IN).trace


def test_a_stop_without_a_hand_over_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Server, "_hand_over", lambda *_: iter(()))
    result = play(SCALE_IN)
    assert result.findings
    assert "FINDING: a " in result.trace


def test_ready_hosts_that_are_two_stores_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """A clone that is cut off from its original, which no rule can notice."""
    start = SimulatedHosts.start

    def start_cut_off(hosts: SimulatedHosts, name: str, image: object) -> None:
        start(hosts, name, image)
        hosts.cluster.network.partition(*([it.machine.address] for it in hosts.servers.values()))

    monkeypatch.setattr(SimulatedHosts, "start", start_cut_off)
    monkeypatch.setattr(run, "PROGRESS_DEADLINE_SECONDS", 1)
    result = play(Plan(0, (Operation(Kind.CLONE, 2, True),), hosts=1))
    assert "FINDING: h2 and h1 are ready, and are not one store" in result.trace


def test_lost_sessions_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    start = SimulatedHosts.start

    def start_empty(hosts: SimulatedHosts, name: str, image: object) -> None:
        start(hosts, name)
        hosts.discard(name)

    monkeypatch.setattr(SimulatedHosts, "start", start_empty)
    result = play(Plan(0, (Operation(Kind.DRAIN, 1, True),), hosts=1))
    broken = {finding.rule for finding in result.findings}
    assert broken >= {Rule.MEMBERSHIP, Rule.LINEARIZABLE, Rule.ACKNOWLEDGED}


def test_a_ring_that_has_moved_without_a_member_admits_hosts_once_that_is_removed() -> None:
    result = play(draw(347557624))
    assert result.happened["removals after a move of all hosts"]
    assert not result.findings
