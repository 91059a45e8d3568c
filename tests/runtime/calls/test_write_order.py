"""The atomic writes of one key take effect in the order of their calls."""

from concurrent.futures import Future
from random import Random

import pytest

from dynamokv import ClosedError, limits
from dynamokv.records.keys import atomic_name
from dynamokv.runtime.calls.pending import Calls
from dynamokv.runtime.calls.write_order import CANCELLED_SECONDS, WRITES_MAX
from dynamokv.testing.simulation.process import SimulatedTimer
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from tests.protocol.extensions.paxos.requests import delete, increment, write
from tests.protocol.single_node import SingleNode

DONE = m.AtomicDone(0, True, 1, b"", 0)


class Sender:
    """The calls of a process, with their loop and executor. ``sent`` has the open requests."""

    def __init__(self, **settings):
        self.lone, self.sent, self.timers = SingleNode(**settings), {}, []
        self.time, self.request = self.lone.state.clock.monotonic, self.sent.__setitem__
        self.calls = Calls(self, self.lone.state, self, self.flush, self.flush)

    def flush(self):
        pass

    def step(self, forget):
        self.sent.pop(forget.ticket, None)

    def call_at(self, at, action, context=None):
        self.timers.append((at, timer := SimulatedTimer(action)))
        return timer

    def call_soon(self, action):
        self.call_at(0, action)

    call_soon_threadsafe = call_soon

    def run(self, seconds=0):
        self.lone.after(seconds)
        while due := [it for it in self.timers if it[0] <= self.time()]:
            self.timers.remove(first := min(due, key=lambda it: it[0]))
            first[1].fire()
        self.calls.end_round()

    def write(self, number, key=b"key", budget_ms=5000, like=None):
        """Its number travels as its time to live."""
        names, future = [atomic_name(b"", key)], Future()
        request = (like or delete())._replace(names=names, ttl_ms=number, budget_ms=budget_ms)
        future.ticket = self.calls.submit(request, future)
        return future

    def in_flight(self):
        self.run()
        return [[call.ttl_ms for call in atomic.calls_of(it)] for it in self.sent.values()]

    def answer(self, code=None, ticket=None):
        request = self.sent.pop(ticket := ticket or next(iter(self.sent)))
        reply = DONE if code is None else m.Failed.because(0, code, "no")
        if code is None and type(request) is m.AtomicBatch:
            reply = m.AtomicBatchDone(0, [atomic.encode_outcome(*DONE[1:])] * len(request.calls))
        self.calls.on_reply(ticket, reply)
        self.run()
        return atomic.calls_of(request)


@pytest.fixture
def sender():
    return Sender()


@pytest.mark.parametrize("seed", range(5))
def test_the_order_survives_timeouts_that_differ_and_repetitions(seed, sender):
    """A put and a later delete were in different batches, and the key kept its value."""
    random, applied, futures = Random(seed), {}, []
    while len(futures) < 100 or sender.in_flight():
        for _ in range(random.randrange(4) * (len(futures) < 100)):
            key, budget_ms = b"%d" % random.randrange(6), random.choice((20_000, 30_000))
            futures.append(sender.write(len(futures), key, budget_ms))
        if sender.in_flight():
            code = random.choice((None, None, m.FailedCode.REGROUP, m.FailedCode.REPEAT))
            for call in sender.answer(code, random.choice([*sender.sent])) * (code is None):
                applied.setdefault(call.names[0], []).append(call.ttl_ms)
    assert all(future.result(0).applied for future in futures)
    assert all(numbers == sorted(set(numbers)) for numbers in applied.values())
    assert not sender.calls._write_order._lines


def test_writes_that_have_waited_share_a_request(sender):
    for number in range(100):
        sender.write(number)
    sender.answer()
    assert sender.in_flight() == [[*range(1, WRITES_MAX + 1)]]


@pytest.mark.parametrize(
    ("requests", "shared"),
    [
        ([delete(), delete(), write()], [1, 2]),
        ([write(expected=0), write(expected=0), delete()], [1, 2]),
        ([write(), delete(), write()], [1, 2]),
        ([write(expected=5), delete(expected=6), write(), delete()], [1, 2, 3, 4]),
    ],
)
def test_a_batch_ends_before_a_write_that_could_undo_a_refusal(requests, shared, sender):
    """A delete found no value. Its batch was repeated, and it removed the value of a later put."""
    for number, request in enumerate([write(), *requests]):
        sender.write(number, like=request)
    sender.answer()
    assert sender.in_flight() == [shared]


def test_increments_of_a_failed_batch_are_repeated_at_once_and_stay_uncertain(sender):
    futures = [sender.write(number, like=increment(1)) for number in range(3)]
    sender.write(3)
    sender.answer()
    sender.answer(m.FailedCode.REPEAT)
    assert sender.in_flight() == [[1], [2]]
    assert sender.answer(m.FailedCode.UNAVAILABLE)[0].again
    assert futures[1].result(0).code == m.FailedCode.INDETERMINATE
    assert sender.in_flight() == [[2]]


def test_repetitions_may_be_answered_at_once(sender):
    futures = [sender.write(number, like=increment(1)) for number in range(3)]
    sender.answer()
    sender.request = lambda ticket, _: sender.calls.on_reply(ticket, DONE)
    sender.answer(m.FailedCode.REPEAT)
    assert all(future.result(0).applied for future in futures)


@pytest.mark.parametrize("is_answered", [True, False])
def test_a_cancelled_write_is_awaited_if_it_was_sent_and_otherwise_dropped(is_answered, sender):
    for future in sender.write(0), sender.write(1), sender.write(2, b"in an open batch"):
        sender.calls.forget(future.ticket)
    sender.write(3)
    assert sender.in_flight() == [[0]]
    _ = sender.answer(m.FailedCode.REPEAT) if is_answered else sender.run(CANCELLED_SECONDS + 0.1)
    assert sender.in_flight() == [[3]]


def test_a_long_round_of_the_loop_does_not_use_up_the_timeouts_of_its_writes(sender):
    """Gathered tasks that computed before their increments raised ``Overloaded``."""
    for number in range(4):
        sender.lone.after(3)
        sender.write(number)
    sender.run()
    sender.answer()
    assert sender.in_flight() == [[1, 2, 3]]


def test_the_wait_ends_at_the_timeout_at_the_bound_and_at_the_close(sender, monkeypatch):
    monkeypatch.setattr(limits, "CALLS_WAITING_MAX", 2)
    sent, late, waiting, extra = (sender.write(0, budget_ms=it) for it in (900, 100, 900, 900))
    sender.run()
    sender.run(0.2)
    assert late.result(0).code == extra.result(0).code == m.FailedCode.OVERLOADED
    sender.calls.close()
    assert type(sent.exception(0)) is type(waiting.exception(0)) is ClosedError
