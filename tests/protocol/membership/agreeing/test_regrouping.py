"""A ring regroups when its members are stable, or when it is asked to."""

from dataclasses import replace

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing import regrouping
from dynamokv.ring.record import MemberState
from dynamokv.runtime.reports.status import members
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from dynamokv.wire.messages.features import FEATURE_LEVEL
from dynamokv.wire.messages.stops import StopNotice
from tests.protocol.membership.changing_ring import ChangingRing, core_of, record_of
from tests.protocol.membership.test_management import TICKET, manage, planned
from tests.protocol.single_node import CLIENT, SingleNode, no_reply, only, sent
from tests.ring import rings
from tests.ring.records import ring_record, with_all_voters

STABLE = 8.0
FOUR = with_all_voters(ring_record(4, n=2, partitions=8))
A, B, C, D = FOUR.region_of
SCATTERED = replace(FOUR, owners=((A, B), (C, D), (C, A), (B, D), (D, A), (B, C), (A, B), (D, C)))
GATHERED = replace(FOUR, owners=((A, B), (B, A), (C, D), (D, C)) * 2)


@pytest.fixture(autouse=True)
def _short_wait(monkeypatch):
    monkeypatch.setattr(regrouping, "STABLE_SECONDS", STABLE)


class Member(SingleNode):
    """The leader or another voter."""

    def __init__(self, record=SCATTERED, *, leads=True):
        number = [*record.region_of].index(record.voters[not leads])
        super().__init__(number=number, n=2, topology=record)
        self.state.peers.slow.clear()
        self.regrouping = self.node.life.regrouping

    def proposal(self, seconds=0.0):
        """What it would propose for regrouping after this time, in which no peer fails."""
        self.wait(seconds)
        self.regrouping.upkeep(self.state.clock.monotonic())
        return self.regrouping._next_record(self.state.ring.record)

    def repeated(self):
        """What its management calls send a second later."""
        self.wait(1)
        return self.node.life.manager.tick(self.state.clock.monotonic())

    def is_asked(self):
        self.regrouping.request()
        return self


def test_a_round_begins_when_the_members_have_been_stable():
    leader = Member()
    assert leader.proposal(STABLE - 1) is None
    assert any(leader.proposal(1).moves)
    assert Member(GATHERED).proposal(STABLE) is None


@pytest.mark.parametrize("event", ["restart", "new member", "client"])
def test_the_wait_begins_again_when_a_member_comes_or_goes(event):
    leader = Member()
    leader.proposal(STABLE - 1)
    if event == "new member":
        leader.learn(larger := leader.topology.with_member(ring_record(5).members[4]))
        leader.learn(larger.without_member(rings.node_id(4)))
    else:
        leader.regrouping.on_peer_down(CLIENT if event == "client" else leader.peers[0])
    assert (leader.proposal(STABLE - 1) is None) == (event != "client")
    assert leader.proposal(1)


FAULTS = {
    "down": lambda it, peer: it.state.peers.up.remove(peer),
    "in doubt": lambda it, peer: it.state.peers.in_doubt.add(peer),
    "full disk": lambda it, peer: it.state.peers.full.add(peer),
    "full": lambda it, peer: it.node.reach.vitals.full.update({peer: True}),
    "itself full": lambda it, _: setattr(it.state.health, "memory_full", object()),
    "leaving": lambda it, peer: it.learn(it.topology.marked(peer, MemberState.LEAVING)),
    "stopping": lambda it, peer: it.receive(peer, StopNotice(False, False, False)),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_no_round_begins_while_a_member_is_out_of_order(fault):
    leader = Member()
    assert leader.proposal(STABLE)
    FAULTS[fault](leader, leader.peers[0])
    assert leader.is_asked().regrouping._next_record(leader.state.ring.record) is None
    assert leader.proposal() is None


def test_a_request_ends_the_wait_and_one_round_runs_at_a_time():
    leader = Member().is_asked()
    leader.learn(record := leader.proposal())
    assert leader.proposal(STABLE) is None
    notices = sent(m.RegroupingRound, leader.regrouping.upkeep(leader.state.clock.monotonic()))
    assert notices == dict.fromkeys(leader.peers, m.RegroupingRound(record.epoch))


def test_a_lifted_ring_holds_regrouping_until_it_is_asked_for():
    leader = Member(replace(SCATTERED, regrouping_held=True))
    assert leader.proposal(2 * STABLE) is None
    leader.learn(leader.is_asked().proposal())
    assert any(leader.proposal().moves)


def test_a_call_is_repeated_until_the_ring_is_regrouped():
    member = Member(leads=False)
    for effects in (manage(member, Management.REGROUP), member.repeated()):
        assert no_reply(effects)
        assert [*sent(m.WantRegrouping, effects)] == [member.state.leader()]
    effects = member.learn(GATHERED.needing(FEATURE_LEVEL))
    assert planned(effects + member.after(0)) == {}


def test_calls_are_dropped_when_nobody_waits_for_them():
    member = Member(leads=False)
    manage(member, Management.REGROUP)
    member.receive(CLIENT, m.ManageRequest(7, 1, 500, Management.REGROUP, []))
    member.step(e.Forget(TICKET))
    assert sent(m.WantRegrouping, member.repeated())
    assert member.repeated() == []


def test_a_member_that_is_cut_off_sends_a_client_elsewhere():
    member = Member()
    for peer in member.peers:
        member.step(e.PeerDown(peer))
    effects = member.receive(CLIENT, m.ManageRequest(7, 1, 500, Management.REGROUP, []))
    assert only(m.Refused, effects).reason == m.RefusedReason.NOT_READY


def test_a_plan_shows_regrouping_apart_and_only_if_something_would_move():
    plan = planned(manage(Member(replace(SCATTERED, regrouping_held=True)), Management.PLAN))
    assert (plan["moving"], plan["regrouping"]["owner_sets"]) == (0, 2)
    assert 4 <= plan["regrouping"]["moving"] == sum(plan["regrouping"]["copies"].values())
    assert "regrouping" not in planned(manage(Member(GATHERED), Management.PLAN))


def grown():
    ring = ChangingRing(partitions=16)
    for name in ("n4", "n5", "n6"):
        ring.join(name)
    ring.until(ring.settled)
    assert owner_sets(ring) > 2
    return ring


def owner_sets(ring):
    return max(record_of(member).owner_sets for member in ring.members)


def all_report_it(ring):
    return all(core_of(member).life.regrouping.is_running for member in ring.members)


@pytest.mark.slow
def test_a_grown_ring_regroups_by_itself_also_if_its_leader_is_killed_meanwhile():
    ring = grown()
    ring.cluster.run_until(lambda: all_report_it(ring), 2 * STABLE)
    assert not any(it["joining"] for it in members(core_of(ring.members[0])).values())
    ring.kill(leader := ring.leader())
    ring.cluster.run(1)
    ring.write(5)
    ring.members.append(ring.back(leader))
    ring.cluster.run_until(lambda: owner_sets(ring) == 2 and ring.settled(), 60)
    assert not all_report_it(ring)
    ring.check()


def test_the_rest_of_a_round_is_dropped_when_n_changes():
    leader = Member().is_asked()
    assert leader.proposal()
    record = leader.state.ring.record
    assert leader.regrouping._rest_of_round(record)
    assert leader.regrouping._rest_of_round(record.with_n(3)) == {}
