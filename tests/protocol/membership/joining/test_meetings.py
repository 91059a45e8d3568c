"""Whom one member asks, how long it waits, and what it makes of the answers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.limits import FOUND_GRACE_SECONDS, OLD_PLACE_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.joining.meetings import OBJECTION_SECONDS, REFUSAL_SECONDS
from dynamokv.protocol.replica import eligibility
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingMember
from dynamokv.ring.record_codec import decode, encode
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import NAMES_LEVEL
from dynamokv.wire.messages.introductions import ASKS_INTRODUCTION, Intent, Reach, Stake
from tests.protocol.single_node import SingleNode, of, put_request, sent
from tests.ring import rings

SEED, LINK = "elsewhere:1", b"seed elsewhere:1"
HELLO = m.Identify(ASKS_INTRODUCTION)
SECOND, NOBODY = rings.node_id(1), rings.node_id(9)
ROW = row_keys.row_key(0, b"\0key")


def restarted(count, **settings):
    return SingleNode(count, **{"seeds": (rings.member(0).address, SEED), **settings})


def serving(count, **settings):
    member = restarted(count, **settings)
    member.after(FOUND_GRACE_SECONDS)
    assert member.node.ready
    return member


def fellow(member, /, **changes):
    known = member.node.life.profile.full()
    return known._replace(member=SECOND, address=SEED, run=1, reach=Reach.SERVING)._replace(
        **changes
    )


def rival(member, **changes):
    return fellow(member, ring=b"r" * 16, stake=Stake.WRITES, size=1, **changes)


def test_a_silent_seed_delays_it_for_a_moment_and_is_asked_whenever_it_starts():
    member = restarted(3)
    assert "seeds" in member.node.why_not_ready()
    assert of(e.Ready, member.after(FOUND_GRACE_SECONDS))
    assert e.Disconnect(LINK) not in member.after(600.0)
    assert member.step(e.PeerUp(LINK)) == [e.Send(LINK, HELLO)]
    assert e.Send(LINK, HELLO) in member.after(1.0)


def test_a_seed_that_listens_gets_longer_to_answer():
    member = restarted(1)
    member.step(e.PeerUp(LINK))
    assert not of(e.Ready, member.after(FOUND_GRACE_SECONDS))
    assert of(e.Ready, member.after(OLD_PLACE_SECONDS))


@pytest.mark.parametrize("reach", [Reach.SERVING, Reach.MAJORITY])
def test_a_fellow_that_serves_ends_the_wait_for_other_seeds(reach):
    member = restarted(3, seeds=(SEED, "silent:1"))
    assert bool(of(e.Ready, member.receive(LINK, fellow(member, reach=reach)))) == (
        reach is Reach.SERVING
    )
    assert e.Send(LINK, HELLO) not in member.after(1.0)


def test_a_seed_with_a_newer_record_is_asked_for_it_first():
    member = restarted(3)
    effects = member.receive(LINK, fellow(member, epoch=member.state.ring.epoch + 1))
    assert effects == [e.Send(LINK, m.TopologyRequest(NAMES_LEVEL, "test"))]
    [again] = of(e.AskAnyRing, member.after(0.1))
    assert (again.peer, again.message.intent) == (LINK, Intent.QUESTION)
    assert not member.node.ready


def test_a_process_with_an_older_record_is_told_the_newer_one():
    member = serving(3)
    effects = member.receive(LINK, fellow(member, member=NOBODY, epoch=member.state.ring.epoch - 1))
    assert decode(sent(m.TopologyReply, effects)[LINK].topology).epoch == member.state.ring.epoch


@pytest.mark.parametrize("is_equal", [True, False])
def test_equal_hosts_tell_a_seed_without_a_ring_of_theirs(is_equal):
    member = restarted(1, finds_address=is_equal)
    effects = member.receive(LINK, fellow(member, member=NOBODY, ring=b"", epoch=0))
    told = m.TopologyReply(0, encode(replace(member.state.ring.topology, context_key=b"")))
    assert effects == [e.Send(LINK, told)] * is_equal + [*of(e.Report, effects), e.Ready()]
    assert LINK in [it.peer for it in of(e.AskAnyRing, member.after(1.0))]


@pytest.mark.parametrize("answer", [m.WrongCluster("test"), m.Identified(0, NOBODY, 0)])
def test_the_address_of_a_member_is_asked_while_another_process_answers_there(answer):
    other = rings.member(1)
    member, link = SingleNode(3), b"seed " + other.address.encode()
    assert e.Connect(link, other.address) not in member.after(1.0)
    member.receive(other.node_id, answer)
    assert e.Connect(link, other.address) in member.after(1.0)
    member.receive(other.node_id, m.Identified(0, other.node_id, 1))
    assert e.Disconnect(link) in member.after(1.0)


def test_an_only_member_is_refused_beside_a_ring_that_has_not_introduced_itself():
    member = restarted(1)
    member.state.reader.stage([(ROW, b"trace")])
    member.receive(LINK, m.WrongCluster("test"))
    assert SEED in member.node.why_not_ready()
    [refusal] = of(e.JoinFailed, member.after(REFUSAL_SECONDS))
    assert refusal.reason == m.JoinReason.MISMATCH
    assert SEED in refusal.text


def test_a_larger_ring_serves_beside_it_and_reports_the_split():
    member = restarted(3)
    member.state.reader.stage([(ROW, b"trace")])
    member.receive(LINK, m.WrongCluster("test"))
    assert member.node.ready
    assert SEED in member.node.life.meetings.split


def test_an_unwritten_ring_gives_way_to_it():
    member = serving(3)
    member.receive(LINK, m.WrongCluster("test"))
    assert of(e.JoinFailed, member.after(OBJECTION_SECONDS))
    assert member.node.life.ring_addresses == (SEED,)


def test_another_site_is_asked_once_and_is_no_split():
    member = restarted(1)
    assert of(e.Ready, member.receive(LINK, m.WrongCluster("staging")))
    assert not [it for it in member.after(1.0) if LINK in it]
    assert not member.node.life.meetings.split


def test_an_outranked_member_serves_nothing_and_its_calls_wait_for_the_outcome():
    member = serving(3, restart_seconds=0.5)
    member.after(0.6)
    told = of(e.AskAnyRing, member.receive(LINK, rival(member)))
    assert [it.message.intent for it in told if it.peer == SECOND] == [
        Intent.RELAY,
        Intent.QUESTION,
    ]
    assert member.step(e.Request(1, put_request())) == []
    replicate = sent(m.Replicate, SingleNode(3).step(e.Request(1, put_request())))[SECOND]
    assert sent(m.Refused, member.receive(SECOND, replicate))
    for use in (eligibility.READ_ALONE, eligibility.HOLD_LEASE):
        assert member.state.health.why_not(use) is eligibility.REFUSING
    member.receive(SECOND, fellow(member, address="n2:1", stake=Stake.WRITES))
    [again] = of(e.Requeue, member.after(0.1))
    assert of(e.Write, member.step(again.event))
    assert not of(e.JoinFailed, member.after(OBJECTION_SECONDS))


def test_a_former_member_belongs_to_no_site():
    member = serving(1)
    member.receive(LINK, rival(member))
    assert of(e.JoinFailed, member.after(OBJECTION_SECONDS))
    [answer] = member.receive(LINK, rival(member, intent=Intent.QUESTION))
    assert answer.message.cluster == ""
    assert (
        member.learn(member.state.ring.topology.with_member(RingMember(NOBODY, "n9:1", "", 1)))
        == []
    )


@pytest.mark.parametrize("row", [ROW, row_keys.hint_row(SECOND, ROW), row_keys.horizon_row(0)])
def test_any_trace_of_a_write_is_at_stake(row):
    member = restarted(3)
    assert member.node.life.profile.full().stake == Stake.NOTHING
    member.state.reader.stage([(row, b"trace")])
    assert member.node.life.profile.full().stake == Stake.WRITES


def test_so_is_a_store_that_cannot_be_read(monkeypatch):
    def scan(*_):
        raise CorruptionError("damaged")

    member = restarted(3)
    monkeypatch.setattr(member.state.reader, "scan", scan)
    assert member.node.life.profile.full().stake == Stake.WRITES
