"""A process has one write of an ordinary key in flight, and those that wait share the next."""

from concurrent.futures import Future, ThreadPoolExecutor
from random import Random

import pytest

from dynamokv import ClosedError, limits
from dynamokv.protocol.coordinator.retries import FailedCall, Retries
from dynamokv.records.context import NOTHING_SEEN
from dynamokv.records.counters import INCREMENT, encode_amount
from dynamokv.records.keys import name_of
from dynamokv.runtime.calls.reservation import Reservation, ReservedNames
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.single_node import put_request
from tests.runtime.calls.test_write_order import Sender

KEY = name_of(b"", b"k")


def request_of(value, keys="k", seen=False, **fields):
    names = [name_of(b"", it.encode()) for it in keys]
    fields = {"budget_ms": 5000, "contexts": [b"seen"] * len(names) * seen, **fields}
    return put_request(names=names, values=[b"%d" % value] * len(names), **fields)


class Writer(Sender):
    """The context that a put returns is its value here."""

    def call_later(self, seconds, action, *arguments):
        timer = self.call_at(at := self.time() + seconds, lambda: action(*arguments))
        timer.when = lambda: at
        return timer

    def call_at(self, at, action, **_):
        return super().call_at(at, action)

    def submit(self, request):
        future = Future()
        future.ticket = self.calls.submit(request, future)
        return future

    def put(self, *arguments, **fields):
        return self.submit(request_of(*arguments, **fields))

    def in_flight(self):
        self.run()
        return [[*map(int, it.values)] for it in self.sent.values()]

    def answer(self, code=None, ticket=None, errors=()):
        self.run()
        request = self.sent.pop(ticket := ticket or next(iter(self.sent)))
        reply = m.PutDone(0, 1, 2, [], False, [], getattr(request, "values", []), [*errors])
        self.calls.on_reply(ticket, reply if code is None else m.Failed.because(0, code, "no"))
        self.run()
        return request

    @property
    def is_idle(self):
        order = self.calls.put_order
        waits = order._puts or order._lines or order._reserved
        return not (order.unwaited or order._in_flight or waits or self.calls)

    def part(self, batch, value, keys):
        request = request_of(value, keys)
        return self.submit(request._replace(names=ReservedNames(request.names, batch)))


def batch_of(keys):
    return Reservation(request_of(0, keys).names)


@pytest.fixture
def writer():
    return Writer()


@pytest.mark.parametrize("seed", range(5))
def test_writes_are_applied_in_order_whichever_request_is_answered_first(seed, writer):
    random, applied, futures = Random(seed), {}, []
    while len(futures) < 200 or writer.in_flight():
        for _ in range(random.randrange(5) * (len(futures) < 200)):
            keys = random.sample("abcde", random.choice((1, 1, 1, 2)))
            futures.append(writer.put(len(futures), keys, seen=random.random() < 0.5))
        if random.random() < 0.1 and futures and not (future := random.choice(futures)).done():
            future.cancel()
            writer.calls.forget(future.ticket)
        if writer.in_flight():
            ticket = random.choice([*writer.sent])
            if writer.sent[ticket].repeats_a_name and random.random() < 0.3:
                writer.answer(m.FailedCode.NO_COPY, ticket)
                continue
            request = writer.answer(ticket=ticket)
            for name, value in zip(request.names, request.values, strict=True):
                applied.setdefault(name, []).append(int(value))
    assert all(it.cancelled() or type(it.result(0)) is m.PutDone for it in futures)
    assert all(numbers == sorted(set(numbers)) for numbers in applied.values())
    assert (len(applied), writer.is_idle) == (5, True)


def test_of_the_writes_without_a_context_only_the_last_is_sent(writer):
    futures = [writer.put(1), writer.put(2, delete=True), writer.put(3), writer.put(4, ttl_ms=9)]
    writer.put(5, "x")
    assert writer.in_flight() == [[1], [5]]
    writer.answer()
    writer.answer()
    assert writer.answer() == request_of(4, ttl_ms=9)
    assert [it.result(0).contexts for it in futures] == [[b"1"], *[[NOTHING_SEEN]] * 2, [b"4"]]


