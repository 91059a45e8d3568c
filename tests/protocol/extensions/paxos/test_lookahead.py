"""A coordinator whose majority is far claims and surveys its partitions before they are written."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.paxos import lookahead
from dynamokv.protocol.extensions.paxos.partition_prepare import RETRY_SECONDS
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import Nack, Prepare
from dynamokv.wire.stored.keys import partition_of
from tests.protocol.extensions.paxos.coordinating import OTHER
from tests.protocol.extensions.paxos.requests import write
from tests.protocol.extensions.paxos.test_partition_prepare import FIVE, Surveyor
from tests.protocol.open_calls import awaited
from tests.protocol.single_node import of, only, sent

ROUND_TRIP = 0.15


class FarCoordinator(Surveyor):
    """``others``: the partitions that it leads, without that of its key."""

    def __init__(self, **options):
        super().__init__(**options)
        for peer in self.peers:
            self.state.round_trips.measure(peer, ROUND_TRIP)
        led = {at for at, owners in enumerate(self.state.ring.owners) if owners[0] == self.me}
        self.others = led - {self.partition}

    def claims_in(self, effects):
        """By partition."""
        claims = [it.message for it in of(e.Send, effects) if type(it.message) is Prepare]
        return {partition_of(it.keys[0]): it for it in claims}

    def look_ahead(self):
        """Returns the claims that follow that of a write. Its own promises are not durable yet."""
        self.next_key()
        claim = self.claims_in(self.ask(write()))[self.partition]
        self.durable()
        self.wait(ROUND_TRIP)
        return self.claims_in(self.agree(claim.id))

    def any_claim(self):
        return self.look_ahead()[min(self.others)]


def test_only_the_first_owner_of_a_partition_claims_it_ahead():
    one = FarCoordinator()
    assert one.look_ahead().keys() == one.others != set()


def test_a_coordinator_whose_majority_is_near_claims_nothing_ahead():
    one = FarCoordinator()
    one.state.round_trips.measure(one.peers[0], 0.001)
    assert not one.look_ahead()


def test_a_far_claim_of_a_key_that_exists_begins_the_survey_too():
    one = FarCoordinator()
    one.store.rows[one.key] = FIVE
    claim = one.claims_in(one.ask(write()))[one.partition]
    one.durable()
    one.wait(ROUND_TRIP)
    assert [*only(m.Scan, one.agree(claim.id)).partitions] == [one.partition]


def test_the_survey_waits_for_a_majority():
    one = FarCoordinator()
    claim = one.any_claim()
    assert not sent(m.Scan, one.durable())
    assert not one.receive(one.peers[0], m.Refused(claim.id, 0, "damaged"))
    ((peer, scan),) = sent(m.Scan, one.agree(claim.id, 1)).items()
    assert (peer, [*scan.partitions]) == (one.peers[1], [min(one.others)])


def test_the_survey_waits_until_the_coordinators_own_promise_is_durable():
    one = FarCoordinator()
    claim = one.any_claim()
    assert not one.agree(claim.id, 0) + one.agree(claim.id, 1)
    assert sent(m.Scan, one.durable())


def test_a_claim_that_is_outbid_is_made_again_above_that_ballot_in_the_next_round():
    one = FarCoordinator()
    claim, higher = one.any_claim(), atomic.ballot_of(1, 9, OTHER)
    for peer in one.peers:
        one.receive(peer, Nack(claim.id, higher))
    assert claim.id not in awaited(one.state)
    assert not one.look_ahead()
    one.wait(RETRY_SECONDS)
    assert one.any_claim().ballot > higher


def test_claims_without_answers_are_replaced_and_do_not_pile_up():
    one = FarCoordinator()
    first = one.look_ahead()
    one.wait(RETRY_SECONDS)
    assert one.look_ahead().keys() == first.keys()
    assert awaited(one.state).isdisjoint(it.id for it in first.values())


@pytest.mark.parametrize("is_won", [True, False])
def test_the_next_partition_is_claimed_when_a_claim_ends(monkeypatch, is_won):
    monkeypatch.setattr(lookahead, "CLAIMS_MAX", 1)
    one = FarCoordinator(partitions=16)
    one.state.peers.up.discard(one.peers[1])
    [claim] = one.look_ahead().values()
    one.durable()
    answer = m.DigestMatch(claim.id) if is_won else m.Refused(claim.id, 0, "damaged")
    [following] = one.claims_in(one.receive(one.peers[0], answer))
    assert following in one.others - {partition_of(claim.keys[0])}
