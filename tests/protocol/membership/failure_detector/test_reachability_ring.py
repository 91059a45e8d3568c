"""Verdicts in whole rings, under simulated time: without faults there are none, and they pass with
what they were about."""

from __future__ import annotations

import pytest

from dynamokv.protocol.membership.failure_detector.members import DetectorSettings
from dynamokv.protocol.node import MemberNode
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.detector_checks import doubts, verdicts_of

pytestmark = pytest.mark.unmeasured

PERIOD = DetectorSettings().period
DAY_MS = 24 * 3600 * 1000
STALLS = 10


def incarnations_agree(members: list[Process]) -> bool:
    """Whether all members know the present life of all."""
    cores = [member.core for member in members]
    member_table = [
        core.reach.detector.member_table for core in cores if isinstance(core, MemberNode)
    ]
    own = {each.me: each.own.incarnation for each in member_table}
    return all(
        peer.update.incarnation == own[id]
        for each in member_table
        for id, peer in each.peers.items()
    )


def total(members: list[Process], counter: str) -> int:
    return sum(member.state.counters[counter] for member in members)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_without_faults_no_member_is_suspected(seed: int) -> None:
    cluster = Cluster(seed, memory=True)
    members = cluster.ring(5)
    cluster.run(300.0)
    assert not doubts(members)
    assert [verdicts_of(member) for member in members] == [0] * 5
    assert total(members, "suspicions") == 0


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_a_full_restart_converges_within_ten_rounds(seed: int) -> None:
    """No member stays down because of an earlier incarnation."""
    cluster = Cluster(seed, memory=True)
    members = cluster.ring(7)
    for _ in range(4):
        cluster.run(2.0)
        machines = [cluster.kill(member) for member in members]
        members[:] = [cluster.start(machine) for machine in machines]
        cluster.run_until(lambda: not doubts(members) and incarnations_agree(members), 10 * PERIOD)
        assert total(members, "declared_down") == 0


def test_a_rolling_restart_after_400_days_is_one_like_any_other() -> None:
    """A boot time may be as far ahead of the last one as it likes."""
    cluster = Cluster(1, memory=True)
    members = cluster.ring(5)
    for machine in cluster.machines.values():
        machine.clock.jump(400 * DAY_MS)
    cluster.run(2.0)
    for at, member in enumerate(members):
        members[at] = cluster.start(cluster.kill(member))
        cluster.run_until(lambda: not doubts(members) and incarnations_agree(members), 10 * PERIOD)
    assert total(members, "frames_rejected") == 0


@pytest.mark.slow
def test_a_member_that_stalls_repeatedly_suspects_no_other() -> None:
    """A slow observer tells no member that others are slow, let alone down."""
    cluster = Cluster(2, memory=True)
    members = cluster.ring(5)
    stalling = members[2]
    for _ in range(STALLS):
        cluster.pause(stalling, frozen=False)
        cluster.run(20.0)
        cluster.resume(stalling)
        cluster.run(20.0)
        assert not doubts(members)
    assert verdicts_of(stalling) == 0
    assert total(members, "declared_down") == 0
    assert total(members, "peers_down") == 0
    assert total(members, "peers_slow") == 4 * STALLS, "the stalling one, each time, by each other"
