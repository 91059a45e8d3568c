"""The level of a ring rises when its upgrade is finished, and keeps the members below it out."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.ring.record_codec import decode
from dynamokv.runtime.reports.rollback import rollback, rollback_text
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.version import VERSION
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import ASKS_FEATURES, LevelWanted, RaiseLevel, WantLevel
from tests.protocol.joining import ROUTE, request
from tests.protocol.membership.changing_ring import ChangingRing, in_order, record_of
from tests.protocol.membership.upgrading import NEW, OLD, RAISE, UNFINISHED, beside, connect
from tests.protocol.single_client import MEMBERS, Asking, shown
from tests.protocol.single_node import CLIENT, SingleNode, only, reply, sent
from tests.ring.records import settled_record
from tests.support.upgraded import founded_earlier

KEEP = {"rollback_to": "0.9.0"}


def restart(ring, member, **settings):
    ring.members.remove(member)
    ring.members.append(back := ring.cluster.start(ring.cluster.stop(member), **settings))
    ring.cluster.run(1.5)
    return back


def levels_after_a_request(ring, member):
    ring.cluster.ask(member, RaiseLevel(0, 0, 1000, NEW))
    ring.cluster.run(2.5)
    return {record_of(it).level for it in ring.members}


# --- finishing an upgrade


@pytest.mark.slow
@pytest.mark.parametrize("asker", [0, 1])
@founded_earlier()
def test_the_level_rises_only_on_request_and_renews_all_versions(asker):
    ring = ChangingRing(partitions=2)
    ring.cluster.run(2.5)
    member, before = in_order(ring)[asker], record_of(ring.members[0])
    assert before.level == OLD
    assert levels_after_a_request(ring, member) == {NEW}
    assert record_of(member).versions == (before.epoch + 1,) * 2
    ring.check()


@pytest.mark.slow
@founded_earlier()
def test_one_member_with_rollback_to_keeps_the_level_down():
    ring = ChangingRing(partitions=2)
    leader, asker, keeper = in_order(ring)
    keeper = restart(ring, keeper, **KEEP)
    assert levels_after_a_request(ring, asker) == levels_after_a_request(ring, keeper) == {OLD}
    assert all(rollback(it.state)["kept_open"] for it in ring.members)
    # The wish of a member that has not heard of the setting.
    leader.feed(e.Received(asker.state.node_id, WantLevel(NEW)))
    assert levels_after_a_request(ring, asker) == {OLD}
    restart(ring, keeper, rollback_to="")
    assert levels_after_a_request(ring, asker) == {NEW}


def test_a_request_is_passed_on_to_the_leader():
    lone = beside(NEW, NEW)
    lone.state.peers.slow.clear()  # so that another member leads
    effects = lone.receive(CLIENT, RAISE._replace(version=lone.state.ring.version))
    assert sent(WantLevel, effects) == {lone.state.leader(): WantLevel(NEW)}
    assert only(LevelWanted, effects) == LevelWanted(RAISE.id, UNFINISHED.epoch)


def test_a_client_is_sent_to_the_record_that_has_the_level():
    lone = beside(NEW, NEW)
    lone.learn(UNFINISHED.needing(NEW))
    assert type(reply(lone.step(e.Request(7, RAISE)))) is LevelWanted
    assert only(m.Refresh, lone.receive(CLIENT, RAISE)).epoch == lone.state.ring.epoch


@pytest.mark.parametrize(
    ("levels", "down", "code"),
    [
        ((NEW, OLD), [], m.FailedCode.UNSUPPORTED),
        ((NEW, OLD), [1], m.FailedCode.UNSUPPORTED),
        ((NEW,), [1], m.FailedCode.UNAVAILABLE),
        ((NEW, NEW), [0, 1], m.FailedCode.UNAVAILABLE),
        ((NEW, NEW), [1], None),
    ],
)
def test_a_member_that_is_down_counts_with_its_last_release(levels, down, code):
    lone = beside(*levels)
    for number in down:
        lone.step(e.PeerDown(lone.peers[number]))
    answer = reply(lone.step(e.Request(7, RAISE)))
    assert getattr(answer, "code", None) == code
    assert code is None or lone.state.ring.address_of(lone.peers[1]) in answer.detail


# --- the way back


@pytest.mark.parametrize(
    ("own", "of_peer", "level", "text"),
    [
        ("", NEW, OLD, "possible"),
        ("", OLD, OLD, "possible, and kept so"),
        ("0.9.0", NEW, OLD, "possible, and kept so"),
        ("", NEW, NEW, "not possible"),
        ("0.9.0", NEW, NEW, "not possible"),
    ],
)
def test_the_status_says_whether_the_ring_can_go_back(own, of_peer, level, text):
    lone = beside(of_peer, rollback_to=own)
    lone.learn(UNFINISHED.needing(level))
    said = rollback_text(rollback(lone.state))
    assert said.partition(", because")[0] == f"rollback to 0.9.0: {text}"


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
    assert sum("cannot go back to 0.9.0" in it.text for it in reports) == 2


@pytest.mark.slow
@pytest.mark.parametrize("keeper", [0, 1])
@pytest.mark.parametrize(("release", "level"), [("", NEW), ("0.9.0", OLD)])
def test_a_ring_is_founded_with_what_all_its_founders_allow(keeper, release, level):
    cluster, settings = Cluster(0, memory=True), {"seeds": ("n1:1", "n2:1"), "partitions": 2}
    founders = [
        cluster.member(name, rollback_to=release * (at == keeper), **settings)
        for at, name in enumerate(("n1", "n2"))
    ]
    cluster.run_until(lambda: all(it.state.ring.topology for it in founders))
    assert {(record_of(it).epoch, record_of(it).level) for it in founders} == {(1, level)}


# --- members below the level


@pytest.mark.parametrize(
    ("answer", "release"),
    [(m.Features(OLD), "0.9.0"), (m.JoinAnswer(ASKS_FEATURES, m.JoinReason.WAITING, ""), "0.3.0")],
)
def test_a_newcomer_below_the_level_gets_no_place(answer, release):
    leader, asked = SingleNode(topology=settled_record(3)), request(7)
    leader.receive(ROUTE, asked)
    assert not sent(m.JoinAnswer, leader.receive(b"another link", answer))
    refusal = only(m.JoinAnswer, leader.receive(b"new " + asked.address.encode(), answer))
    assert refusal.reason == m.JoinReason.REFUSED
    assert release in refusal.detail
    assert not leader.node.life.changes.wanted


@pytest.mark.parametrize(("level", "release"), [(OLD, "0.9.0"), (18, "0.8.0"), (16, "0.7.0")])
def test_a_member_below_the_level_is_told_why_and_counts_as_down(level, release):
    lone = SingleNode()
    peer = lone.peers[0]
    refusal = only(m.JoinAnswer, connect(lone, peer, level))
    assert f"dynamokv {release}" in refusal.detail
    assert f"dynamokv {VERSION}" in refusal.detail
    lone.after(1.0)
    assert peer not in lone.state.peers.up
    assert lone.state.features.refused == {peer: refusal.detail}
    lone.step(e.PeerDown(peer))
    assert not sent(m.JoinAnswer, connect(lone, peer, NEW))
    assert peer in lone.state.peers.linked
    assert not lone.state.features.refused


@pytest.mark.slow
def test_a_refused_member_gets_no_answer_to_its_probes():
    ring = ChangingRing(partitions=2)
    *others, refused = ring.members
    for member in others:
        member.state.features.refused[refused.state.node_id] = "too old"
    ring.cluster.run(3.0)
    assert refused.core.reach.answering() == {refused.state.node_id}


def test_a_client_passes_over_a_member_until_that_is_upgraded():
    client, old = Asking(known=False), MEMBERS[0]
    up = client.client.state.peers.up
    client.learn(UNFINISHED)
    client.link(old, OLD)
    assert old in up
    client.receive(MEMBERS[1], m.TopologyReply(0, shown(UNFINISHED.needing(NEW))))
    assert old not in up
    for level in (OLD, NEW):
        client.step(e.PeerDown(old))
        client.link(old, level)
        assert (old in up) == (level == NEW)


@pytest.mark.parametrize(("level", "format"), [(OLD, 8), (NEW, 9)])
def test_a_client_gets_a_record_that_its_release_reads(level, format):
    asked = m.TopologyRequest(ASKS_FEATURES + level, "test")
    fields = only(m.TopologyReply, SingleNode().receive(CLIENT, asked)).topology
    assert (fields[0], decode(fields).level) == (format, level)
