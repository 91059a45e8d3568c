"""A write in one round trip, among three members whose messages and disks are moved by hand."""

from __future__ import annotations

from collections import Counter
from itertools import permutations
from random import Random

import pytest

from dynamokv.limits import UPKEEP_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.fast_path.submitted import OWN_DISK_SECONDS, FastSubmission
from dynamokv.records.keys import LEASE_BUCKET, atomic_name, partition_of
from dynamokv.records.registers import latest
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import Accept, AtomicBatch, Nack, decode_outcome, encode_call
from dynamokv.wire.messages.read_leases import DropCopies, LeaseRequest, PartialLeaseRequest
from dynamokv.wire.messages.submissions import Submit, SubmittedAccept
from tests.protocol.extensions.paxos import requests
from tests.protocol.single_node import SingleNode


class Trio:
    """``coordinator`` knows the keys ``names``, and the application calls ``caller``.

    Attributes:
        frames: under way, as sender, receiver and message.
        delivered: the types of the messages so far.
    """

    def __init__(self, **settings):
        self.members = [SingleNode(number=number, **settings) for number in range(3)]
        self.coordinator, self.caller, self.third = self.members
        for number, member in enumerate(self.members):
            member.state.dots.actor = b"actor %2d" % number
            member.state.peers.slow.clear()
        self.frames, self.replies, self.delivered = [], {}, Counter()
        self.tickets = 0
        self.names = [*self._names(b"")[:3], *self._names(LEASE_BUCKET.encode())[:2]]
        for name in self.names:
            first = requests.write(atomic.integer(0), names=[name], token=b"the first write.")
            self.call(first, self.coordinator)
        self.delivered.clear()

    def _names(self, bucket):
        state, names = self.coordinator.state, (atomic_name(bucket, b"%d" % n) for n in range(99))
        first = {
            name: state.ring.owners[partition_of(state.ring.locate(name)[0])][0] for name in names
        }
        return [name for name in first if first[name] == state.node_id]

    def take(self, member, effects):
        by_id = {it.me: it for it in self.members}
        for effect in effects:
            if type(effect) is e.Send:
                self.frames.append((member, by_id[effect.peer], effect.message))
            elif type(effect) is e.Reply:
                assert effect.ticket not in self.replies
                self.replies[effect.ticket] = effect.message

    def begin(self, request=None, at=None):
        self.tickets += 1
        at, request = at or self.caller, request or requests.write(names=self.names[:1])
        self.take(at, at.step(e.Request(self.tickets, request._replace(version=1))))

    def propose(self, request=None, *, is_late=False):
        """Begin a write, and let the coordinator decide it. Returns its id. ``is_late``: the
        general path takes it over at the caller's member."""
        self.begin(request)
        id = self.frames[-1][2].id
        if is_late:
            self.caller.node.pending.full_operation(id)
        self.deliver(self.caller, self.coordinator)
        return id

    def deliver(self, sender, receiver):
        for frame in [it for it in self.frames if it[:2] == (sender, receiver)]:
            self.frames.remove(frame)
            self.delivered[type(frame[2])] += 1
            self.take(receiver, receiver.receive(sender.me, frame[2]))

    def lose(self, sender, receiver):
        self.frames = [it for it in self.frames if it[:2] != (sender, receiver)]

    def store(self, member, failing=""):
        """It gets the coordinator's messages, writes, and the caller's member gets its answer."""
        self.deliver(self.coordinator, member)
        self.take(member, member.durable(failing=failing))
        self.deliver(member, self.caller)

    def settle(self):
        while True:
            for member in self.members:
                self.take(member, member.durable())
            if not self.frames:
                return
            self.deliver(*self.frames[0][:2])

    def call(self, request, at=None):
        self.begin(request, at)
        self.settle()
        return self.reply

    def tell_caller(self, sender, message):
        self.take(self.caller, self.caller.receive(sender.me, message))

    @property
    def reply(self):
        return self.replies.get(self.tickets)

    def records(self):
        keys = [self.caller.state.ring.locate(name)[0] for name in self.names]
        return [[member.store.rows.get(key) for key in keys] for member in self.members]

    def credit_taken(self):
        return [
            it.state.load.credit.outstanding(peer)[0] for it in self.members for peer in it.peers
        ]


def batch_of(*calls):
    return AtomicBatch(0, 0, 5000, [it.names[0] for it in calls], [*map(encode_call, calls)])