def test_puts_with_contexts_are_all_sent_in_bounded_requests(writer, monkeypatch):
    monkeypatch.setattr(limits, "BATCH_GROUP_ITEMS", 3)
    futures = [writer.put(number, seen=True) for number in range(6)]
    assert [len(writer.answer().values) for _ in range(3)] == [1, 3, 2]
    assert [int(*it.result(0).contexts) for it in futures] == [*range(6)]


@pytest.mark.parametrize(
    "other", [{"seen": True}, {"level": Consistency.ONE}, {"budget_ms": 900}, {"keys": "kl"}]
)
def test_a_write_of_another_kind_keeps_its_own_request_and_its_place(writer, other):
    writer.put(0), writer.put(1), writer.put(2, **other), writer.put(3)
    assert [int(writer.answer().values[0]) for _ in range(4)] == [0, 1, 2, 3]


def test_callers_who_write_again_at_once_share_every_request(writer):
    def write(_=None):
        writer.put(0).add_done_callback(lambda _: writer.call_soon(write))

    for _ in range(3):
        write()
    for _ in range(3):
        writer.answer()
    assert len(writer.calls.put_order._puts) == 3
    assert not writer.calls.put_order._lines


@pytest.mark.parametrize("refusal", [{"code": m.FailedCode.RATE_LIMITED}, {"errors": [1]}])
def test_the_writes_of_a_refused_request_are_sent_one_by_one(writer, refusal):
    for number in range(3):
        writer.put(number)
    writer.answer()
    writer.put(3)
    writer.answer(**refusal)
    assert [int(*writer.answer().values) for _ in range(3)] == [1, 2, 3]


def test_extensions_wait_for_puts_and_share_a_request(writer):
    touch = m.Touch(id=0, version=0, budget_ms=5000, level=1, ttl_ms=9, name=KEY)
    futures = [writer.put(1), writer.submit(touch), writer.submit(touch), writer.put(2)]
    assert [writer.answer() for _ in range(3)] == [request_of(1), touch, request_of(2)]
    assert all(it.done() for it in futures)


def test_increments_wait_for_nothing(writer):
    for _ in range(2):
        writer.submit(put_request(values=[encode_amount(1)], contexts=[INCREMENT]))
    writer.run()
    assert len(writer.sent) == 2


def test_a_cancelled_put_is_awaited_if_it_was_sent_and_otherwise_dropped(writer):
    sent, waiting, unsent = writer.put(1), writer.put(2, seen=True), writer.put(3, "x")
    writer.put(4), writer.put(5, "x")
    for future in (sent, waiting, unsent):
        writer.calls.forget(future.ticket)
    writer.run(2)
    assert writer.in_flight() == [[1], [5]]
    writer.answer()
    assert (writer.in_flight(), sent.done()) == ([[5], [4]], False)


def test_a_long_wait_uses_up_the_timeout(writer):
    writer.put(1)
    late, too_short, _ = (writer.put(2, budget_ms=it) for it in (500, 1100, 3000))
    writer.run()
    writer.run(1)
    assert late.result(0).code == m.FailedCode.OVERLOADED
    writer.answer()
    assert too_short.result(0).code == m.FailedCode.OVERLOADED
    assert 1900 < writer.answer().budget_ms <= 2000
    assert writer.is_idle


def test_the_wait_is_bounded_and_ends_at_the_close(writer, monkeypatch):
    monkeypatch.setattr(limits, "CALLS_WAITING_MAX", 1)
    sent, waiting, extra = map(writer.put, range(3))
    assert extra.result(0).code == m.FailedCode.OVERLOADED
    writer.calls.close()
    assert type(sent.exception(0)) is type(waiting.exception(0)) is ClosedError


def test_the_next_member_gets_the_writes_in_their_order(writer):
    writer.perform = list
    retries, successor = Retries(writer.lone.state), Writer()
    writer.lone.state.change_settings(restart_seconds=10)
    first, second = writer.put(1), writer.put(2)
    failure = m.Failed.because(0, m.FailedCode.UNAVAILABLE, "")
    retries.waiting[first.ticket] = FailedCall(1, request_of(1), writer.time() + 5, failure)
    retries.close = list
    writer.calls.hold(retries).pass_to(successor.calls)
    assert [int(*successor.answer().values) for _ in range(2)] == [1, 2]
    assert second.result(0).contexts == [b"2"]


