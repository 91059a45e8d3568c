"""The owners of an atomic key change while a request is under way."""

from __future__ import annotations

from functools import partial

import pytest

from dynamokv.protocol import effects as e
from dynamokv.wire import atomic
from dynamokv.wire import messages as m
from dynamokv.wire.atomic import Claim, Propose
from dynamokv.wire.keys import atomic_name, partition_of
from dynamokv.wire.messages import FailedCode
from tests.protocol.atomic.coordinating import Coordinator, claim_in, done_in
from tests.protocol.atomic.requests import increment, write
from tests.protocol.lone import failed, no_reply, of, sent
from tests.protocol.membership.changing_ring import SECONDS, ChangingRing
from tests.ring.records import owned_by, renewed


def test_a_proposal_that_starts_again_is_recognised() -> None:
    """The owners changed while it was under way. It is applied once."""
    one = Coordinator()
    one.put(increment(1))
    proposal = sent(Propose, one.ask(increment(1)))[one.peers[0]]
    one.durable()
    effects = one.refresh(one.peers[0], proposal.id, renewed(one.topology))
    claim = claim_in(effects)
    one.durable()
    again = sent(Propose, one.agree(claim.id))[one.peers[0]]
    one.durable()
    assert done_in(one.accept(again.id)).content == atomic.integer(2)
    assert one.held().content == atomic.integer(2)


def test_while_a_key_moves_old_and_new_owners_decide() -> None:
    """Each group alone could decide something else: those that have not heard of the move, and
    those for which it has ended."""
    one = Coordinator(count=5)
    old = [owner for owner in one.owners_of(one.name_) if owner != one.me]
    new = [peer for peer in one.peers if peer not in old]
    partition = partition_of(one.key)
    targets = {partition: (one.me, *new)}
    one.learn(one.topology.begun(targets).joint([partition]))
    claims = sent(Claim, one.ask(write()))
    one.durable()
    asked_of_old, asked_of_new = ([it for it in claims if it in group] for group in (old, new))
    id = next(iter(claims.values())).id
    assert sent(Propose, one.receive(asked_of_old[0], m.Same(id))) == {}
    proposals = sent(Propose, one.receive(asked_of_new[0], m.Same(id)))
    assert set(proposals) == {*old, *new}
    one.durable()
    id = proposals[old[0]].id
    assert [no_reply(one.receive(owner, m.Replicated(id))) for owner in old] == [True, True]
    assert done_in(one.receive(new[0], m.Replicated(id))).applied


def test_one_that_lost_the_key_hands_the_request_back() -> None:
    for proposed, code in ((False, FailedCode.REGROUP), (True, FailedCode.REPEAT)):
        one = Coordinator()
        if proposed:
            one.put()
        one.ask(write())
        id = next(iter(of(e.Send, one.last))).message.id
        effects = one.refresh(one.peers[0], id, owned_by(one.topology, *one.peers))
        assert failed(effects) == code


@pytest.mark.unmeasured
def test_writes_go_on_while_a_second_member_copies_its_share() -> None:
    """It was the first owner of some keys before it had all its partitions, and refused to
    coordinate them. With no third owner to ask, their writes failed until the copy had ended."""
    ring = ChangingRing(1)
    (first,), early = ring.members, 0
    newcomer = ring.start("n2")
    for turn in range(3000):
        if newcomer.ready:
            break
        early += newcomer.state.topology is not None and newcomer.state.owns_data
        ticket = first.request(write(names=[atomic_name(b"", f"key {turn}".encode())]))
        ring.cluster.run_until(partial(first.replies.__contains__, ticket), SECONDS)
        assert type(first.replies[ticket]) is not m.Failed, first.replies[ticket]
        ring.cluster.run(0.005)
    assert newcomer.ready
    assert early
