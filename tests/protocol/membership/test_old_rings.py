"""A ring from before 0.9.0 is lifted once it is stopped, and refused while it runs."""

from dataclasses import replace

import pytest

from dynamokv.limits import FOUND_GRACE_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.features import RING_TOO_OLD
from dynamokv.protocol.client import SEEDS_SECONDS
from dynamokv.protocol.membership.joining.seeker import LEVEL_SECONDS
from dynamokv.protocol.membership.lifecycle import Lifecycle
from dynamokv.records.keys import TOPOLOGY_ROW
from dynamokv.ring.record_codec import decode, encode, needs_lift
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import ASKS_FEATURES, NAMES_LEVEL
from dynamokv.wire.messages.votes import RingAccepted
from tests.protocol.joining import LINK, ROUTE, request, seeking
from tests.protocol.membership.upgrading import OLD, UNFINISHED
from tests.protocol.single_client import MEMBERS, OTHER_SEED, SEED, Asking, naming, shown
from tests.protocol.single_node import CLIENT, SingleNode, of, only, sent
from tests.protocol.test_worker import Worker

REFUSED = e.JoinFailed(m.JoinReason.REFUSED, RING_TOO_OLD)


def of_0_8(record):
    """The record as release 0.8.0 has written it."""
    fields = encode(record)
    fields[0], fields[16] = 7, 18
    return fields


OLD_TOPOLOGY = m.TopologyReply(0, of_0_8(replace(UNFINISHED, context_key=b"")))

# --- the lift


@pytest.fixture
def lifted(monkeypatch):
    """The leader, after a start on a store whose record had to be lifted."""
    start = Lifecycle.start

    def start_lifted(life):
        life.lifted_epoch = UNFINISHED.epoch
        life.first_effects = start(life)
        return life.first_effects

    monkeypatch.setattr(Lifecycle, "start", start_lifted)
    return SingleNode(topology=UNFINISHED)


def test_a_lifted_record_is_stored_before_anything_else_is_acknowledged(lifted):
    """After a crash, the old release could otherwise open a store with rows that it misreads."""
    writes = of(e.Write, lifted.node.life.first_effects)
    [write] = [it for it in writes if TOPOLOGY_ROW in dict(it.rows)]
    assert write.synced
    assert codec.decode(dict(write.rows)[TOPOLOGY_ROW]) == encode(UNFINISHED)


def test_the_leader_renews_all_versions_once_after_a_lift(lifted):
    """A client of the old release that outlives the restart must then ask for the topology."""
    renewed = lifted.node.ring_level._next_record(UNFINISHED)
    assert (renewed.level, set(renewed.versions)) == (OLD, {UNFINISHED.epoch + 1})
    assert lifted.node.ring_level._next_record(renewed) is None


def test_a_ring_that_was_not_lifted_keeps_its_versions():
    assert SingleNode(topology=UNFINISHED).node.ring_level._next_record(UNFINISHED) is None


def test_a_vote_from_before_the_lift_is_announced_as_lifted(monkeypatch):
    lone = SingleNode(topology=UNFINISHED)
    chosen = codec.encode(of_0_8(UNFINISHED.batched()))
    monkeypatch.setattr(lone.node.life.ballots, "on_answer", lambda *_: ([], chosen))
    effects = lone.node.life.on_vote_answer(lone.peers[0], RingAccepted)
    announced = sent(m.Announce, effects)[lone.peers[0]].topology
    assert not needs_lift(announced)
    assert decode(announced) == UNFINISHED.batched() == lone.state.ring.record


# --- a running ring that is too old


@pytest.mark.parametrize("reason", [m.JoinReason.BUSY, m.JoinReason.ASK])
def test_a_newcomer_gives_up_before_it_has_a_place(reason):
    newcomer, wait = seeking(2, founder=False), m.JoinAnswer(NAMES_LEVEL, reason, "leader:1")
    assert only(m.TopologyRequest, newcomer.receive(LINK, wait)).id == NAMES_LEVEL
    assert not sent(m.TopologyRequest, newcomer.receive(LINK, wait)), "it asks once"
    assert newcomer.receive(ROUTE, m.Identify(0)) == [], "the leader's check has to wait"
    assert newcomer.receive(LINK, OLD_TOPOLOGY) == [REFUSED]
    newcomer.wait(LEVEL_SECONDS)
    assert newcomer.receive(ROUTE, m.Identify(0)) == []