def test_the_answer_does_not_return_through_the_coordinator():
    trio = Trio()
    done = trio.call(requests.write(b"\0new", names=trio.names[:1]))
    assert (done.applied, done.content) == (True, b"\0new")
    assert trio.delivered == {Submit: 1, SubmittedAccept: 2, m.Replicated: 2}
    assert {latest(held[0]).version for held in trio.records()} == {done.version}
    assert not any(trio.credit_taken())
    assert not any(it.node.pending.operations for it in trio.members)


def drawn_call(random, names, versions):
    name = random.choice(names)
    fields = {"names": [name], "ttl_ms": random.choice((0, 0, 9000)), "token": random.randbytes(16)}
    return random.choice(
        (
            *[requests.write(atomic.integer(random.randrange(9)), **fields)] * 3,
            *[requests.increment(2, **fields)] * 3,
            requests.write(b"\0text", expected=versions.get(name, 0), **fields),
            *(requests.delete(**fields), requests.touch(**fields), requests.read(names=[name])),
        )
    )


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(10))
def test_both_paths_give_the_same_records_and_answers(seed):
    random, versions, fast, general = Random(seed), {}, Trio(), Trio(fast_path=False)
    for _ in range(60):
        calls = [drawn_call(random, fast.names, versions) for _ in range(random.choice((1, 1, 3)))]
        request = calls[0] if len(calls) == 1 else batch_of(*calls)
        at = random.choice((0, 1, 1, 2))
        reply = fast.call(request, fast.members[at])
        assert reply == general.call(request, general.members[at])
        assert fast.records() == general.records()
        if type(reply) is m.AtomicDone:
            versions[request.names[0]] = reply.version
    assert fast.delivered[SubmittedAccept] > 10
    assert not general.delivered[Submit]
    assert not any(fast.credit_taken())


def test_a_batch_that_the_coordinator_answers_survives_an_owner_that_cannot_store_it():
    trio = Trio()
    trio.begin(batch_of(*[requests.write(names=[it]) for it in trio.names[:3]]), trio.coordinator)
    trio.store(trio.third, failing="broken")
    trio.deliver(trio.third, trio.coordinator)
    trio.settle()
    assert [decode_outcome(0, it).applied for it in trio.reply.outcomes] == [True] * 3
    assert trio.records()[0] == trio.records()[1]


@pytest.mark.parametrize("at", ["coordinator", "caller"])
@pytest.mark.parametrize("budget_ms", [300, 1700, 2300, 5000])
def test_a_write_needs_no_timer_until_it_is_late_and_then_ends_at_its_deadline(at, budget_ms):
    trio = Trio()
    member = getattr(trio, at)
    clock, pending = member.state.clock, member.node.pending
    deadline = clock.monotonic() + budget_ms / 1000
    trio.begin(requests.write(names=trio.names[:1], budget_ms=budget_ms), member)
    assert (pending.next_deadline() == deadline) == (budget_ms < 2000)
    while trio.reply is None:
        member.wait(min(UPKEEP_SECONDS, pending.next_deadline() - clock.monotonic() + 1e-6))
        trio.take(member, pending.tick(clock.monotonic()))
        assert clock.monotonic() < deadline + 0.001
    assert clock.monotonic() >= deadline
    assert trio.reply.code == m.FailedCode.INDETERMINATE


def test_a_write_that_leaves_the_fast_path_early_keeps_its_deadline():
    trio = Trio()
    deadline = trio.caller.state.clock.monotonic() + 5
    trio.begin()
    trio.caller.step(e.PeerDown(trio.third.me))
    assert trio.caller.node.pending.next_deadline() == deadline


@pytest.mark.parametrize("order", [*permutations(["coordinator", "caller", "third"])])
def test_only_a_write_that_outruns_the_callers_disk_leaves_the_fast_path(order):
    trio, kinds = Trio(), set()
    trio.propose()
    trio.deliver(trio.coordinator, trio.caller)
    trio.caller.state.leases.copies.reset(frozenset(range(8)))
    for name in order:
        trio.store(getattr(trio, name))
        kinds.update(map(type, trio.caller.node.pending.operations.values()))
    assert trio.reply.applied
    assert (kinds == {FastSubmission}) == (order[-1] != "caller")


def test_calls_of_one_key_in_a_batch_build_on_each_other():
    trio = Trio()
    done = trio.call(batch_of(*[requests.increment(1, names=trio.names[:1]) for _ in range(3)]))
    assert [atomic.integer_in(decode_outcome(0, it).content) for it in done.outcomes] == [1, 2, 3]
    assert trio.delivered[SubmittedAccept] == 2


