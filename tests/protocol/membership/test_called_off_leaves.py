"""``stay`` calls off a leave, and no repeated or delayed request begins it again."""

import pytest

from dynamokv.limits import UPKEEP_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.ring.record import MemberState
from dynamokv.ring.record_codec import encode
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from dynamokv.wire.messages.stops import StopNotice
from tests.protocol.membership.changing_ring import ChangingRing, core_of, record_of
from tests.protocol.membership.test_management import RING, TICKET, follower, manage
from tests.protocol.single_node import no_reply, only, reply, sent


def state_of(ring, member):
    return record_of(ring.members[0]).member(member.state.node_id).state


def blocked_leave(**settings):
    """A leave that waits for a member which is down: the ring, the leaver, and the call's ticket at
    the ring's first member."""
    ring = ChangingRing(5, **settings)
    leaver, dead = ring.members[-2:]
    ring.kill(dead, *ring.members[2:3])
    ticket = ring.call(ring.members[0], Management.LEAVE, leaver.address)
    ring.cluster.run_until(lambda: state_of(ring, leaver) is MemberState.LEAVING, 30)
    return ring, leaver, ticket


@pytest.mark.slow
def test_a_stay_ends_the_leave_that_waits_at_another_member():
    ring, leaver, ticket = blocked_leave()
    assert ring.result(leaver, ring.call(leaver, Management.STAY, leaver.address)) == {}
    assert "called off" in ring.result(ring.members[0], ticket)
    ring.cluster.run(3)
    assert state_of(ring, leaver) is MemberState.UP
    ring.call(leaver, Management.LEAVE, leaver.address)
    ring.cluster.run_until(lambda: state_of(ring, leaver) is MemberState.LEAVING, 30)


@pytest.mark.slow
def test_a_stay_ends_an_earlier_leave_of_which_the_leader_has_not_heard_yet(monkeypatch):
    """The member with the call was cut off. It began the leave after the stay had succeeded."""
    ring = ChangingRing(5)
    leader = ring.leader()
    leaver, other = [it for it in ring.members if it is not leader][:2]
    monkeypatch.setattr(core_of(leaver).life.manager, "_ask_leader", lambda _: [])
    ticket = ring.call(leaver, Management.LEAVE, leaver.address)
    assert ring.result(other, ring.call(other, Management.STAY, leaver.address)) == {}
    monkeypatch.undo()
    assert "called off" in ring.result(leaver, ticket)
    ring.cluster.run(3)
    assert state_of(ring, leaver) is MemberState.UP


@pytest.mark.slow
@pytest.mark.parametrize("returns", [True, False])
def test_a_stay_outlasts_its_leader(monkeypatch, returns):
    """Only the leader's memory had the stay, so the next leader granted an interrupted leave."""
    ring = ChangingRing(5)
    leader = ring.leader()
    *_, leaver, other = [it for it in ring.members if it is not leader]
    monkeypatch.setattr(core_of(leaver).life.manager, "_ask_leader", lambda _: [])
    leaver.feed(e.Forget(ring.call(leaver, Management.LEAVE, leaver.address)))
    assert ring.result(other, ring.call(other, Management.STAY, leaver.address)) == {}
    machine = ring.cluster.kill(leader)
    if returns:
        ring.cluster.start(machine)
    monkeypatch.undo()
    ring.cluster.run(20)
    assert record_of(other).member(leaver.state.node_id).state is MemberState.UP
    assert any("called off" in it for it in leaver.reports)
    assert ring.result(other, ring.call(other, Management.LEAVE, leaver.address)) == {}


def test_a_leave_names_the_last_epoch_until_which_no_stay_can_have_come():
    lone = follower(leave_on_exit=True)
    other = lone.peers[0]
    manage(lone, Management.LEAVE, other.hex())
    lone.learn(leaving := RING.marked(other, MemberState.LEAVING))
    lone.after(UPKEEP_SECONDS)
    restarted = leaving.marked(other, MemberState.UP)
    for record, since in (restarted, restarted.epoch), (restarted.batched(), RING.epoch):
        lone.learn(record)
        assert only(m.ChangeRequest, lone.after(UPKEEP_SECONDS)).since == since
    lone.step(e.Forget(TICKET))
    assert not sent(m.ChangeRequest, lone.after(UPKEEP_SECONDS))


@pytest.mark.slow
def test_a_repeated_stay_needs_no_further_record():
    ring = ChangingRing(3)
    leader = ring.leader()
    asker = next(it for it in ring.members if it is not leader).state.node_id
    epoch = record_of(leader).epoch
    for _ in range(2):
        leader.feed(e.Received(asker, m.ChangeRequest(7, asker, MemberState.UP, m.Motive.STAY)))
        ring.cluster.run(2)
        assert record_of(leader).epoch == epoch + 1


def test_a_stay_waits_for_the_leaders_record_because_a_leave_may_be_under_way():
    lone = follower()
    asked = only(m.ChangeRequest, manage(lone, Management.STAY, lone.me.hex()))
    assert (asked.state, asked.motive) == (MemberState.UP, m.Motive.STAY)
    leaving = (outdated := RING.batched()).marked(lone.me, MemberState.LEAVING)
    for record in outdated, leaving:
        assert no_reply(lone.learn(record) + lone.after(UPKEEP_SECONDS))
    granted = m.TopologyReply(asked.id, encode(leaving.marked(lone.me, MemberState.UP)))
    assert type(reply(lone.receive(RING.voters[0], granted) + lone.after(0))) is m.StatusReply


def test_a_member_cannot_stay_that_is_lost_or_whose_host_stops():
    lone = follower()
    other = lone.peers[0]
    lone.receive(other, StopNotice(True, False, False))
    assert "host is stopping" in reply(manage(lone, Management.STAY, other.hex())).detail
    lone.learn(RING.with_voters([lone.me]).marked(other, MemberState.LOST))
    assert "was removed" in reply(manage(lone, Management.STAY, other.hex())).detail


def test_a_member_that_is_cut_off_sends_a_client_elsewhere():
    lone = follower()
    for peer in lone.peers:
        lone.step(e.PeerDown(peer))
    request = m.ManageRequest(7, 1, 9000, Management.STAY, [lone.me.hex()])
    assert only(m.Refused, lone.receive(b"client", request))


def test_a_leave_that_a_client_repeats_is_not_taken_for_a_new_one():
    def asked(since):
        lone = follower()
        lone.learn(leaving := RING.marked(lone.me, MemberState.LEAVING))
        lone.learn(leaving.marked(lone.me, MemberState.UP).batched())
        request = m.ManageRequest(7, 1, 9000, Management.LEAVE, [lone.me.hex()], since)
        change = only(m.ChangeRequest, lone.receive(b"client", request))
        return change.motive, change.since

    assert asked(RING.epoch) == (m.Motive.NONE, RING.epoch)
    assert asked(RING.epoch + 3) == asked(0) == (m.Motive.NONE, RING.epoch + 3)