def test_a_new_put_takes_along_the_queued_one_that_it_waits_for(monkeypatch):
    monkeypatch.setattr(limits, "CALLS_AT_ONCE", 1)
    writer = Writer()
    *_, queued = (writer.put(0, key) for key in "abck")
    writer.run(0.3)
    writer.put(1)
    assert writer.calls.queue._waiting[queued.ticket].since == writer.time()


def test_a_thread_that_bypasses_the_loop_claims_its_key(writer):
    order = writer.calls.put_order
    names = order.claim(request_of(1))
    assert order.claim(request_of(1)) == names, "a signal handler does not wait for its own thread"
    with ThreadPoolExecutor(1) as other:
        assert other.submit(order.claim, request_of(2)).result() is None
    writer.put(2)
    assert not writer.in_flight()
    assert order.unclaim(names)
    order.advance(names)
    assert (writer.in_flight(), order.claim(request_of(3))) == ([[2]], None)


def test_a_claim_that_an_interrupt_has_left_ends_with_its_timeout(writer):
    writer.calls.put_order.claim(request_of(1))
    writer.run(5)
    writer.put(2)
    assert writer.in_flight() == [[2]]


def test_a_batch_keeps_its_place_for_its_later_parts(writer):
    """A later put went between two parts, and the second one replaced it."""
    writer.put(1)
    batch = batch_of("abk")
    writer.part(batch, 2, "ab")
    writer.put(3)
    writer.put(4, "a")
    assert writer.in_flight() == [[1], [2, 2]]
    writer.answer()
    assert writer.in_flight() == [[2, 2]]
    writer.answer()
    assert writer.in_flight() == [[4]], "a key is free once it is written"
    writer.answer()
    writer.part(batch, 2, "k")
    assert [writer.answer().values for _ in range(2)] == [[b"2"], [b"3"]]
    assert writer.is_idle


def test_a_batch_keeps_its_place_while_it_regroups(writer):
    first, second = batch_of("ak"), batch_of("ak")
    writer.part(first, 1, "ak")
    writer.part(second, 2, "ak")
    writer.put(3)
    writer.answer(m.FailedCode.REGROUP)
    assert writer.in_flight() == []
    writer.part(first, 1, "a")
    writer.part(first, 1, "k")
    written = []
    while writer.in_flight():
        written += writer.answer().values
    assert (written, writer.is_idle) == ([b"1", b"1", b"2", b"2", b"3"], True)


def test_puts_before_and_after_a_batch_share_no_request(writer):
    writer.put(1)
    writer.put(2)
    writer.part(batch := batch_of("ak"), 3, "a")
    writer.put(4)
    writer.answer()
    assert writer.in_flight() == [[3], [2]]
    writer.part(batch, 3, "k")
    assert [writer.answer().values for _ in range(4)] == [[b"3"], [b"2"], [b"3"], [b"4"]]


def test_a_cancelled_batch_frees_its_unsent_keys_at_once(writer):
    sent = writer.part(batch := batch_of("ak"), 1, "a")
    writer.put(2, "a")
    writer.put(3)
    writer.calls.forget(sent.ticket)
    batch.end()
    assert writer.in_flight() == [[1], [3]]
    assert [writer.answer().values for _ in range(3)] == [[b"1"], [b"3"], [b"2"]]
    assert writer.is_idle


def test_a_batch_that_has_ended_before_its_request_came_reserves_nothing(writer):
    (batch := batch_of("ak")).end()
    writer.part(batch, 1, "a")
    writer.answer()
    assert writer.is_idle


def test_a_put_does_not_pass_a_batch_on_the_way_to_the_next_member(writer):
    writer.part(batch_of("ak"), 1, "a")
    later = writer.put(2)
    writer.calls.put_order.refuse_behind_batches(refusal := m.Failed.because(0, 1, "rejoining"))
    assert later.result(0) == refusal