@pytest.mark.slow
def test_an_abandoned_lock_is_taken_in_a_batch_with_one_that_is_held():
    """Deciding the batch before its prepare would reset the abandoned lock's expiry timer."""
    trio = Trio()
    abandoned, held = ({"names": [name]} for name in trio.names[-2:])
    trio.call(requests.write(ttl_ms=2000, **abandoned))
    trio.call(requests.write(ttl_ms=9000, **held))
    trio.coordinator.wait(3)
    attempts = [requests.write(ttl_ms=2000, expected=0, **lock) for lock in (abandoned, held)]
    done = trio.call(batch_of(*attempts))
    assert [decode_outcome(0, it).applied for it in done.outcomes] == [True, False]


def test_a_batch_that_is_not_submitted_takes_the_general_path():
    trio = Trio(one_round_trip=False)
    assert trio.call(batch_of(*[requests.write(names=[it]) for it in trio.names[:3]])).outcomes
    assert trio.delivered[AtomicBatch] == 1


def test_a_coordinator_that_is_not_steady_answers_itself():
    trio = Trio()
    trio.coordinator.node.router.uses_fast_path = False
    assert trio.call(requests.write(names=trio.names[:1])).applied
    assert trio.delivered[m.AtomicDone] == 1


def test_a_coordinator_whose_frames_are_late_takes_the_general_path():
    trio = Trio()
    trio.coordinator.state.load.queue_delay.late_since = trio.coordinator.state.clock.monotonic()
    assert trio.call(requests.write(names=trio.names[:1])).applied
    assert not trio.delivered[SubmittedAccept]


def test_a_write_for_a_silent_coordinator_goes_to_the_next_owner():
    trio = Trio()
    trio.begin()
    trio.frames.clear()
    trio.caller.wait(1)
    trio.begin()
    assert trio.frames
    assert not any(type(message) is Submit for _, _, message in trio.frames)


def test_a_read_of_an_unreadable_copy_leaves_the_fast_path():
    trio = Trio()
    disk, name = trio.coordinator.store.disk, trio.names[0]
    disk.quarantines = False
    disk.damaged.add(trio.coordinator.state.ring.locate(name)[0])
    assert type(trio.call(requests.read(names=[name]), trio.coordinator)) is m.Failed


def test_a_submission_that_arrives_twice_is_decided_once():
    trio = Trio()
    trio.begin()
    trio.frames *= 2
    trio.settle()
    assert trio.delivered[SubmittedAccept] == 2


@pytest.mark.parametrize("is_late", [False, True])
def test_a_majority_without_the_coordinator_is_not_enough(is_late):
    trio = Trio()
    trio.propose(is_late=is_late)
    trio.store(trio.caller)
    trio.store(trio.third)
    assert trio.reply is None
    trio.store(trio.coordinator)
    assert trio.reply.applied


@pytest.mark.parametrize("other", ["caller", "third"])
@pytest.mark.parametrize("is_late", [False, True])
def test_the_coordinator_and_any_other_owner_are_enough(other, is_late):
    trio = Trio()
    trio.propose(is_late=is_late)
    trio.store(trio.coordinator)
    trio.tell_caller(trio.coordinator, m.Replicated(*trio.caller.node.pending.operations))
    assert trio.reply is None
    trio.store(getattr(trio, other))
    assert trio.reply.applied


def test_the_caller_repeats_a_write_that_the_coordinator_cannot_store():
    trio = Trio()
    request = requests.increment(1, names=trio.names[:1])
    trio.propose(request)
    trio.store(trio.coordinator, failing="broken")
    assert trio.reply.code == m.FailedCode.REPEAT
    assert not trio.coordinator.state.health.writable
    trio.settle()
    done = trio.call(request._replace(again=True))
    assert atomic.integer_in(done.content) == 1


def test_the_caller_repeats_a_write_that_only_the_coordinator_has():
    trio = Trio()
    trio.propose()
    trio.store(trio.coordinator)
    trio.store(trio.caller, failing="broken")
    assert trio.reply is None
    trio.store(trio.third, failing="broken")
    assert trio.reply.code == m.FailedCode.REPEAT


def test_the_caller_repeats_a_write_whose_proposal_it_has_missed():
    trio = Trio()
    trio.propose()
    trio.lose(trio.coordinator, trio.caller)
    trio.store(trio.coordinator)
    assert trio.reply.code == m.FailedCode.REPEAT


def test_the_caller_repeats_a_write_of_which_only_the_third_owner_tells():
    trio = Trio()
    trio.propose()
    trio.store(trio.third)
    assert trio.reply is None
    trio.take(trio.caller, trio.caller.node.pending.tick(trio.caller.state.clock.monotonic() + 1))
    assert trio.reply.code == m.FailedCode.REPEAT


