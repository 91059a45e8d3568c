"""One member's part in a change of ``n``: it asks, waits, and never undoes a later change."""

from dataclasses import replace

import pytest

from dynamokv.limits import UPKEEP_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.plans import with_level
from dynamokv.ring.record_codec import encode
from dynamokv.ring.room import MemberRoom
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from tests.protocol.single_node import SingleNode, no_reply, only, reply, sent
from tests.ring import rings
from tests.ring.records import ring_record, with_all_voters

EARLIER = with_all_voters(ring_record(5, partitions=8))
RING = with_level(EARLIER)
LEADER = RING.voters[0]
TICKET = 5


def member(*, leads=False, record=RING):
    number = next(n for n in range(5) if (rings.node_id(n) == LEADER) == leads)
    lone = SingleNode(number=number, topology=record)
    lone.state.peers.slow.clear()
    return lone


def request(n, since=RING.epoch):
    return m.ManageRequest(7, 0, 2000, m.Management.CHANGE_N, [str(n), str(since)])


def call(lone, n, since=RING.epoch):
    return lone.step(e.Manage(TICKET, request(n, since)))


def learn(lone, record):
    """The effects of this record, and of the tick after it."""
    return lone.receive(LEADER, m.Announce(encode(record))) + lone.after(UPKEEP_SECONDS)


def fill(lone):
    """Each member has room for its present partitions only."""
    held = {
        it: frozenset(p for p, owners in enumerate(RING.owners) if it in owners)
        for it in RING.region_of
    }
    rooms = {it: MemberRoom(1000 * len(its), 1100 * len(its), its) for it, its in held.items()}
    lone.node.life.changes.rooms.known = rooms


def test_it_asks_until_the_record_has_n_and_waits_until_the_owners_match():
    lone = member()
    asked = sent(m.WantN, call(lone, 9))
    assert [*asked] == [LEADER]
    assert sent(m.WantN, lone.after(UPKEEP_SECONDS)) == asked
    assert no_reply(lone.receive(LEADER, m.TopologyReply(asked[LEADER].id, encode(RING))))
    effects = learn(lone, raised := RING.with_n(9))
    assert no_reply(effects)
    assert not sent(m.WantN, effects)
    everywhere = replace(raised.batched(), owners=(tuple(RING.region_of),) * 8)
    assert type(reply(learn(lone, everywhere))) is m.StatusReply


def test_the_level_is_asked_for_only_if_n_has_to_change():
    assert codec.decode(reply(call(member(record=EARLIER), 3)).document) == {}
    assert codec.decode(reply(call(member(record=EARLIER), 4)).document) == {"needs_level": 18}


@pytest.mark.parametrize("n", ["", "x", "0", "10", "9" * 5000])
def test_a_bad_n_is_refused(n):
    assert reply(call(member(), n)).code == m.FailedCode.USAGE


def test_a_call_that_is_overtaken_fails_also_when_it_is_repeated():
    lone = member()
    call(lone, 4)
    learn(lone, raised := RING.with_n(4))
    assert "called off" in reply(learn(lone, back := raised.with_n(3))).detail
    assert "called off" in reply(call(lone, 4)).detail
    assert sent(m.WantN, call(lone, 4, back.epoch)), "a new call"


def test_a_member_that_is_behind_the_caller_waits():
    lone = member()
    effects = call(lone, 3, RING.epoch + 1)
    assert no_reply(effects)
    assert not sent(m.WantN, effects)


def test_the_leader_refuses_a_request_from_before_a_later_change():
    leader = member(leads=True)
    peer = leader.peers[0]
    leader.learn(raised := RING.with_n(4), peer)
    leader.learn(back := raised.with_n(3), peer)
    wanted = leader.node.life.changes.wanted
    leader.receive(b"stranger", m.WantN(1, 4, back.epoch))
    leader.receive(peer, m.WantN(1, 4, back.epoch + 1))
    assert not wanted
    ask = leader.node.life.manager.change_of_n.on_request
    ask(peer, m.WantN(2, 4, RING.epoch))
    ask(peer, m.WantN(3, 5, back.epoch))
    (stale,), (fresh,) = (it.steps for it in wanted.values())
    assert fresh(back).n == 5
    for step, record in ((stale, back), (fresh, back.with_n(2))):
        with pytest.raises(ValueError, match="called off"):
            step(record)


def test_a_refusal_of_the_leader_reaches_the_caller():
    lone = member()
    asked = only(m.WantN, call(lone, 4))
    refusal = m.JoinAnswer(asked.id, m.JoinReason.REFUSED, "no")
    assert reply(lone.receive(LEADER, refusal)).detail == "no"
    assert not sent(m.WantN, lone.after(UPKEEP_SECONDS))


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

    fill(lone := member(record=EARLIER))
    assert "lacks about" in reply(call(lone, 5)).detail, "before the level rises"
    assert "lacks about" in reply(manage(m.Management.LEAVE, lone.me.hex())).detail
    plan = codec.decode(reply(manage(m.Management.PLAN_WITH_OPTIONS, "", "", "=5")).document)
    assert (plan["bytes"], plan["fits"], len(plan["lacking_bytes"])) == (16_000, False, 5)
    assert "needs_level" in codec.decode(reply(call(lone, 2)).document)
    assert sent(m.ChangeRequest, manage(m.Management.LEAVE_IF_SPARE, lone.me.hex()))


def test_a_request_for_which_the_leader_is_not_ready_is_repeated():
    lone = member()
    asked = only(m.WantN, call(lone, 4))
    assert no_reply(lone.receive(LEADER, m.Refused(asked.id, m.RefusedReason.NOT_READY, "")))
    assert only(m.WantN, lone.after(UPKEEP_SECONDS)).n == 4
