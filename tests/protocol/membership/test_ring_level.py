"""The level of a ring rises when a member needs that, and keeps earlier releases out."""

from dataclasses import replace

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.features import needed_level, why_member_is_refused
from dynamokv.protocol.membership.agreeing.ring_level import RAISED_LEVEL
from dynamokv.ring.record_codec import decode
from dynamokv.runtime.reports.rollback import rollback, rollback_text
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.types import Consistency
from dynamokv.version import VERSION
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import (
    ASKS_FEATURES,
    FEATURE_LEVEL,
    NAMES_LEVEL,
    RELEASES,
    Feature,
    LevelWanted,
    RaiseLevel,
    WantLevel,
)
from tests.protocol.membership.changing_ring import ChangingRing, in_order, record_of
from tests.protocol.single_client import MEMBERS, RING, Asking, shown
from tests.protocol.single_node import CLIENT, SingleNode, only, reply, sent
from tests.ring.records import settled_record
from tests.support.upgraded import founded_earlier

KEEP = {"rollback_to": "0.3.0"}


def restart(ring, member, **settings):
    ring.members.remove(member)
    ring.members.append(back := ring.cluster.start(ring.cluster.stop(member), **settings))
    ring.cluster.run(1.5)
    return back


def levels_after_a_wish(ring, member):
    member.state.ring.may_use(Feature.FLOORS)
    ring.cluster.run(2.5)
    return {record_of(it).level for it in ring.members}


def with_level(level=RAISED_LEVEL, **settings):
    lone = SingleNode(**settings)
    lone.learn(lone.state.ring.topology.needing(int(level)))
    return lone


def connect(lone, peer, level):
    lone.step(e.PeerUp(peer))
    return lone.receive(peer, m.Features(level))


@pytest.mark.slow
@pytest.mark.parametrize("asker", [0, 1])
@founded_earlier()
def test_the_level_rises_only_when_a_member_needs_that(asker):
    ring = ChangingRing(partitions=2)
    member, before = in_order(ring)[asker], record_of(ring.members[0])
    assert levels_after_a_wish(ring, member) == {RAISED_LEVEL}
    assert record_of(member).versions == (before.epoch + 1,) * 2
    assert member.state.ring.may_use(Feature.FLOORS)
    assert not member.state.ring.wants_level
    assert rollback_text(rollback(member.state)) == "rollback to 0.8.0: possible"
    ring.check()


@pytest.mark.slow
@founded_earlier()
def test_one_member_with_rollback_to_keeps_the_level_down():
    ring = ChangingRing(partitions=2)
    leader, asker, keeper = in_order(ring)
    keeper = restart(ring, keeper, **KEEP)
    assert levels_after_a_wish(ring, asker) == levels_after_a_wish(ring, keeper) == {0}
    assert all(rollback(it.state)["kept_open"] for it in ring.members)
    # The wish of a member that has not heard of the setting.
    leader.feed(e.Received(asker.state.node_id, WantLevel(FEATURE_LEVEL)))
    assert levels_after_a_wish(ring, asker) == {0}
    restart(ring, keeper, rollback_to="")
    assert levels_after_a_wish(ring, asker) == {RAISED_LEVEL}


def test_this_release_is_listed_with_its_level():
    assert RELEASES[VERSION] == FEATURE_LEVEL


@pytest.mark.parametrize(
    ("own", "of_peer", "level", "text"),
    [
        ("", VERSION, 0, "0.8.0: possible"),
        ("", VERSION, 18, "0.8.0: possible"),
        ("", VERSION, 19, "0.8.0: not possible"),
        ("0.8.0", VERSION, 18, "0.8.0: possible, and kept so"),
        ("", "0.7.0", 16, "0.7.0: possible, and kept so"),
        ("0.7.0", VERSION, 17, "0.7.0: possible, and kept so"),
        ("0.5.0", VERSION, RAISED_LEVEL, "0.5.0: possible, and kept so"),
        ("", "0.4.0", RAISED_LEVEL, "0.4.0: possible, and kept so"),
        ("0.4.0", VERSION, RAISED_LEVEL, "0.4.0: possible, and kept so"),
        ("", "0.3.0", 0, "0.3.0: possible, and kept so"),
        ("0.3.0", "0.4.0", 0, "0.3.0: possible, and kept so"),
        ("0.3.0", VERSION, RAISED_LEVEL, "0.3.0: not possible"),
    ],
)
def test_the_status_is_about_the_oldest_release_that_a_member_wants(own, of_peer, level, text):
    lone = with_level(level, rollback_to=own)
    connect(lone, lone.peers[0], RELEASES[of_peer])
    assert rollback_text(rollback(lone.state)).partition(", because")[0] == f"rollback to {text}"


def test_the_only_member_with_rollback_to_refuses_the_sloppy_levels_too():
    """It took such writes, while its peers and clients refused them."""
    refusal = reply(SingleNode(rollback_to="0.4.0").put(level=Consistency.ANY))
    assert "rollback_to" in refusal.detail


