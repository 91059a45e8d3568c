"""A site could be one failure away from an outage, with nothing in any log."""

from types import SimpleNamespace

import pytest

from dynamokv.errors import RECOVER_ADVICE
from dynamokv.ports import Bound
from dynamokv.protocol.coordinator.retries import may_recover
from dynamokv.protocol.membership.health.alerts import copies_text
from dynamokv.protocol.membership.health.health_log import WARN_SECONDS
from dynamokv.protocol.membership.health.judgement import judge
from dynamokv.protocol.overload.memory import memory_full
from tests.protocol.membership.changing_ring import ChangingRing, core_of, in_order


def warnings(ring, seconds=WARN_SECONDS + 3):
    """What the first member logs in this time."""
    found = []

    def note(process, _, effects):
        if process is ring.members[0]:
            found.extend(it.text for it in effects if getattr(it, "level", "") == "WARNING")

    ring.cluster.watchers.append(note)
    ring.cluster.run(seconds)
    ring.cluster.watchers.remove(note)
    return found


@pytest.mark.slow
def test_a_dead_member_is_one_warning_and_a_restart_is_none():
    ring = ChangingRing()
    ring.kill(third := ring.members[2])
    assert warnings(ring, 4) == []
    third = ring.back(third)
    assert warnings(ring) == []
    ring.kill(third)
    assert warnings(ring, 30) == ["member n3:1 is down: some keys are down to 2 of 3 copies"]


def test_a_slow_member_costs_no_copy():
    assert copies_text(3, 3) == "writes are still sent to all owners"


@pytest.mark.slow
def test_a_lost_majority_is_logged_with_its_cure():
    ring = ChangingRing()
    ring.kill(*ring.members[1:])
    assert sum(RECOVER_ADVICE in text for text in warnings(ring)) == 1
    assert RECOVER_ADVICE in judge(core_of(ring.members[0]).life).reason


@pytest.mark.slow
def test_a_ring_of_two_is_degraded_only_if_it_should_have_three():
    assert warnings(ChangingRing(2)) == []
    ring = ChangingRing()
    ring.leave(ring.members[2])
    assert warnings(ring) == ["the ring is degraded: some keys are down to 2 of 3 copies"]


@pytest.mark.slow
def test_seeds_that_are_all_gone_are_reported_and_make_no_host_unready():
    ring = ChangingRing(1)
    [heir] = ring.join("heir", seeds=("n1:1",))
    assert core_of(heir).life.meetings.why_gone() == ""
    ring.leave(ring.members[0])
    [text] = warnings(ring)
    assert "seeds n1:1" in text
    assert judge(core_of(heir).life)[:2] == ("", True)


@pytest.mark.slow
def test_empty_hosts_at_the_lost_addresses_do_not_pass_for_a_restart():
    ring = ChangingRing()
    first, *lost = ring.members
    ring.kill(*lost)
    empty = [ring.start(f"new {it.name}", address=it.address) for it in lost]
    assert sum(RECOVER_ADVICE in text for text in warnings(ring, 25)) == 1
    for _ in range(4000):  # also in the moments in which it tries their addresses again
        ring.cluster.run(0.0003)
        if len(first.state.peers.up) > 1:
            break
    assert len(first.state.peers.up) > 1
    assert RECOVER_ADVICE in judge(core_of(first).life).reason
    assert not judge(core_of(first).life).ready
    ring.cluster.run(0.1)
    assert not may_recover(first.state, SimpleNamespace(names=[b"key"]))
    assert all(RECOVER_ADVICE in judge(core_of(it).life).reason for it in empty)


def test_a_full_store_is_logged_once():
    ring = ChangingRing(1)
    ring.members[0].state.health.on_bound(memory_full("n1:1", Bound.of("memory", "its bound", 1)))
    [text] = warnings(ring)
    assert "n1:1 is full" in text


@pytest.mark.slow
def test_a_replacement_is_logged_only_when_the_voters_have_agreed():
    ring = ChangingRing()
    _, away, lost = in_order(ring)
    ring.kill(away, lost)
    ring.start("new", replace=lost.address)
    assert not any("is replaced by" in text for text in warnings(ring, 5))
    ring.back(away)
    assert sum("is replaced by" in text for text in warnings(ring, 10)) == 1
