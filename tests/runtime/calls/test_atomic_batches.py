"""An atomic batch goes to each coordinator in groups, is retried so, and keeps its place."""

from concurrent.futures import Future
from dataclasses import replace
from math import ceil
from random import Random

import pytest

from dynamokv import ClosedError, limits
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.protocol.coordinator.retries import Retries
from dynamokv.records.keys import atomic_name
from dynamokv.ring.record import BASE_LEVEL
from dynamokv.runtime.calls.atomic_batches import RETRY_PARTS
from dynamokv.runtime.calls.write_order import CANCELLED_SECONDS
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode, atomic
from tests.protocol.extensions.paxos.requests import delete, read
from tests.runtime.calls.test_write_order import DONE, Sender

OUTCOME = atomic.encode_outcome(*DONE[1:])


class BatchSender(Sender):
    def keys(self, count):
        """Keys with the same coordinator."""
        state, keys = self.lone.state, (b"%d" % n for n in range(10 * count + 50))
        owner = state.ring.owners[0][0]
        return [it for it in keys if first_owner(state, atomic_name(b"", it)) == owner][:count]

    def batch(self, number, keys, like=None, budget_ms=5000):
        call, future = atomic.encode_call((like or delete())._replace(ttl_ms=number)), Future()
        names = [atomic_name(b"", key) for key in keys]
        request = m.AtomicBatch(0, 0, budget_ms, names, [call] * len(keys))
        future.ticket = self.calls.submit(request, future)
        return future

    def sizes(self):
        return [*map(len, self.in_flight())]

    def reply(self, outcomes):
        del self.sent[ticket := next(iter(self.sent))]
        self.calls.on_reply(ticket, m.AtomicBatchDone(0, outcomes))

    def answer_all(self):
        calls = []
        while self.in_flight():
            calls += self.answer()
        return calls


@pytest.fixture
def sender():
    return BatchSender()


def test_each_coordinator_gets_one_group_at_a_time(sender):
    future = sender.batch(1, [b"%d" % n for n in range(3000)])
    assert sender.sizes() == [limits.BATCH_GROUP_ITEMS] * 3
    for request in sender.sent.values():
        assert len({first_owner(sender.lone.state, name) for name in request.names}) == 1
    assert len(sender.answer_all()) == 3000
    assert future.result(0).outcomes == [OUTCOME] * 3000


def test_an_owner_reads_the_keys_of_all_coordinators_together(sender):
    sender.batch(1, [b"%d" % n for n in range(30)], read())
    assert sender.sizes() == [30]


@pytest.mark.parametrize("code", [FailedCode.REGROUP, FailedCode.REPEAT])
def test_a_failed_group_is_retried_in_groups_after_a_key_of_each_partition(sender, code):
    future = sender.batch(1, keys := sender.keys(400))
    [group] = sender.sent.values()
    sender.answer(code)
    partitions_of = sender.lone.state.ring.partitions_of
    alone = [name for request in sender.sent.values() for name in request.names]
    assert sorted(partitions_of(alone)) == sorted({*partitions_of(group.names)})
    calls = [call for _ in [*sender.sent] for call in sender.answer()]
    assert sender.sizes()[0] > 1
    calls += sender.answer_all()
    assert [call.again for call in calls] == [code is FailedCode.REPEAT] * len(keys)
    assert future.result(0).outcomes == [OUTCOME] * len(keys)


def test_a_group_is_split_only_when_it_fails_again(sender):
    sender.batch(1, sender.keys(400))
    [before] = sender.sizes()
    for parts in 1, RETRY_PARTS:
        sender.answer(FailedCode.REGROUP)
        alone = sum(len(sender.answer()) for _ in [*sender.sent])
        assert sender.sizes() == [min(before - alone, ceil(before / parts))]
        before -= alone


def test_no_batch_has_a_retry_while_members_of_the_previous_release_may_serve_it(sender):
    ring = sender.lone.state.ring
    ring.topology = replace(ring.topology, level=BASE_LEVEL)
    sender.batch(1, sender.keys(100))
    sender.answer(FailedCode.REPEAT)
    assert sender.sizes() == [1] * 100
    assert all(request.again for request in sender.sent.values())


def test_a_failure_after_a_lost_attempt_leaves_the_outcome_open(sender):
    future = sender.batch(1, sender.keys(3))
    sender.answer(FailedCode.REPEAT)
    while sender.in_flight():
        sender.answer(FailedCode.UNAVAILABLE)
    assert [it.code for it in future.result(0).outcomes] == [FailedCode.INDETERMINATE] * 3


