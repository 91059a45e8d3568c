"""A coordinator whose majority is far prepares its partitions before they are written."""

from itertools import count

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.paxos import lookahead
from dynamokv.protocol.extensions.paxos.partition_prepare import RETRY_SECONDS
from dynamokv.records.keys import atomic_name, partition_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import Nack, Prepare
from tests.protocol.extensions.paxos.coordinating import OTHER
from tests.protocol.extensions.paxos.requests import write
from tests.protocol.extensions.paxos.test_partition_prepare import FIVE, PartitionPreparer
from tests.protocol.open_calls import awaited
from tests.protocol.single_node import of, only, sent
from tests.ring.records import ring_record, with_all_voters

ROUND_TRIP = 0.15


class FarCoordinator(PartitionPreparer):
    """``others``: the partitions that it leads, without that of its key."""

    def __init__(self, **options):
        super().__init__(**options)
        for peer in self.peers:
            self.state.round_trips.measure(peer, ROUND_TRIP)
        led = {at for at, owners in enumerate(self.state.ring.owners) if owners[0] == self.me}
        self.others = led - {self.partition}

    def prepares_in(self, effects):
        """By partition."""
        prepares = [it.message for it in of(e.Send, effects) if type(it.message) is Prepare]
        return {partition_of(it.keys[0]): it for it in prepares}

    def look_ahead(self):
        """Returns the prepares that follow that of a write. Its own promises are not durable
        yet."""
        self.next_key()
        prepare = self.prepares_in(self.ask(write()))[self.partition]
        self.durable()
        self.wait(ROUND_TRIP)
        return self.prepares_in(self.agree(prepare.id))

    def any_prepare(self):
        return self.look_ahead()[min(self.others)]


def test_only_the_first_owner_of_a_partition_prepares_it_ahead():
    one = FarCoordinator()
    assert one.look_ahead().keys() == one.others != set()


def test_a_coordinator_whose_majority_is_near_prepares_nothing_ahead():
    one = FarCoordinator()
    one.state.round_trips.measure(one.peers[0], 0.001)
    assert not one.look_ahead()


class NearCoordinator(FarCoordinator):
    def __init__(self):
        super().__init__(topology=with_all_voters(ring_record(3, n=3, partitions=64)))
        for peer in self.peers:
            self.state.round_trips.measure(peer, 0.001)
        self.others.add(self.partition)

    def create_key_in_next_partition(self):
        """Returns the partitions that it then prepares ahead."""
        self.partition = self.others.pop()
        names = (atomic_name(b"", b"new %d" % number) for number in count())
        self.names = (it for it in names if partition_of(self.row_of(it)) == self.partition)
        return self.prepares_in(self.prepare_new_key()).keys()


def test_new_keys_in_enough_partitions_have_all_others_prepared_together():
    """After ``create_index``, hundreds of writes paid a Prepare for each of their entries."""
    one = NearCoordinator()
    for _ in range(lookahead.COLD_PARTITIONS_MIN - 1):
        assert not one.create_key_in_next_partition()
    assert one.create_key_in_next_partition() == one.others != set()


def test_new_keys_under_an_earlier_topology_do_not_count():
    one = NearCoordinator()
    for _ in range(lookahead.COLD_PARTITIONS_MIN - 1):
        one.create_key_in_next_partition()
    one.state.ring.version += 1
    assert not one.create_key_in_next_partition()


def test_a_far_prepare_of_a_key_that_exists_begins_the_partition_prepare_too():
    one = FarCoordinator()
    one.store.rows[one.key] = FIVE
    prepare = one.prepares_in(one.ask(write()))[one.partition]
    one.durable()
    one.wait(ROUND_TRIP)
    assert [*only(m.Scan, one.agree(prepare.id)).partitions] == [one.partition]


def test_the_partition_prepare_waits_for_a_majority():
    one = FarCoordinator()
    prepare = one.any_prepare()
    assert not sent(m.Scan, one.durable())
    assert not one.receive(one.peers[0], m.Refused(prepare.id, 0, "damaged"))
    ((peer, scan),) = sent(m.Scan, one.agree(prepare.id, 1)).items()
    assert (peer, [*scan.partitions]) == (one.peers[1], [min(one.others)])


def test_the_partition_prepare_waits_until_the_coordinators_own_promise_is_durable():
    one = FarCoordinator()
    prepare = one.any_prepare()
    assert not one.agree(prepare.id, 0) + one.agree(prepare.id, 1)
    assert sent(m.Scan, one.durable())


def test_a_prepare_that_gets_a_nack_is_made_again_above_that_ballot_in_the_next_round():
    one = FarCoordinator()
    prepare, higher = one.any_prepare(), atomic.ballot_of(1, 9, OTHER)
    for peer in one.peers:
        one.receive(peer, Nack(prepare.id, higher))
    assert prepare.id not in awaited(one.state)
    assert not one.look_ahead()
    one.wait(RETRY_SECONDS)
    assert one.any_prepare().ballot > higher


def test_prepares_without_answers_are_replaced_and_do_not_pile_up():
    one = FarCoordinator()
    first = one.look_ahead()
    one.wait(RETRY_SECONDS)
    assert one.look_ahead().keys() == first.keys()
    assert awaited(one.state).isdisjoint(it.id for it in first.values())


@pytest.mark.parametrize("is_won", [True, False])
def test_the_next_partition_is_prepared_when_a_prepare_ends(monkeypatch, is_won):
    monkeypatch.setattr(lookahead, "PREPARES_MAX", 1)
    one = FarCoordinator(partitions=16)
    one.state.peers.up.discard(one.peers[1])
    [prepare] = one.look_ahead().values()
    one.durable()
    answer = m.DigestMatch(prepare.id) if is_won else m.Refused(prepare.id, 0, "damaged")
    [following] = one.prepares_in(one.receive(one.peers[0], answer))
    assert following in one.others - {partition_of(prepare.keys[0])}
