"""The first write of an atomic key needs no prepare once its partition is scanned."""

from collections import Counter
from itertools import count

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.paxos import partition_prepare
from dynamokv.protocol.extensions.paxos.operation import RIVAL_SECONDS
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, partition_of, partition_range
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import (
    Accept,
    AcceptAll,
    AtomicBatch,
    Nack,
    Prepare,
    PrepareAll,
    Promise,
    encode_call,
)
from dynamokv.wire.messages.submissions import SubmittedAccept
from tests.protocol.extensions.paxos.coordinating import (
    OTHER,
    Coordinator,
    done_in,
    elsewhere,
    prepare_in,
)
from tests.protocol.extensions.paxos.requests import delete, increment, read, touch, write
from tests.protocol.single_node import NOW, no_reply, of, only, sent

EARLIER = atomic.ballot_of(1, 1, bytes(8))
FIVE = elsewhere(EARLIER, atomic.integer(5))


class PartitionPreparer(Coordinator):
    """A coordinator that goes from one key of a partition to the next."""

    def __init__(self, **options):
        super().__init__(**options)
        self.partition = partition_of(self.key)
        names = (atomic_name(b"", b"new %d" % number) for number in count())
        self.names = (it for it in names if partition_of(self.row_of(it)) == self.partition)

    def row_of(self, name):
        return self.state.ring.locate(name)[0]

    def next_key(self):
        self.name_ = next(self.names)
        self.key = self.row_of(self.name_)

    def prepare_new_key(self):
        """Returns the effects of the promise that completes a majority. Goes on to another key."""
        self.next_key()
        prepares = sent(Prepare, self.ask(write()))
        self.durable()
        for peer in self.peers[: len(self.peers) // 2]:
            effects = self.receive(peer, m.DigestMatch(next(iter(prepares.values())).id))
        self.durable()
        self.next_key()
        return effects

    def begin(self):
        return only(m.Scan, self.prepare_new_key())

    def show(self, scan, rows=None, following=None, peer=0):
        """An owner answers with a page, by default its last one."""
        rows, following = rows or {}, following or partition_range(self.partition)[1]
        heads = [records.without_values(record) if record else b"?" for record in rows.values()]
        return self.receive(self.peers[peer], m.Scanned(scan.id, following, list(rows), heads))

    def finish(self, scan, rows=None, peer=0):
        return self.agree(only(PrepareAll, self.show(scan, rows, peer=peer)).id, peer)

    def proposes_at_once(self, request=None):
        effects = self.ask(request or increment(1))
        assert bool(sent(Accept, effects)) != bool(sent(Prepare, effects))
        return bool(sent(Accept, effects))

    def ask_all(self, *requests):
        """Each request is for the next key."""
        names = [self.name_, *(next(self.names) for _ in requests[1:])]
        batch = AtomicBatch(0, 0, 1_000, names, list(map(encode_call, requests)))
        return self.step(e.Request(1, batch))


def scanned():
    one = PartitionPreparer()
    one.finish(one.begin())
    return one


FIRST_WRITES = {
    "incr": lambda node, key: node.atomic("calls").incr(key, ttl=60) == 1,
    "add": lambda node, key: node.atomic("names").add(key, "Ada"),
    "put": lambda node, key: node.atomic("stock").put(key, 3),
    "lock": lambda node, key: node.lock(key).acquire(blocking=False),
}


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("members", [1, 2, 3, 5])
def test_a_first_write_takes_one_round_trip(members):
    questions = Counter()

    def watch(process, event, effects):
        questions.update({type(effect.message) for effect in of(e.Send, effects)})

    with Ring(members, n=members, partitions=8) as ring:
        for number in range(60):
            ring[0].atomic("warm").incr(f"key {number}")
        ring.advance(0.1)
        ring.cluster.watchers.append(watch)
        for name, call in FIRST_WRITES.items():
            questions.clear()
            assert all(call(ring[number % members], f"key {number}") for number in range(10))
            rounds = [questions[kind] for kind in (Prepare, PrepareAll, m.Scan, Accept)]
            rounds[-1] += questions[SubmittedAccept]
            assert rounds == [0, 0, 0, 10 if members > 1 else 0], name


def test_a_partition_prepare_lists_the_atomic_keys_of_the_owner_that_promised():
    one = PartitionPreparer()
    effects = one.prepare_new_key()
    ((peer, scan),) = sent(m.Scan, effects).items()
    assert (peer, scan.own, list(scan.partitions)) == (one.peers[0], True, [one.partition])
    assert one.row_of(b"\x7f")[2:] < scan.start[2:] < one.key[2:]
    confirmation = only(PrepareAll, one.show(scan))
    assert confirmation.ballots == [sent(Accept, effects)[peer].ballot]


def test_a_key_is_not_new_before_the_list_is_confirmed():
    one = PartitionPreparer()
    scan = one.begin()
    assert not one.proposes_at_once()
    confirmation = only(PrepareAll, one.show(scan))
    assert not one.proposes_at_once()
    one.agree(confirmation.id)
    assert one.proposes_at_once()


def test_the_list_of_an_owner_that_lost_something_does_not_count():
    one = PartitionPreparer()
    confirmation = only(PrepareAll, one.show(one.begin()))
    one.receive(one.peers[0], m.Refused(confirmation.id, m.RefusedReason.DIFFERS, "restarted"))
    assert not one.proposes_at_once()


def test_a_value_that_the_coordinator_missed_is_built_upon():
    one = PartitionPreparer()
    scan = one.begin()
    one.finish(scan, {one.key: FIVE})
    ((peer, prepare),) = sent(Prepare, one.ask(increment(1))).items()
    one.receive(peer, Promise(prepare.id, [FIVE]))
    assert one.held().content == atomic.integer(6)
    one.next_key()
    assert one.proposes_at_once()


def test_a_value_of_an_earlier_ballot_needs_no_prepare_if_no_owner_has_a_later_one():
    one = PartitionPreparer()
    scan = one.begin()
    one.store.rows[one.key] = FIVE
    assert not one.proposes_at_once()
    one.finish(scan, {one.key: FIVE})
    proposal = sent(Accept, one.ask(increment(1)))[one.peers[0]]
    one.durable()
    assert done_in(one.accept(proposal.id)).content == atomic.integer(6)


def test_a_value_of_an_earlier_ballot_is_prepared_if_an_owner_has_a_later_one():
    one = PartitionPreparer()
    scan = one.begin()
    one.store.rows[one.key] = FIVE
    one.finish(scan, {one.key: elsewhere(EARLIER, atomic.integer(6), NOW + 1)})
    assert not one.proposes_at_once()


def test_a_partition_prepare_does_not_cover_a_value_of_a_later_ballot():
    """Repair has brought it. The fast path would answer from it under a ballot that has ended."""
    one = scanned()
    one.store.rows[one.key] = elsewhere(atomic.ballot_of(1, 9, OTHER), atomic.integer(5))
    assert not one.proposes_at_once()


@pytest.mark.parametrize(("listed_time", "is_new"), [(NOW, True), (NOW + 1, False)])
def test_a_collected_key_is_new_unless_an_owner_had_a_later_version(listed_time, is_new):
    one = PartitionPreparer()
    scan = one.begin()
    one.hold(elsewhere(EARLIER, b""), one.name_)
    one.finish(scan, {one.key: elsewhere(EARLIER, b"", listed_time)})
    del one.store.rows[one.key]
    assert one.proposes_at_once() is is_new


@pytest.mark.parametrize("listed", [FIVE, b""], ids=["own row damaged", "malformed record"])
def test_a_key_that_cannot_be_compared_is_not_new(listed):
    one = PartitionPreparer()
    scan = one.begin()
    one.hold(FIVE, one.name_)
    one.store.disk.damaged = {one.key} if listed else set()
    one.finish(scan, {one.key: listed})
    one.store.disk.damaged.clear()
    del one.store.rows[one.key]
    assert not one.proposes_at_once()


def test_all_pages_of_all_owners_of_the_majority_count():
    one = PartitionPreparer(count=5, n=5)
    scan = one.begin()
    second_page = only(m.Scan, one.show(scan, following=one.key))
    assert second_page.start == one.key
    ((peer, of_second_owner),) = sent(m.Scan, one.finish(second_page)).items()
    assert (peer, of_second_owner.start) == (one.peers[1], scan.start)
    assert not one.proposes_at_once()
    one.finish(of_second_owner, {one.key: FIVE}, peer=1)
    assert not one.proposes_at_once()
    one.next_key()
    assert one.proposes_at_once()


def test_while_a_partition_moves_old_and_new_owners_are_scanned():
    one = PartitionPreparer(count=5)
    old = [owner for owner in one.owners_of(one.name_) if owner != one.me]
    new = [peer for peer in one.peers if peer not in old]
    one.learn(one.topology.begun({one.partition: (one.me, *new)}).joint([one.partition]))
    prepare = prepare_in(one.ask(write()))
    one.durable()
    one.receive(old[0], m.DigestMatch(prepare.id))
    effects = one.receive(new[0], m.DigestMatch(prepare.id))
    for owner in (old[0], new[0]):
        effects = one.finish(sent(m.Scan, effects)[owner], peer=one.peers.index(owner))
    one.next_key()
    assert one.proposes_at_once()


TERM_ENDS = {
    "another coordinator": lambda one: one.receive(
        one.peers[1], Prepare(1, 1, 1_000, atomic.ballot_of(1, 9, OTHER), [one.key], [0])
    ),
    "a refused write": lambda one: one.state.proposer.retire_ballots(),
    "a lost row": lambda one: one.state.acceptor.on_data_loss(NOW),
    "a move": lambda one: one.learn(
        one.topology.begun({one.partition: (one.me, one.peers[0])}).joint([one.partition])
    ),
}


@pytest.mark.parametrize("cause", TERM_ENDS)
def test_a_partition_prepare_ends_with_its_ballot(cause):
    one = scanned()
    TERM_ENDS[cause](one)
    assert not one.proposes_at_once()
    one.finish(one.begin())
    assert one.proposes_at_once()


def test_a_first_increment_under_a_preempted_ballot_counts_once_on_the_rivals_value():
    one = scanned()
    proposal = sent(Accept, one.ask(increment(1)))[one.peers[0]]
    one.durable()
    rival = atomic.next_ballot(1, proposal.ballot, OTHER)
    assert no_reply(one.receive(one.peers[0], Nack(proposal.id, rival)))
    prepare = prepare_in(one.after(RIVAL_SECONDS))
    one.durable()
    found = Promise(prepare.id, [elsewhere(rival, atomic.integer(5))])
    proposal = sent(Accept, one.receive(one.peers[0], found))[one.peers[0]]
    one.durable()
    assert done_in(one.accept(proposal.id)).content == atomic.integer(6)


def test_a_repeated_first_increment_counts_once():
    one, request = scanned(), increment(1)
    assert one.proposes_at_once(request)
    one.durable()
    ((peer, prepare),) = sent(Prepare, one.ask(request._replace(again=True))).items()
    assert done_in(one.receive(peer, m.DigestMatch(prepare.id))).content == atomic.integer(1)


@pytest.mark.parametrize("request_", [read(), delete(), touch(), write(expected=7)])
def test_a_request_that_changes_nothing_is_prepared(request_):
    assert not scanned().proposes_at_once(request_)


def test_a_batch_of_new_keys_is_proposed_at_once():
    one = scanned()
    assert len(sent(AcceptAll, one.ask_all(increment(1), write(expected=0)))) == 2


def test_a_batch_with_a_missed_key_is_prepared():
    one = PartitionPreparer()
    scan = one.begin()
    one.finish(scan, {one.key: FIVE})
    assert len(only(PrepareAll, one.ask_all(increment(1), increment(1))).keys) == 2


def test_only_a_write_begins_a_partition_prepare_also_in_a_batch():
    one = PartitionPreparer()
    prepare = prepare_in(one.ask(read()))
    one.durable()
    assert not sent(m.Scan, one.agree(prepare.id))
    ((peer, prepare),) = sent(PrepareAll, one.ask_all(read(), increment(1))).items()
    assert set(sent(m.Scan, one.receive(peer, m.DigestMatch(prepare.id)))) == {peer}


FAILURES = {
    "no answer": lambda one, scan: [],
    "another owner answers": lambda one, scan: one.show(scan, peer=1),
    "a refusal": lambda one, scan: one.receive(one.peers[0], m.Refused(scan.id, 0, "damaged")),
    "no progress": lambda one, scan: one.show(scan, following=scan.start),
    "too many missed keys": lambda one, scan: one.show(
        scan, {one.key + b"%d" % number: FIVE for number in range(partition_prepare.MISSED_MAX + 1)}
    ),
}


@pytest.mark.parametrize("failure", FAILURES)
def test_a_failed_partition_prepare_is_repeated_after_a_pause(failure):
    one = PartitionPreparer()
    first = one.begin()
    assert FAILURES[failure](one, first) == []
    assert not sent(m.Scan, one.prepare_new_key())
    one.after(partition_prepare.RETRY_SECONDS)
    second = one.begin()
    assert one.show(first) == []
    one.finish(second)
    assert one.proposes_at_once()


@pytest.mark.slow
def test_a_slow_answer_counts_unless_another_attempt_has_begun():
    one = PartitionPreparer()
    scan = one.begin()
    one.after(partition_prepare.RETRY_SECONDS)
    one.finish(scan)
    assert one.proposes_at_once()


def test_a_partition_prepare_waits_for_the_background_rate():
    one = PartitionPreparer()
    rate = one.state.load.background_rate
    rate.spend(one.state.clock.monotonic(), round(rate.bytes_per_second))
    assert not sent(m.Scan, one.prepare_new_key())
    one.wait(1)
    one.finish(one.begin())
    assert one.proposes_at_once()
