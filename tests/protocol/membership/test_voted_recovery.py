"""Recovery while most voters are left: what ends a call."""

from __future__ import annotations

from dataclasses import replace

from dynamokv.limits import UPKEEP_SECONDS
from dynamokv.protocol import effects as e
from dynamokv.protocol.membership.recovery import CHOICE_SECONDS
from dynamokv.ring.record import MemberState
from dynamokv.ring.record_codec import encode
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from tests.protocol.lone import Lone, no_reply, only, reply, sent
from tests.ring import rings
from tests.ring.records import ring_record, with_all_voters

RING = with_all_voters(ring_record(4, partitions=8))


def recovering() -> Lone:
    """A member that does not decide, and was asked to give up one that is down."""
    number = next(n for n in range(4) if rings.node_id(n) != RING.voters[0])
    lone = Lone(number=number, topology=RING)
    lone.state.slow.clear()
    lost = next(peer for peer in lone.peers if peer != RING.voters[0])
    lone.step(e.PeerDown(lost))
    assert sent(m.ManageRequest, ask(lone, 5)).keys() == {RING.voters[0]}
    return lone


def ask(lone: Lone, ticket: int) -> list[e.Effect]:
    (lost,) = set(lone.peers) - lone.state.up
    request = m.ManageRequest(0, 0, 0, Management.RECOVER, [lost.hex()], 0, True)
    return lone.step(e.Manage(ticket, request))


def test_the_topology_shows_that_it_is_done() -> None:
    """The answer was lost."""
    lone = recovering()
    (lost,) = set(lone.peers) - lone.state.up
    left = [peer for peer in RING.voters if peer != lost]
    lone.learn(replace(RING.with_voters(left).marked(lost, MemberState.LOST), epoch=9))
    assert type(reply(lone.after(UPKEEP_SECONDS))) is m.StatusReply


def test_a_second_call_ends_the_first() -> None:
    lone = recovering()
    assert reply(ask(lone, 6)).detail == "another recovery has begun"


def test_it_ends_if_no_record_is_chosen() -> None:
    lone = recovering()
    for peer in lone.peers:
        lone.step(e.PeerDown(peer))
    lone.state.up.discard(lone.me)
    assert no_reply(lone.after(UPKEEP_SECONDS)), "a voter may return"
    assert "have not chosen the record" in reply(lone.after(CHOICE_SECONDS)).detail


def test_the_member_that_decides_refuses() -> None:
    lone = recovering()
    asked = only(m.ManageRequest, lone.after(UPKEEP_SECONDS))
    refusal = m.Refused(asked.id, m.RefusedReason.NOT_READY, "closing")
    assert reply(lone.receive(RING.voters[0], refusal)).detail == "closing"
    assert encode(RING) == encode(lone.state.topology)
