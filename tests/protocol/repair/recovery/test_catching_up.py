"""A member whose log was damaged counted in quorums at once. With an owner that had missed the same
writes, it gave a held lock away, and set a counter back."""

import pytest

from dynamokv.protocol.base.effects import Manage
from dynamokv.protocol.membership.health.judgement import judge
from dynamokv.protocol.repair.recovery.catching_up import REMIND_SECONDS, doubt_status, why_in_doubt
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.testing.disk_loss import PowerCut
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.extensions.paxos.requests import increment
from tests.protocol.repair.recovery.forgetful_ring import NAME, ForgetfulRing, after_a_lost_log
from tests.protocol.single_node import SingleNode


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
        "unrecoverable": 0,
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
def test_members_that_have_all_lost_their_logs_serve_nothing_until_the_loss_is_accepted():
    """They compared their copies with each other, and then gave a number twice."""
    ring = ForgetfulRing()
    assert ring.incr("n1") == 1
    for name in ("n1", "n2", "n3"):
        ring.restart(name)
    assert ring.incr("n1") == 2
    ring.stop("n1", "n2", "n3")
    for name in ("n1", "n2", "n3"):
        ring.lose_log(name)
    ring.start("n1", "n2", "n3", seconds=12.0)
    assert ring.in_doubt() == ["n1", "n2", "n3"]
    assert [ring.incr("n1"), ring.get("n2", level=Consistency.ONE)] == [None, None]
    assert doubt_status(ring["n3"].state)["unrecoverable"] == 8
    for name, left in ("n1", ["n2", "n3"]), ("n2", []):
        ring.stop(name)
        ring.abandon(name)
        ring.start(name, seconds=4.0)
        assert ring.in_doubt() == left
    assert ring.incr("n3") == 2


@pytest.mark.slow
def test_an_owner_that_was_away_does_not_settle_two_damaged_logs():
    """It had missed the writes of both, so all three agreed that the key was missing."""
    ring = ForgetfulRing()
    ring.restart("n2")
    ring.write_without_n3()
    ring.lose_log("n1")
    ring.lose_log("n2")
    ring.start("n1", "n2", "n3", seconds=12.0)
    assert ring.in_doubt() == ["n1", "n2"]
    assert [ring.get(name) for name in ("n1", "n2", "n3")] == [None] * 3


@pytest.mark.slow
@pytest.mark.parametrize(("count", "damaged"), [(2, ["n1"]), (5, ["n1", "n2"])])
def test_half_of_the_owners_settle_it_without_an_operator(count, damaged):
    ring = ForgetfulRing(count, n=count)
    ring.restart("n2")
    assert type(ring.put("n1", b"kept")) is m.PutDone
    ring.stop(*damaged)
    for name in damaged:
        ring.lose_log(name)
    ring.start(*damaged, seconds=5.0)
    assert (ring.in_doubt(), ring.get("n1")) == ([], [b"kept"])


@pytest.mark.slow
def test_an_accepted_loss_still_waits_for_the_copies_of_the_other_owners():
    ring = ForgetfulRing()
    ring.write_without_n3()
    ring.lose_log("n1")
    ring.abandon("n1")
    ring.start("n1", "n3", seconds=3.0)
    assert ring.get("n1") is None
    ring.start("n2", seconds=5.0)
    assert (ring.in_doubt(), ring.get("n1")) == ([], [b"acknowledged"])
    assert ring["n1"].state.health.doubt.cause is DoubtCause.GIVEN_UP


@pytest.mark.slow
def test_a_recovery_does_not_wait_for_the_operator_of_a_damaged_survivor():
    ring = after_a_lost_log()
    ring.stop("n3")
    ring.cluster.run(5.0)
    request = m.ManageRequest(0, 0, 60_000, m.Management.RECOVER, ["n2:1", "n3:1"], 0, True)
    ring["n1"].feed(Manage(10**6, request))
    ring.cluster.run(5.0)
    assert type(ring["n1"].replies[10**6]) is m.StatusReply
    assert "--accept-loss" in why_in_doubt(ring["n1"].state)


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


@pytest.mark.slow
def test_the_only_member_waits_for_its_operator_at_each_loss():
    """It served the values from before the loss, and was healthy."""
    ring = ForgetfulRing(1)
    for _ in range(2):
        assert ring.incr("n1") == 1
        ring.stop("n1")
        ring.lose_log("n1")
        for accept_loss in False, True:
            ring.start("n1", seconds=3.0)
            assert (ring.incr("n1"), ring.get("n1")) == (None, None)
            [failure] = ring.cluster.ask(ring["n1"], increment(1)).failed
            assert "--accept-loss" in failure
            assert "--accept-loss" in judge(ring["n1"].core.life).reason
            ring.stop("n1")
            ring.abandon("n1", accept_loss=accept_loss)
        ring.start("n1")
        ring.restart("n1")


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


def test_a_loss_that_a_witness_shows_after_its_acceptance_needs_no_second_one():
    doubt = SingleNode().state.health.doubt
    doubt.begin([1], DoubtCause.OLDER_COPY)
    doubt.accept_loss()
    doubt.begin([2], DoubtCause.DAMAGE)
    assert ([*doubt.partitions], doubt.is_damaged(2)) == ([1, 2], False)


@pytest.mark.parametrize("cause", DoubtCause)
def test_no_later_cause_hides_damage(cause):
    doubt = SingleNode().state.health.doubt
    doubt.begin([1], DoubtCause.DAMAGE)
    doubt.begin([2], cause)
    assert doubt.is_damaged(1)