def test_a_way_back_to_a_release_with_the_sloppy_levels_keeps_them():
    assert not SingleNode(rollback_to="0.5.0").state.features.strict


@pytest.mark.slow
@founded_earlier()
def test_the_level_stays_down_while_a_member_is_away():
    """It may be on its way back to the previous release."""
    ring = ChangingRing(partitions=2)
    leader, _, away = in_order(ring)
    ring.kill(away)
    assert levels_after_a_wish(ring, leader) == {0}


@pytest.mark.slow
def test_a_member_or_a_newcomer_whose_rollback_to_comes_too_late_is_warned():
    ring, reports = ChangingRing(partitions=2), []
    ring.cluster.watchers.append(
        lambda _, __, effects: reports.extend(it for it in effects if type(it) is e.Report)
    )
    back = restart(ring, ring.members[0], **KEEP)
    ring.start("newcomer", **KEEP)
    ring.cluster.run_until(lambda: len(back.state.member_ids_up()) == 4)
    ring.cluster.run(2.5)
    assert all(len(it.state.member_ids_up()) == 4 for it in ring.members)
    assert sum("cannot go back to 0.3.0" in it.text for it in reports) == 2


@pytest.mark.slow
@pytest.mark.parametrize("keeper", [0, 1])
@pytest.mark.parametrize(
    ("release", "level"),
    [("", FEATURE_LEVEL), ("0.7.0", 17), ("0.6.0", 15), ("0.4.0", 13), ("0.3.0", 0)],
)
def test_a_ring_is_founded_with_what_all_its_founders_allow(keeper, release, level):
    cluster, settings = Cluster(0, memory=True), {"seeds": ("n1:1", "n2:1"), "partitions": 2}
    founders = [
        cluster.member(name, rollback_to=release * (at == keeper), **settings)
        for at, name in enumerate(("n1", "n2"))
    ]
    cluster.run_until(lambda: all(it.state.ring.topology for it in founders))
    assert {(record_of(it).epoch, record_of(it).level) for it in founders} == {(1, level)}


@pytest.mark.slow
def test_a_newcomer_without_any_level_is_refused():
    ring, answers = ChangingRing(partitions=2), []
    leader = in_order(ring)[0]
    request = m.JoinRequest(0, "dynamokv", bytes(range(16)), "old:1", "", 1, 2, 3)
    leader.core.receive(CLIENT, request)
    for link in (b"another link", b"new old:1"):
        effects = leader.core.receive(link, m.JoinAnswer(ASKS_FEATURES, m.JoinReason.WAITING, ""))
        answers.append([it.reason for it in sent(m.JoinAnswer, effects).values()])
    assert answers == [[], [m.JoinReason.REFUSED]]


def test_a_member_below_the_level_is_told_why_and_counts_as_down():
    lone = with_level()
    peer = lone.peers[0]
    refusal = only(m.JoinAnswer, connect(lone, peer, Feature.INSPECTION))
    assert "0.4.0" in refusal.detail
    lone.after(1.0)
    assert peer not in lone.state.peers.up
    assert lone.state.features.refused == {peer: refusal.detail}
    lone.step(e.PeerDown(peer))
    assert not sent(m.JoinAnswer, connect(lone, peer, FEATURE_LEVEL))
    assert peer in lone.state.peers.linked
    assert not lone.state.features.refused


@pytest.mark.slow
def test_a_refused_member_gets_no_answer_to_its_probes():
    ring = ChangingRing(partitions=2)
    *others, refused = ring.members
    for member in others:
        member.state.features.refused[refused.state.node_id] = "too old"
        member.state.features.last_levels[refused.state.node_id] = -1
    ring.cluster.run(3.0)
    assert refused.core.reach.answering() == {refused.state.node_id}


def test_a_member_that_a_clear_mark_keeps_out_is_taken_back_when_the_mark_goes():
    lone = SingleNode()
    lone.learn(cleared := lone.state.ring.topology.cleared([(b"cache", ())], []))
    assert not sent(m.JoinAnswer, connect(lone, lone.peers[1], Feature.CLEARS))
    assert "0.3.0" in only(m.JoinAnswer, connect(lone, lone.peers[0], Feature.USE_TIMES)).detail
    lone.learn(cleared.swept())
    lone.after(1.0)
    assert not sent(m.JoinAnswer, lone.receive(lone.peers[0], m.Features(Feature.USE_TIMES)))
    assert lone.state.features.levels[lone.peers[0]] == Feature.USE_TIMES
    assert lone.peers[0] in lone.state.peers.linked
    assert not lone.state.features.refused


def test_the_highest_need_counts():
    cleared = RING.cleared([(b"cache", ())], [])
    records = None, RING, cleared, cleared.renamed("eu"), cleared.renamed("eu").needing(99)
    assert [needed_level(it)[0] for it in records] == [0, 0, Feature.CLEARS, Feature.REGIONS, 99]
    assert "a later release" in why_member_is_refused(records[-1], FEATURE_LEVEL)