def test_a_group_that_a_busy_member_refuses_waits_until_the_deadline(sender):
    """Large batches raised ``Overloaded`` on a busy machine."""
    patient = sender.batch(1, keys := sender.keys(10))
    for _ in range(20):
        sender.answer(FailedCode.OVERLOADED)
        assert not sender.sent
        sender.run(1.1 * limits.QUEUE_SECONDS)
    sender.answer()
    assert patient.result(0).outcomes == [OUTCOME] * 10
    hasty = sender.batch(2, keys, budget_ms=100)
    sender.answer(FailedCode.OVERLOADED)
    assert {it.code for it in hasty.result(0).outcomes} == {FailedCode.OVERLOADED}


def test_groups_are_not_sent_after_the_deadline(sender):
    future = sender.batch(1, sender.keys(limits.BATCH_GROUP_ITEMS + 2))
    sender.run(5)
    sender.answer()
    late = [it.code for it in future.result(0).outcomes if it != OUTCOME]
    assert (late, sender.sent) == ([FailedCode.OVERLOADED] * 2, {})


def test_a_read_of_large_values_goes_on_in_small_groups_and_ends_early(sender):
    future, large = sender.batch(1, sender.keys(50), read()), OUTCOME + bytes(limits.MiB)
    sender.reply([large] * 4)
    while sizes := sender.sizes():
        assert sizes == [4]
        sender.reply([large] * 4)
    assert sorted(future.result(0).outcomes) == [b""] * 34 + [large] * 16


def test_a_call_that_its_batch_leaves_out_goes_alone_before_later_writes(sender):
    future = sender.batch(1, keys := sender.keys(2))
    [group] = sender.sent.values()
    for key in keys:
        sender.write(2, key)
    sender.reply([atomic.ALONE, OUTCOME])
    calls = [call.ttl_ms for call in sender.answer_all() if call.names == group.names[:1]]
    assert (calls, future.result(0).outcomes) == ([1, 2], [OUTCOME] * 2)


@pytest.mark.parametrize("seed", range(5))
def test_the_order_of_batches_and_single_writes_survives_failures(seed, sender):
    random, applied, futures, keys = Random(seed), {}, [], [b"%d" % n for n in range(40)]
    codes = None, None, None, FailedCode.REGROUP, FailedCode.REPEAT
    while len(futures) < 30 or sender.run(0.01) or sender.in_flight():
        if len(futures) < 30:
            futures.append(sender.batch(len(futures), random.sample(keys, 12)))
            futures.append(sender.write(len(futures), random.choice(keys)))
        for _ in range(random.randrange(8)):
            if sender.in_flight():
                code = random.choice(codes)
                for call in sender.answer(code, random.choice([*sender.sent])) * (code is None):
                    applied.setdefault(call.names[0], []).append(call.ttl_ms)
    assert all(future.result(0).outcomes == [OUTCOME] * 12 for future in futures[::2])
    assert sum(map(len, applied.values())) == 15 * 13
    assert all(numbers == sorted(set(numbers)) for numbers in applied.values())
    order = sender.calls._write_order
    assert not any([order._lines, order._claimed, sender.calls._atomic_batches._batches])


@pytest.mark.parametrize("is_answered", [True, False])
def test_a_cancelled_batch_sends_no_more_and_holds_up_only_what_it_has_sent(sender, is_answered):
    future = sender.batch(1, keys := sender.keys(limits.BATCH_GROUP_ITEMS + 1))
    [group] = sender.sent.values()
    [unsent] = [key for key in keys if atomic_name(b"", key) not in group.names]
    sender.write(2, next(key for key in keys if key != unsent))
    sender.write(3, unsent)
    sender.calls.forget(future.ticket)
    assert sender.in_flight()[1:] == [[3]]
    if is_answered:
        sender.answer(FailedCode.REGROUP)
    else:
        sender.run(CANCELLED_SECONDS)
    assert (sender.in_flight(), future.done()) == ([[3], [2]], False)


@pytest.mark.parametrize("is_pausing", [True, False])
def test_closing_ends_a_batch(sender, is_pausing):
    future = sender.batch(1, sender.keys(limits.BATCH_GROUP_ITEMS + 1))
    if is_pausing:
        sender.answer(FailedCode.OVERLOADED)
    sender.calls.close()
    assert type(future.exception(0)) is ClosedError


def test_a_member_that_joins_again_goes_on_with_a_batch_in_its_order():
    sender = BatchSender(restart_seconds=10)
    future = sender.batch(1, keys := sender.keys(limits.BATCH_GROUP_ITEMS + 2))
    sender.write(2, keys[0])
    sender.answer(FailedCode.OVERLOADED)
    sender.perform, sender.call_later = list, lambda seconds, *_: Timer(sender.time() + seconds)
    state = sender.lone.state
    sender.calls.hold(Retries(state)).pass_to((successor := BatchSender()).calls)
    name = atomic_name(b"", keys[0])
    assert [call.ttl_ms for call in successor.answer_all() if call.names == [name]] == [1, 2]
    assert future.result(0).outcomes == [OUTCOME] * len(keys)


class Timer:
    def __init__(self, due):
        self.when, self.cancel = lambda: due, lambda: None