def connected_newcomer():
    newcomer = seeking(2, founder=False)
    newcomer.state.peers.link_has_failed = lambda _: False
    return newcomer


def test_a_newcomer_ignores_a_check_that_overtakes_the_leaders_answer():
    assert connected_newcomer().receive(ROUTE, m.Identify(0)) == []


def test_a_newcomer_says_who_it_is_if_its_seeds_know_no_ring():
    """It may have taken the address of another ring's member, and that ring has to notice."""
    newcomer = connected_newcomer()
    newcomer.receive(LINK, m.JoinAnswer(NAMES_LEVEL, m.JoinReason.NO_RING, "no ring here yet"))
    assert only(m.Identified, newcomer.receive(ROUTE, m.Identify(0)))


def test_a_newcomer_asks_a_seed_for_the_topology_that_ignores_its_request():
    newcomer = seeking(2, founder=False)
    assert not of(e.AskAnonymously, newcomer.after(FOUND_GRACE_SECONDS / 2))
    [asked] = of(e.AskAnonymously, newcomer.after(FOUND_GRACE_SECONDS))
    assert asked == (LINK, m.TopologyRequest(NAMES_LEVEL, "test"))


def test_a_newcomer_asks_no_further_member_because_of_that_topology():
    """Its seed may be a copy, whose record names the members of the original ring."""
    newcomer = seeking(7, founder=False)
    newcomer.receive(LINK, m.JoinAnswer(NAMES_LEVEL, m.JoinReason.BUSY, "not yet"))
    assert newcomer.receive(LINK, m.TopologyReply(NAMES_LEVEL, shown(UNFINISHED))) == []
    assert only(m.Identified, newcomer.receive(ROUTE, m.Identify(0)))


def test_a_client_gives_up_if_no_seed_has_a_present_record():
    client = Asking(known=False)
    assert client.receive(SEED, OLD_TOPOLOGY) == []
    assert not of(e.JoinFailed, client.after(SEEDS_SECONDS / 2))
    assert of(e.JoinFailed, client.after(SEEDS_SECONDS)) == [REFUSED]


def test_one_outdated_seed_does_not_keep_a_client_from_a_lifted_ring():
    client = Asking(known=False)
    client.receive(OTHER_SEED, OLD_TOPOLOGY)
    assert of(e.Ready, client.learn(UNFINISHED))
    assert not of(e.JoinFailed, client.after(2 * SEEDS_SECONDS))


def test_a_client_passes_over_a_member_that_is_too_old_for_levels():
    client = Asking()
    client.step(e.PeerDown(MEMBERS[0]))
    client.step(e.PeerUp(MEMBERS[0]))
    client.receive(MEMBERS[0], naming(0))
    assert "0.3.0" in client.client.state.features.refused[MEMBERS[0]]


def test_a_worker_gives_up():
    worker = Worker()
    worker.lose()
    assert worker.receive(OLD_TOPOLOGY) == [REFUSED]
    assert not worker.node.linked


# --- processes that are too old


@pytest.mark.parametrize(("id", "release"), [(0, "0.3.0"), (ASKS_FEATURES + 18, "0.8.0")])
def test_an_old_client_is_told_its_release_in_place_of_the_topology(id, release):
    effects = SingleNode().receive(CLIENT, m.TopologyRequest(id, "test"))
    answers = [it.message for it in effects]
    assert [it.reason for it in answers] == [m.JoinReason.REFUSED, m.JoinReason.MISMATCH]
    assert all(release in it.detail and "upgrade" in it.detail for it in answers)


def test_an_old_process_is_not_among_the_founders():
    founder = seeking(expect_members=2)
    refusal = only(m.JoinAnswer, founder.receive(ROUTE, request(id=ASKS_FEATURES + 18)))
    assert (refusal.reason, "0.8.0" in refusal.detail) == (m.JoinReason.REFUSED, True)
    assert not founder.node.life.seeker.candidates