def test_the_caller_repeats_a_write_that_is_outbid():
    trio = Trio()
    trio.tell_caller(trio.third, Nack(trio.propose(), atomic.highest_ballot(1, 9)))
    assert trio.reply.code == m.FailedCode.REPEAT


@pytest.mark.parametrize("is_proposed", [False, True])
def test_a_write_whose_coordinator_is_lost_is_marked_as_a_repetition(is_proposed):
    trio = Trio()
    trio.propose()
    if is_proposed:
        trio.deliver(trio.coordinator, trio.caller)
    trio.take(trio.caller, trio.caller.step(e.PeerDown(trio.coordinator.me)))
    if is_proposed:
        assert trio.reply.code == m.FailedCode.REPEAT
    else:
        assert trio.frames[-1][1] is trio.third
        assert trio.frames[-1][2].again


def test_a_refusal_after_the_proposal_does_not_mean_that_nothing_was_applied():
    trio = Trio()
    id = trio.propose()
    trio.deliver(trio.coordinator, trio.caller)
    trio.tell_caller(trio.coordinator, m.Refused.closing(id))
    assert trio.reply.code == m.FailedCode.REPEAT


def restarts(trio, sender, id):
    """The messages of the caller's member, when it hears of other owners."""
    trio.frames.clear()
    trio.caller.state.ring.epoch += 1
    trio.tell_caller(sender, m.Refresh(id, trio.caller.state.ring.epoch))
    return [message for _, _, message in trio.frames]


def test_later_owners_at_the_third_owner_begin_no_second_first_attempt():
    trio = Trio()
    assert not restarts(trio, trio.third, trio.propose())
    assert trio.reply is None


def test_later_owners_at_the_coordinator_begin_the_write_again_unless_it_was_proposed():
    trio = Trio()
    trio.begin()
    [request] = restarts(trio, trio.coordinator, trio.frames[0][2].id)
    assert type(request) is m.AtomicRequest
    trio = Trio()
    id = trio.propose()
    trio.deliver(trio.coordinator, trio.caller)
    assert not restarts(trio, trio.coordinator, id)
    assert trio.reply.code == m.FailedCode.REPEAT


def test_a_slow_write_is_waited_for_and_its_lost_proposal_is_sent_again():
    trio = Trio()
    trio.propose()
    trio.lose(trio.coordinator, trio.third)
    trio.store(trio.coordinator)
    for _ in range(2):
        trio.take(trio.caller, trio.caller.node.retransmission.upkeep(0.0))
    assert [(to, type(message)) for _, to, message in trio.frames] == [(trio.third, Accept)]
    trio.deliver(trio.caller, trio.third)
    trio.store(trio.third)
    assert trio.reply.applied


@pytest.mark.parametrize("fast_path", [True, False])
def test_a_forwarded_read_that_is_lost_is_sent_again(fast_path):
    lone = SingleNode(4, fast_path=fast_path)
    lone.state.peers.slow.clear()
    names = (atomic_name(b"", b"%d" % n) for n in range(99))
    name = next(it for it in names if not lone.state.ring.owns(it))
    [first] = lone.step(e.Request(1, requests.read(names=[name])._replace(version=1)))
    assert not lone.node.retransmission.upkeep(0.0)
    [again] = lone.node.retransmission.upkeep(0.0)
    assert (again.peer, again.message.id) == (first.peer, first.message.id)


@pytest.mark.parametrize("is_proposed", [False, True])
def test_a_write_without_answers_ends_at_its_deadline(is_proposed):
    trio = Trio()
    trio.propose()
    if is_proposed:
        trio.deliver(trio.coordinator, trio.caller)
    trio.take(trio.caller, trio.caller.node.pending.tick(trio.caller.state.clock.monotonic() + 6))
    assert trio.reply.code == m.FailedCode.INDETERMINATE


def test_an_owner_that_lags_runs_out_of_the_credit_of_the_callers_member():
    trio = Trio(credit_messages=2)
    for _ in range(2):
        trio.propose()
        trio.store(trio.coordinator)
        trio.store(trio.caller)
    trio.caller.node.fast_path.healthy_others.clear()
    trio.begin()
    assert type(trio.frames[-1][2]) is m.AtomicRequest


def test_an_owner_that_has_missed_a_proposal_stays_the_coordinator_of_its_own_keys():
    trio = Trio()
    trio.propose()
    trio.lose(trio.coordinator, trio.third)
    trio.settle()
    trio.caller.wait(1)
    state = trio.caller.state
    assert not state.load.credit.is_silent(trio.third.me, state.clock.monotonic())


