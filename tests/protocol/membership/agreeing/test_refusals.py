"""A refused change is never made, and the command that a refusal or an alert names works."""

import re

import pytest

from dynamokv.errors import RECOVER_ADVICE
from dynamokv.limits import UPKEEP_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing.ballots import ATTEMPT_SECONDS
from dynamokv.protocol.membership.agreeing.recovery import CHOICE_SECONDS
from dynamokv.protocol.membership.health.alerts import why_no_majority
from dynamokv.ring.record_codec import encode
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from tests.protocol.membership.agreeing.test_recovery import ONE_VOTER, RING, forcing_recovery
from tests.protocol.membership.test_region_changes import LOCAL_QUORUM, Site
from tests.protocol.single_node import (
    SingleNode,
    get_request,
    no_reply,
    of,
    put_request,
    reply,
    sent,
)
from tests.ring import rings


def recovery(*names, id=0):
    return m.ManageRequest(id, 0, 0, Management.RECOVER, [*names], 0, True)


def voter(place):
    """This voter of four members, another voter, and the member without a vote, which is down."""
    number = next(it for it in range(4) if rings.node_id(it) == RING.voters[place])
    lone = SingleNode(number=number, topology=RING)
    [lost] = set(lone.peers) - set(RING.voters)
    lone.step(e.PeerDown(lost))
    lone.state.peers.slow.clear()
    return lone, RING.voters[2], lost


def test_a_repeated_request_is_the_same_call():
    """The leader refused it as superseded, and dropped the region."""
    leader, peer, lost = voter(0)
    for id in (7, 7, 8):
        assert not sent(m.Failed, leader.receive(peer, recovery(lost.hex(), id=id)))
    assert len(leader.node.life.changes.wanted) == 1, "one recovery for each record"


def test_a_request_that_is_repeated_after_its_members_are_gone_succeeds():
    leader, peer, _ = voter(0)
    assert sent(m.StatusReply, leader.receive(peer, recovery("ff" * 16, id=7)))


def test_a_forwarded_request_is_not_forwarded_again():
    lone, peer, lost = voter(1)
    assert not sent(m.ManageRequest, lone.receive(peer, recovery(lost.hex(), id=7)))


@pytest.mark.parametrize("action", [Management.RECOVER, Management.REMOVE])
def test_a_change_is_not_refused_while_its_proposal_may_be_chosen(action):
    leader, _, lost = voter(0)
    leader.step(e.Manage(5, recovery(lost.hex())._replace(action=action)))
    leader.after(0.01)
    assert leader.node.life.ballots.is_busy
    # The member returns, and no voter answers. Only these parts tick, so that all stay up.
    leader.state.peers.up.add(lost)
    life = leader.node.life

    def after(seconds):
        leader.wait(seconds)
        parts = life.ballots, life.manager, life.recovery, life.changes
        return [it for part in parts for it in part.tick(leader.state.clock.monotonic())]

    assert no_reply(after(ATTEMPT_SECONDS))
    leader.learn(RING.batched())
    leader.durable()
    assert "is up" in reply(after(UPKEEP_SECONDS)).detail


def test_a_recovery_that_no_leader_was_asked_for_is_refused():
    lone, _, lost = voter(0)
    for peer in lone.peers:
        lone.step(e.PeerDown(peer))
    assert no_reply(lone.step(e.Manage(5, recovery(lost.hex()))))
    assert not lone.node.life.changes.wanted
    assert reply(lone.after(CHOICE_SECONDS)).code == m.FailedCode.USAGE


def test_two_calls_for_the_same_forced_recovery_both_succeed():
    lone, peer, id = forcing_recovery()
    same = recovery(lone.peers[0].hex())._replace(accept_loss=False)
    assert no_reply(lone.step(e.Manage(6, same)))
    effects = lone.receive(peer, m.RecoverState(id, encode(ONE_VOTER), b""))
    assert [type(it.message) for it in of(e.Reply, effects)] == [m.StatusReply] * 2


def damaged_site(*lost):
    """Members 0 to 2 are in "eu", and 3 to 5 in "us". All had one key."""
    site = Site("eu", "us", n=3)
    assert type(site.cluster.ask(site.members[0], put_request(level=255))) is m.PutDone
    for at in lost:
        site.cluster.kill(site.members[at])
    site.cluster.run(3)
    return site


def assert_serves(site, member):
    assert site.cluster.ask(member, get_request(level=LOCAL_QUORUM)).records != [b""]


@pytest.mark.slow
@pytest.mark.parametrize("lost", [(4, 5), (2, 3, 4, 5), (1, 2, 3, 4, 5)])
def test_a_refused_drop_names_a_recovery_that_works(lost):
    site = damaged_site(*lost)
    caller, before = site.members[0], site.record
    [names] = re.findall(r"--accept-loss (.+)`", site.drop(caller, "us", accept_loss=True))
    assert site.record.members == before.members
    assert names.split() == [site.members[at].address for at in lost]
    assert type(site.manage(caller, recovery(*names.split()))) is m.StatusReply
    assert_serves(site, caller)


@pytest.mark.slow
def test_a_drop_waits_for_no_survivor_that_is_down():
    """The voters could decide, but no partition would serve until that member had compared."""
    site = Site("eu", "us", "ap", n=2)
    [silent] = [it for it in site.members if it.state.node_id not in site.record.voters]
    for member in (silent, *site.members[2:4]):
        site.cluster.kill(member)
    site.cluster.run(3)
    assert f"no answer from {silent.address}" in site.drop(site.members[0], "us", accept_loss=True)


@pytest.mark.slow
@pytest.mark.parametrize(("lost", "left"), [((4, 5), 3), ((1, 2), 0)])
def test_a_region_without_its_majority_is_reported_though_empty_hosts_have_come(lost, left):
    """Only QUORUM was counted, so recover found nothing to do."""
    site = damaged_site(*lost)
    survivor, gone = site.members[left], [site.members[at] for at in lost]
    settings = site.settings | {"region": site.region_of(survivor)}
    new = [site.cluster.member(f"new {it.name}", address=it.address, **settings) for it in gone]
    site.cluster.run(40)
    for member in (site.members[0], site.members[3]):
        assert f"in region {settings['region']!r}" in why_no_majority(member.state)
    assert all(RECOVER_ADVICE in it.core.why_not_ready() for it in new)
    names = [it.state.node_id.hex() for it in gone]
    assert type(site.manage(survivor, recovery(*names))) is m.StatusReply
    site.cluster.run_until(lambda: all(it.ready for it in new), 60)
    assert_serves(site, new[0])
