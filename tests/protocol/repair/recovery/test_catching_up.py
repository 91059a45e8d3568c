"""A member whose log was damaged counted in quorums at once. With an owner that had missed the same
writes, it gave a held lock away, and set a counter back."""

import pytest

from dynamokv.protocol.base.effects import Manage
from dynamokv.protocol.membership.health.judgement import judge
from dynamokv.protocol.repair.recovery.catching_up import REMIND_SECONDS, doubt_status, why_in_doubt
from dynamokv.testing.disk_loss import PowerCut
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.repair.recovery.forgetful_ring import NAME, ForgetfulRing, after_a_lost_log


@pytest.mark.slow
def test_a_read_does_not_go_back():
    ring = after_a_lost_log()
    ring.cluster.client("client", "n1:1")
    ring.cluster.run(1.0)
    assert [ring.get(name) for name in ("n1", "n3", "client")] == [None] * 3
    assert ring["n1"].state.read_here(NAME) is None
    ring.start("n2", seconds=5.0)
    ring.stop("n2")
    assert [ring.get(name) for name in ("n1", "n3", "client")] == [[b"acknowledged"]] * 3


@pytest.mark.slow
def test_a_counter_does_not_go_back():
    ring = after_a_lost_log()
    assert [ring.incr("n1"), ring.incr("n3")] == [None, None]
    ring.start("n2", seconds=5.0)
    ring.stop("n2")
    ring.cluster.run(1.0)
    assert [ring.incr("n1"), ring.incr("n3")] == [4, 5]


@pytest.mark.slow
def test_a_restart_does_not_end_the_doubt():
    ring = after_a_lost_log()
    ring.restart("n1")
    assert ring.in_doubt() == ["n1"]
    ring.start("n2", seconds=5.0)
    ring.stop("n2")
    ring.restart("n1")
    assert ring.in_doubt() == []


@pytest.mark.slow
def test_it_says_what_it_waits_for(caplog):
    ring = after_a_lost_log()
    state = ring["n1"].state
    assert doubt_status(state) == {
        "because": "its store was damaged",
        "partitions": 8,
        "waits_for": ["n2:1"],
        "unreachable": ["n2:1"],
    }
    assert Consistency.QUORUM not in judge(ring["n3"].core.life).healthy_at
    ring.cluster.run(REMIND_SECONDS)
    assert why_in_doubt(state) in caplog.text
    assert "cannot reach n2:1" in why_in_doubt(state)
    ring.start("n2", seconds=5.0)
    assert (doubt_status(state), why_in_doubt(state), state.counters["doubts"]) == (None, "", 1)
    assert "has caught up" in caplog.text
    assert ring["n3"].state.peers.in_doubt == set()


@pytest.mark.slow
def test_members_that_are_all_in_doubt_come_back():
    ring = ForgetfulRing()
    ring.restart("n2")
    ring.restart("n3")
    assert ring.incr("n1") == 1
    ring.restart("n2")
    ring.stop("n1", "n2", "n3")
    for name in ("n1", "n2", "n3"):
        ring.lose_log(name)
    ring.start("n1", "n2", seconds=3.0)
    assert ring.in_doubt() == ["n1", "n2"]
    ring.start("n3", seconds=5.0)
    assert ring.in_doubt() == []
    assert ring.incr("n3") == 2


@pytest.mark.slow
def test_a_torn_tail_is_no_damage():
    ring = ForgetfulRing()
    ring.stop("n3")
    assert ring.incr("n1") == 1
    engine = ring["n1"].engine
    engine.apply([(b"\x7f unsynced", bytes(4000))], sync=False)
    ring.cluster.power_cut(ring["n1"], PowerCut(contents=0.5, names=1.0))
    ring.start("n1")
    assert ring["n1"].engine.bytes_cut
    assert (ring.in_doubt(), ring.incr("n1")) == ([], 2)


def test_the_only_member_has_nobody_to_wait_for():
    ring = ForgetfulRing(1)
    ring.stop("n1")
    ring.lose_log("n1")
    ring.start("n1", seconds=0.01)
    assert ring.incr("n1") == 1


@pytest.mark.slow
def test_it_does_not_wait_for_a_member_that_was_removed():
    ring = after_a_lost_log()
    request = m.ManageRequest(0, 0, 60_000, m.Management.REMOVE, ["n2:1"], 0, False)
    ring["n3"].feed(Manage(10**6, request))
    ring.cluster.run_until(
        lambda: len(ring["n1"].state.ring.topology.members) == 2, 120.0, every=0.5
    )
    assert ring.in_doubt() == []


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 5])
def test_the_others_serve_its_calls(count):
    ring = ForgetfulRing(count)
    ring.stop("n1")
    ring.lose_log("n1")
    ring.start("n1", seconds=0)
    ring.cluster.run_until(lambda: len(ring["n1"].state.peers.up) == count)
    assert ring.in_doubt() == ["n1"]
    assert type(ring.put("n1", b"new")) is m.PutDone
    assert (ring.get("n1"), ring.incr("n1")) == ([b"new"], 1)
    ring.cluster.run(5.0)
    assert ring.in_doubt() == []


@pytest.mark.slow
def test_a_clean_stop_keeps_the_refusal_of_lost_promises():
    ring = ForgetfulRing()
    ring.cluster.kill(ring["n1"])
    ring.start("n1")
    state = ring["n1"].state
    refused_below = state.acceptor.promised(0)
    ring.restart("n1")
    assert ring["n1"].state.acceptor.promised(0) == refused_below != b""


@pytest.mark.slow
def test_an_owner_with_a_full_disk_does_not_prolong_the_doubt():
    """It refused the keys that it lacked, so no comparison with it counted."""
    ring = after_a_lost_log()
    disk = ring.cluster.machines["n3"].disk
    disk.capacity_bytes = disk.used_bytes()
    ring.stop("n1")
    ring.start("n2", "n1", seconds=10.0)
    assert ring["n1"].state.counters["exchange_keys_skipped"]
    assert ring.in_doubt() == []