@pytest.mark.parametrize(("id", "level"), [(0, 0), (NAMES_LEVEL, RAISED_LEVEL)])
def test_only_a_client_that_reads_the_level_gets_it(id, level):
    reply = only(m.TopologyReply, with_level().receive(CLIENT, m.TopologyRequest(id, "test")))
    assert decode(reply.topology).level == level


def test_a_client_passes_over_a_member_for_as_long_as_the_ring_refuses_it():
    client, old = Asking(), MEMBERS[0]
    client.link(old, Feature.USE_TIMES)
    needy = RING.needing(int(Feature.CLEARS))
    for record in (needy, needy.batched()):
        client.receive(MEMBERS[1], m.TopologyReply(0, shown(record)))
        assert old not in client.client.state.peers.up
    client.step(e.PeerDown(old))
    client.link(old, Feature.USE_TIMES)
    assert old not in client.client.state.peers.up
    effects = client.receive(MEMBERS[1], m.TopologyReply(0, shown(record.needing(0))))
    assert sent(m.TopologyRequest, effects)[old].id == ASKS_FEATURES
    client.receive(old, m.Features(Feature.USE_TIMES))
    assert old in client.client.state.peers.up


# --- at the request of an application

RAISE = RaiseLevel(7, 1, 1000, int(Feature.KEY_KINDS))


def beside(*levels):
    """A member whose peers have named these levels."""
    lone = SingleNode(number=2, peer_level=None)
    for peer, level in zip(lone.peers, levels, strict=False):
        connect(lone, peer, level)
    return lone


def test_the_leader_is_asked_once_its_own_level_is_known():
    lone = beside()
    lone.state.peers.slow.clear()  # so that another member leads
    effects = lone.step(e.Request(7, RAISE))
    assert (reply(effects), sent(WantLevel, effects)) == (LevelWanted(7, lone.topology.epoch), {})
    connect(lone, lone.peers[0], FEATURE_LEVEL)
    lone.step(e.PeerDown(lone.peers[1]))
    lone.state.peers.slow.clear()
    effects = lone.receive(CLIENT, RAISE._replace(version=lone.state.ring.version))
    assert sent(WantLevel, effects) == {lone.state.leader(): WantLevel(RAISE.level)}


@pytest.mark.parametrize(
    ("levels", "down", "code"),
    [
        ((15, 14), [], m.FailedCode.UNSUPPORTED),
        ((15, 14), [1], m.FailedCode.UNSUPPORTED),
        ((15,), [1], m.FailedCode.UNAVAILABLE),
        ((15, 15), [0, 1], m.FailedCode.UNAVAILABLE),
        ((15, 15), [1], None),
    ],
)
def test_a_member_that_is_down_counts_with_its_last_release(levels, down, code):
    lone = beside(*levels)
    for number in down:
        lone.step(e.PeerDown(lone.peers[number]))
    answer = reply(lone.step(e.Request(7, RAISE)))
    assert getattr(answer, "code", None) == code
    assert code is None or lone.state.ring.address_of(lone.peers[1]) in answer.detail


def test_a_client_learns_of_the_level_in_a_format_that_it_reads():
    lone = with_level(RAISE.level)
    assert type(reply(lone.step(e.Request(7, RAISE)))) is LevelWanted
    assert only(m.Refresh, lone.receive(CLIENT, RAISE)).epoch == lone.state.ring.epoch
    formats = [lone.node.life.gossip.topology_for(CLIENT, level)[0] for level in (13, 14, 15)]
    assert formats == [4, 4, 5]
    assert "0.6.0" in why_member_is_refused(lone.state.ring.record, 14)


def test_a_client_gets_the_format_of_its_release():
    gossip = with_level(FEATURE_LEVEL).node.life.gossip
    assert [gossip.topology_for(CLIENT, level)[0] for level in (17, 18, 19)] == [6, 7, 8]


def test_a_client_of_0_8_gets_no_more_than_five_voters():
    record = replace(settled_record(7, n=7), level=FEATURE_LEVEL)
    gossip = SingleNode(topology=record.with_voters(record.region_of)).node.life.gossip
    assert [len(decode(gossip.topology_for(CLIENT, it)).voters) for it in (18, 19)] == [5, 7]


@pytest.mark.parametrize(
    ("level", "wanted", "is_held"), [(0, 16, False), (0, 18, True), (16, 18, True), (17, 18, False)]
)
def test_a_higher_level_does_not_switch_on_regrouping(level, wanted, is_held):
    lone = beside(FEATURE_LEVEL, FEATURE_LEVEL)
    lone.node.ring_level._on_want(CLIENT, WantLevel(wanted))
    record = lone.node.ring_level._next_record(lone.topology.needing(level))
    assert (record.level, record.regrouping_held) == (wanted, is_held)


def test_a_client_tells_old_members_from_absent_ones():
    asking = Asking(level=14)
    assert reply(asking.step(e.Request(7, RAISE))).code == m.FailedCode.UNSUPPORTED
    for member in MEMBERS:
        asking.step(e.PeerDown(member))
    assert reply(asking.step(e.Request(8, RAISE))).code == m.FailedCode.UNAVAILABLE
