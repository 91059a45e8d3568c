"""Which hosts get requests, and what a member says of its ring."""

import pytest

from dynamokv.errors import RECOVER_ADVICE
from dynamokv.protocol.membership.health.judgement import START_SECONDS, judge, phase_of
from dynamokv.types import Consistency
from dynamokv.wire.messages import Management
from tests.protocol.membership.changing_ring import ChangingRing, core_of, in_order, record_of
from tests.protocol.repair.recovery.forgetful_ring import after_a_lost_log


def health(process, **known):
    return judge(core_of(process).life, **known)


@pytest.mark.slow
def test_one_dead_member_makes_no_other_unready():
    ring = ChangingRing()
    ring.kill(ring.members[2])
    ring.cluster.run(10)
    assert [health(member)[:2] for member in ring.members] == [("", True)] * 2


@pytest.mark.slow
def test_a_member_is_ready_for_as_long_as_calls_wait_for_the_majority():
    ring = ChangingRing()
    first, *others = ring.members
    ring.kill(*others)
    ring.cluster.run(first.state.settings.restart_seconds - 1)
    assert health(first).ready
    assert "n2:1, n3:1" in health(first).reason
    ring.cluster.run(2)
    assert not health(first).ready
    assert health(first, level=1)[:2] == ("", True)
    assert health(first, level=Consistency.ANY)[:2] == ("", True)
    assert not health(first, level=Consistency.SLOPPY_QUORUM).ready


@pytest.mark.slow
def test_a_member_in_lasting_doubt_is_ready_at_the_sloppy_levels_that_the_others_reach():
    ring = after_a_lost_log()
    ring.cluster.run(START_SECONDS)
    assert health(ring["n1"]).ready_at == (Consistency.ANY,)
    assert not health(ring["n1"], fault="broken").ready_at


@pytest.mark.slow
def test_hosts_stay_ready_for_the_partitions_that_have_a_majority():
    ring = ChangingRing(5)
    ring.kill(*ring.members[3:])
    ring.cluster.run(15)
    assert all(health(member).ready and health(member).reason for member in ring.members)
    ring.kill(*(stopped := ring.members))
    first, *_ = map(ring.back, stopped)
    ring.cluster.run(5)
    assert not health(first).ready, "the others may be starting too"
    ring.cluster.run(START_SECONDS)
    assert health(first).ready


@pytest.mark.slow
def test_recycled_members_do_not_wait_for_those_that_the_ring_has_lost():
    ring = ChangingRing(5)
    ring.kill(*ring.members[3:])
    ring.cluster.run(START_SECONDS)
    for member in ring.members:
        ring.kill(member)
        recycled = ring.back(member)
        ring.cluster.run(1)
        assert health(recycled).ready


@pytest.mark.slow
def test_a_newcomer_to_a_ring_that_lacks_copies_is_ready_when_it_owns_all():
    ring = ChangingRing(2)
    newcomer = ring.start("n3", wait=False)
    assert phase_of(core_of(newcomer).life) == "joining"
    assert "has not joined" in health(newcomer).reason
    ring.cluster.run_until(lambda: newcomer.ready, 30)
    assert phase_of(core_of(newcomer).life) == "serving"
    assert "does not own" in health(newcomer).reason
    ring.cluster.run_until(lambda: health(newcomer).ready, 30)
    assert record_of(newcomer).replicas == 3


@pytest.mark.slow
def test_members_that_take_over_partitions_stay_ready():
    ring = ChangingRing(4)
    *staying, leaver = ring.members
    ticket = ring.call(leaver, Management.LEAVE, leaver.address)
    while ticket not in leaver.replies:
        assert all(health(member).ready for member in staying)
        ring.cluster.run(0.05)
    assert (phase_of(core_of(leaver).life), health(leaver).ready) == ("left", False)


def test_a_full_disk_is_reported_and_only_a_broken_one_makes_unready():
    [member] = ChangingRing(1).members
    assert health(member, full_disk="no space")[:3] == ("no space", True, ())
    assert health(member, fault="I/O error")[:2] == ("I/O error", False)


@pytest.mark.slow
def test_of_two_rings_at_the_seeds_one_is_ready_and_neither_is_healthy():
    ring = ChangingRing(1)
    ring.kill(first := ring.members[0])
    first = ring.back(first, seeds=("n1:1", "other:1"))
    ring.cluster.run(10)
    hosts = first, ring.start("other", seeds=())
    ring.cluster.run(10)
    assert all("another ring" in health(host).reason for host in hosts)
    assert [health(host).ready for host in hosts] == [True, False]


@pytest.mark.slow
def test_a_member_that_has_stepped_aside_is_ready_when_it_owns_all_again():
    ring = ChangingRing(2)
    first, second = ring.members
    assert ring.result(second, ring.call(second, Management.STEP_ASIDE, second.address)) == {}
    ring.cluster.stop(second)
    ring.cluster.run(15)
    assert health(first)[:2] == ("", True)
    second = ring.back(second)
    ring.cluster.run_until(lambda: health(second).ready, 30)
    assert record_of(first).replicas == record_of(second).replicas == 2


@pytest.mark.slow
@pytest.mark.parametrize("survivor", ["voter", "other", "stepped aside"])
def test_the_cure_that_the_last_of_two_hosts_names_makes_it_ready(survivor):
    ring = ChangingRing(2)
    left, lost = in_order(ring)[:: 1 if survivor == "voter" else -1]
    if survivor == "stepped aside":
        assert ring.result(left, ring.call(left, Management.STEP_ASIDE, left.address)) == {}
        ring.cluster.stop(left)
    ring.kill(lost)
    if survivor == "stepped aside":
        ring.members = [left := ring.back(left)]
    ring.cluster.run(15)
    assert not health(left).ready
    assert RECOVER_ADVICE in health(left).reason
    ticket = ring.call(left, Management.RECOVER, lost.address, accept_loss=True)
    assert ring.result(left, ticket) == {}
    ring.cluster.run_until(lambda: not health(left).reason, 30)
    ring.check()


@pytest.mark.slow
@pytest.mark.parametrize("level", [Consistency.ANY, Consistency.SLOPPY_QUORUM])
def test_a_sloppy_level_is_ready_but_not_healthy_while_keys_have_no_owner(level):
    """It was healthy, although gets raised ``Unavailable``."""
    ring = ChangingRing(5)
    owners = record_of(ring.members[0]).owners[0]
    ring.kill(*(gone := [it for it in ring.members if it.state.node_id in owners]))
    first = ring.members[0]
    ring.cluster.run(15)
    found = health(first, level=level)
    assert ("no reachable owner" in found.reason, found.ready, found.healthy_at) == (True, True, ())
    for member in gone:
        ring.back(member)
    ring.cluster.run_until(lambda: not health(first, level=level).reason, 30)