def test_an_owner_that_is_down_is_not_waited_for():
    trio = Trio()
    trio.propose()
    trio.caller.step(e.PeerDown(trio.third.me))
    trio.store(trio.coordinator)
    trio.store(trio.caller, failing="broken")
    assert trio.reply.code == m.FailedCode.REPEAT
    assert not any(trio.credit_taken())


def test_a_proposal_waits_until_its_sender_has_been_heard_as_a_witness():
    trio = Trio()
    trio.third.state.peers.unheard.add(trio.coordinator.me)
    trio.propose()
    trio.store(trio.third)
    assert trio.records()[2] == trio.records()[1]


def test_a_proposal_counts_with_the_delay_of_its_own_frame():
    trio = Trio()
    delay = trio.third.state.load.queue_delay
    for peer, sent_ms in ((trio.caller.me, 0), (trio.coordinator.me, 9000)):
        delay.stamped(peer, 1, 0, 0.0)
        delay.stamped(peer, 1, sent_ms, 9.0)
    trio.call(requests.write(names=trio.names[:1]))
    assert trio.records()[2] == trio.records()[0]


def test_a_call_that_was_cancelled_is_still_stored():
    trio = Trio()
    trio.propose()
    trio.caller.step(e.Forget(trio.tickets))
    trio.settle()
    assert trio.reply is None
    assert trio.records()[1] == trio.records()[0]


# --- read leases; tests/simulation/schedules/test_round_trips.py has the whole schedules ----------


def grant(grantor, holder, kind=LeaseRequest, *more):
    grantor.receive(holder.me, kind(7, 1, grantor.state.ring.epoch, 500, *more))
    grantor.durable()


@pytest.mark.parametrize("failing", ["", "broken"])
@pytest.mark.parametrize("is_late", [False, True])
def test_the_callers_member_waits_for_a_holder(failing, is_late):
    trio = Trio(read_lease=0.5)
    grant(trio.caller, trio.third)
    trio.propose(is_late=is_late)
    if failing:
        trio.store(trio.third, failing)
    trio.store(trio.coordinator)
    trio.store(trio.caller)
    assert trio.reply is None
    assert any(type(it[2]) is DropCopies for it in trio.frames) == bool(failing)
    trio.settle()
    assert trio.reply.applied


@pytest.mark.parametrize("is_late", [False, True])
def test_a_lock_waits_for_no_holder(is_late):
    trio = Trio(read_lease=0.5)
    grant(trio.caller, trio.third)
    trio.propose(requests.write(names=trio.names[-1:]), is_late=is_late)
    trio.store(trio.coordinator)
    trio.store(trio.caller)
    assert trio.reply.applied


@pytest.mark.slow
def test_the_coordinator_waits_for_a_holder_that_goes_without_the_callers_member():
    trio = Trio(read_lease=0.5)
    grant(trio.coordinator, trio.third, PartialLeaseRequest, [trio.caller.me])
    trio.propose()
    trio.store(trio.coordinator)
    trio.store(trio.caller)
    assert trio.reply is None
    trio.settle()
    assert trio.reply.applied
    assert trio.delivered[DropCopies] == 1


def test_a_holder_does_not_wait_long_for_its_own_disk_after_a_slow_coordinator():
    trio = Trio(read_lease=0.5)
    trio.caller.state.leases.copies.reset(frozenset(range(8)))
    trio.propose()
    trio.store(trio.third)
    trio.deliver(trio.coordinator, trio.caller)
    trio.caller.wait(2)
    trio.take(trio.caller, trio.caller.node.pending.tick(trio.caller.state.clock.monotonic()))
    trio.store(trio.coordinator)
    trio.take(trio.caller, trio.caller.after(OWN_DISK_SECONDS))
    assert trio.reply.applied


@pytest.mark.parametrize("is_slow", [False, True])
def test_a_holder_waits_a_moment_for_its_own_disk_and_then_drops_its_copy(is_slow):
    trio = Trio(read_lease=0.5)
    copies = trio.caller.state.leases.copies
    copies.reset(frozenset(range(8)))
    trio.propose()
    trio.store(trio.coordinator)
    trio.store(trio.third)
    assert trio.reply is None
    if is_slow:
        trio.take(trio.caller, trio.caller.after(OWN_DISK_SECONDS))
    else:
        trio.store(trio.caller)
    assert trio.reply.applied
    assert bool(copies.settled.missed) == is_slow
