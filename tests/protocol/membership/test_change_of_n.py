"""One member's part in a change of ``n``: it asks, waits, and never undoes a later change."""

from dataclasses import replace

import pytest

from dynamokv.limits import UPKEEP_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.ring.record_codec import encode
from dynamokv.ring.room import MemberRoom
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages.votes import RingAccepted, RingPrepare, RingPromise
from tests.protocol.single_node import SingleNode, no_reply, only, reply, sent
from tests.ring import rings
from tests.ring.records import ring_record, with_all_voters

RING = with_all_voters(ring_record(5, partitions=8))
LEADER = RING.voters[0]
TICKET = 5
VERDICTS = RING.with_n(2), RING.batched(), RING.needing(RING.level).needing(RING.level)
"""Another ``n``, the same one, and a record after one that is missed."""


def member(*, leads=False, record=RING, **options):
    number = next(n for n in range(5) if (rings.node_id(n) == LEADER) == leads)
    lone = SingleNode(number=number, topology=record, **options)
    lone.state.peers.slow.clear()
    return lone


def request(n, since=RING.epoch):
    return m.ManageRequest(7, 0, 2000, m.Management.CHANGE_N, [str(n), str(since)])


def call(lone, n, since=RING.epoch):
    return lone.step(e.Manage(TICKET, request(n, since)))


def learn(lone, record):
    """The effects of this record, and of the tick after it."""
    return lone.receive(LEADER, m.Announce(encode(record))) + lone.after(UPKEEP_SECONDS)


def grant(lone, effects, record):
    """The leader grants the request among these effects, with this record."""
    answer = m.TopologyReply(only(m.WantN, effects).id, encode(record))
    return lone.receive(LEADER, answer) + lone.after(0)


def refuse(lone, effects):
    refusal = m.JoinAnswer(only(m.WantN, effects).id, m.JoinReason.REFUSED, "no")
    return lone.receive(LEADER, refusal)


def fill(lone):
    """Each member has room for its present partitions only."""
    held = {
        it: frozenset(p for p, owners in enumerate(RING.owners) if it in owners)
        for it in RING.region_of
    }
    rooms = {it: MemberRoom(1000 * len(its), 1100 * len(its), its) for it, its in held.items()}
    lone.node.life.changes.rooms.known = rooms


def test_it_asks_until_the_leader_grants_n_and_waits_until_the_owners_match():
    lone = member()
    asked = call(lone, 9)
    assert [*sent(m.WantN, asked)] == [LEADER]
    assert sent(m.WantN, lone.after(UPKEEP_SECONDS)) == sent(m.WantN, asked)
    effects = grant(lone, asked, raised := RING.with_n(9))
    assert no_reply(effects)
    assert not sent(m.WantN, effects)
    everywhere = replace(raised.batched(), owners=(tuple(RING.region_of),) * 8)
    assert type(reply(learn(lone, everywhere))) is m.StatusReply


def test_the_present_n_needs_the_leaders_grant():
    lone = member()
    asked = call(lone, 3)
    assert no_reply(asked + learn(lone, RING.batched())), "that record may be outdated too"
    assert codec.decode(reply(grant(lone, asked, RING.batched())).document) == {}


def test_no_leader_is_asked_while_too_few_voters_are_up():
    lone = member()
    for peer in {*lone.peers} - {LEADER}:
        lone.step(e.PeerDown(peer))
    assert not sent(m.WantN, call(lone, 3))


@pytest.mark.parametrize("n", ["", "x", "0", "10", "9" * 5000])
def test_a_bad_n_is_refused(n):
    assert reply(call(member(), n)).code == m.FailedCode.USAGE


def test_a_granted_call_fails_if_n_changes_before_the_owners_match():
    lone = member()
    grant(lone, call(lone, 4), raised := RING.with_n(4))
    assert "called off" in reply(learn(lone, raised.with_n(3))).detail


def test_a_call_names_the_present_epoch_while_it_cannot_be_overtaken():
    lone = member()
    call(lone, 4)
    effects = learn(lone, later := RING.needing(RING.level))
    assert only(m.WantN, effects).since == later.epoch
    assert no_reply(refuse(lone, effects)), "the leader has only missed a record"


@pytest.mark.parametrize("later", VERDICTS)
def test_a_call_that_may_be_overtaken_fails_unless_the_leader_knows_better(later):
    lone = member()
    call(lone, 4)
    effects = learn(lone, later)
    assert only(m.WantN, effects).since == RING.epoch
    assert reply(refuse(lone, effects)).detail == "no"
    assert not sent(m.WantN, lone.after(UPKEEP_SECONDS))


def test_a_member_that_is_behind_the_caller_waits():
    lone = member()
    assert no_reply(call(lone, 10, RING.epoch + 1))


@pytest.mark.parametrize("later", VERDICTS)
def test_the_leader_refuses_a_request_from_before_a_later_call(later):
    leader = member(leads=True)
    peer = leader.peers[0]
    leader.learn(later, peer)
    wanted = leader.node.life.changes.wanted
    leader.receive(b"stranger", m.WantN(1, 4, later.epoch))
    leader.receive(peer, m.WantN(1, 4, later.epoch + 1))
    assert not wanted
    ask = leader.node.life.manager.change_of_n.on_request
    ask(peer, m.WantN(2, 4, RING.epoch))
    ask(peer, m.WantN(3, 5, later.epoch))
    (stale,), (fresh,) = (it.steps for it in wanted.values())
    assert fresh(later).n == 5
    for step, record in ((stale, later), (fresh, later.with_n(1))):
        with pytest.raises(ValueError, match="called off"):
            step(record)


def choose(leader, accepted=None):
    """The other voters choose the leader's next record, or one that they have ``accepted``."""
    effects = leader.after(UPKEEP_SECONDS) + leader.durable()
    epoch, ballot = sent(RingPrepare, effects)[leader.peers[0]]
    found = (b"\0", codec.encode(encode(accepted))) if accepted else (b"", b"")
    for vote in RingPromise(epoch, ballot, *found), RingAccepted(epoch, ballot):
        effects = [it for peer in leader.peers for it in leader.receive(peer, vote)]
        effects += leader.durable()
    return effects


def test_calls_share_a_record_that_the_leader_has_made_for_them_and_repeats_need_none():
    leader, want = member(leads=True), m.WantN(1, 3, RING.epoch)
    for peer in leader.peers:
        leader.receive(peer, want)
    assert not sent(m.TopologyReply, choose(leader, RING.batched())), "it may be an old one"
    assert [*sent(m.TopologyReply, choose(leader))] == leader.peers
    effects = leader.receive(leader.peers[0], want) + leader.after(UPKEEP_SECONDS)
    assert only(m.TopologyReply, effects).id == want.id
    assert not sent(RingPrepare, effects + leader.durable())


def test_the_present_n_is_not_granted_over_a_change_that_a_voter_has_accepted():
    leader = member(leads=True)
    call(leader, 3)
    assert no_reply(choose(leader, RING.with_n(1)))
    assert "called off" in reply(leader.after(UPKEEP_SECONDS) + leader.after(1)).detail


def test_a_call_for_which_nobody_waits_is_not_repeated():
    lone = member()
    call(lone, 4)
    lone.step(e.Forget(TICKET))
    assert sent(m.WantN, lone.receive(b"client", request(4)))
    lone.after(3)
    assert not sent(m.WantN, lone.after(UPKEEP_SECONDS))


def test_a_member_that_is_cut_off_sends_a_client_elsewhere():
    lone = member()
    for peer in lone.peers:
        lone.step(e.PeerDown(peer))
    assert only(m.Refused, lone.receive(b"client", request(4)))


def test_a_raise_or_a_leave_that_cannot_fit_is_refused_and_planned_so():
    def manage(action, *words):
        return lone.step(e.Manage(TICKET, m.ManageRequest(0, 0, 0, action, [*words])))

    fill(lone := member())
    assert "lacks about" in reply(call(lone, 5)).detail
    assert "lacks about" in reply(manage(m.Management.LEAVE, lone.me.hex())).detail
    plan = codec.decode(reply(manage(m.Management.PLAN, "", "", "=5")).document)
    assert (plan["bytes"], plan["fits"], len(plan["lacking_bytes"])) == (16_000, False, 5)
    assert sent(m.WantN, call(lone, 2))
    assert sent(m.ChangeRequest, manage(m.Management.LEAVE_IF_SPARE, lone.me.hex()))


def test_a_request_for_which_the_leader_is_not_ready_is_repeated():
    lone = member()
    asked = only(m.WantN, call(lone, 4))
    assert no_reply(lone.receive(LEADER, m.Refused(asked.id, m.RefusedReason.NOT_READY, "")))
    assert only(m.WantN, lone.after(UPKEEP_SECONDS)).n == 4
