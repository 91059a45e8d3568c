"""Calls that wait for their turn, in virtual time and without a ring."""

from __future__ import annotations

from itertools import count
from random import Random
from typing import Any

import pytest

from dynamokv import limits
from dynamokv.limits import KiB, MiB
from dynamokv.protocol.base.process_state import Settings
from dynamokv.records.keys import LEASE_BUCKET, atomic_name
from dynamokv.runtime.calls.call_queue import CallQueue
from dynamokv.runtime.startup.client import client_core
from dynamokv.testing.simulation.clocks import NodeClock
from dynamokv.testing.simulation.schedule import Schedule, nanoseconds
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import ANY_VERSION, WRITE, AtomicRequest

AT_ONCE = 3
NUMBERS = count()


@pytest.fixture(autouse=True)
def few_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CALLS_AT_ONCE", AT_ONCE)


def put(*sizes: int, seconds: float = 5.0) -> m.PutRequest:
    """Of so many new keys, with values of these sizes."""
    names = [b"k%d" % next(NUMBERS) for _ in sizes]
    values = [bytes(size) for size in sizes]
    return m.PutRequest(0, 0, round(seconds * 1000), 0, True, False, 0, names, values, [])


def put_of(*names: bytes, size: int = 1, blind: bool = False, **fields: Any) -> m.PutRequest:
    contexts = [] if blind else [b"context"] * len(names)
    return put(*[size] * len(names))._replace(names=[*names], contexts=contexts, **fields)


def get(seconds: float = 5.0) -> m.GetRequest:
    return m.GetRequest(0, 0, round(seconds * 1000), 0, False, [b"k"])


class Process:
    """One that asks, and is answered when the test says so.

    Attributes:
        begun: the requests of the calls that were begun, in that order.
        refused: why others were not.
    """

    def __init__(self) -> None:
        self.schedule = schedule = Schedule()
        self.state = client_core(Settings(), clock=NodeClock(schedule), rng=Random(0)).state
        self.unanswered: set[int] = set()
        self.begun: dict[int, Any] = {}
        self.refused: dict[int, str] = {}
        self.queue = CallQueue(
            self.state,
            self.unanswered,
            begin=self.begin,
            answer=self.answer,
            soon=lambda: schedule.after(0, self.queue.admit),
            within=self._within,
        )
        self.tickets = self._timer_ns = 0

    def _within(self, seconds: float) -> None:
        now_ns, delay_ns = self.schedule.now_ns, nanoseconds(seconds)
        if not now_ns < self._timer_ns <= now_ns + delay_ns:
            self._timer_ns = now_ns + delay_ns
            self.schedule.after(delay_ns, self.queue.admit)

    def begin(self, ticket: int, request: Any) -> None:
        self.begun[ticket] = request

    def answer(self, ticket: int, message: m.Message) -> None:
        self.unanswered.remove(ticket)
        assert type(message) is m.Failed
        assert message.code == m.FailedCode.OVERLOADED
        self.refused[ticket] = message.detail

    def fill(self) -> list[int]:
        """Fill the window."""
        return [self.call(put(1, seconds=60)) for _ in range(AT_ONCE)]

    def cancel(self, ticket: int) -> None:
        self.unanswered.remove(ticket)
        assert self.queue.remove(ticket)

    def end_all(self) -> None:
        """Answer one call after the other, until none is in flight."""
        while in_flight := self.unanswered.intersection(self.begun):
            self.end(min(in_flight))

    def call(self, request: Any) -> int:
        self.tickets += 1
        self.unanswered.add(self.tickets)
        self.queue.add(self.tickets, request)
        return self.tickets

    def end(self, *tickets: int) -> None:
        """These are answered, and all that follows from it at once."""
        for ticket in tickets:
            self.unanswered.remove(ticket)
            if not self.queue.room:
                self.queue.call_ended(ticket)
        self.later(0)

    def later(self, seconds: float) -> None:
        self.schedule.run_until(self.schedule.now_ns + nanoseconds(seconds))


def test_calls_begin_in_their_order_as_others_end() -> None:
    process = Process()
    calls = [process.call(put(1)) for _ in range(8)]
    assert [*process.begun] == calls[:AT_ONCE]
    assert len(process.queue) == 5
    assert not process.queue.room, "the next one would overtake those that wait"
    process.end(2)
    process.end(1, 3)
    assert [*process.begun] == calls[:6]
    process.end(4, 5, 6)
    assert [*process.begun] == calls
    assert process.queue.bytes == 0
    process.end(7, 8)
    assert process.queue.room == AT_ONCE


def test_the_queue_goes_on_after_the_event_that_ended_a_call() -> None:
    process = Process()
    for _ in range(4):
        process.call(put(1))
    process.unanswered.remove(1)
    process.queue.call_ended(1)
    assert 4 not in process.begun
    process.later(0)
    assert 4 in process.begun


def test_large_calls_wait_by_their_bytes_and_hold_up_no_small_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "CALLS_AT_ONCE", 100)
    process = Process()
    large = [process.call(put(1 * MiB)) for _ in range(9)]
    fit = limits.CALLS_AT_ONCE_BYTES // MiB - 1  # each is a little more than its value
    assert [*process.begun] == large[:fit]
    small = process.call(put(1 * KiB)._replace(names=[b"another"]))
    assert small in process.begun
    process.end(large[0], small)
    assert [*process.begun] == [*large[:fit], small, large[fit]]


def test_writes_of_one_key_stay_in_order_whatever_their_size(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "CALLS_AT_ONCE_BYTES", 2 * MiB)
    process = Process()
    process.fill()
    calls = [process.call(put_of(b"k", size=size)) for size in (1, 1 * MiB, 1, 1 * MiB, 1)]
    process.end_all()
    assert [*process.begun][AT_ONCE:] == calls
    assert not process.queue._writes


def test_many_keys_weigh_more_than_their_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CALLS_AT_ONCE", 100)
    process = Process()
    for _ in range(20):
        process.call(put(*[1] * limits.BATCH_GROUP_ITEMS))
    assert len(process.begun) < 5


def test_a_call_of_any_size_begins_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CALLS_AT_ONCE_BYTES", 100 * KiB)
    monkeypatch.setattr(limits, "CALLS_WAITING_BYTES", 100 * KiB)
    process = Process()
    first, second = process.call(put(1 * MiB)), process.call(put(1 * MiB))
    assert [*process.begun] == [first]
    process.end(first)
    assert [*process.begun] == [first, second]


def test_a_full_queue_refuses_its_oldest_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CALLS_WAITING_MAX", 2)
    process = Process()
    calls = [process.call(put(1)) for _ in range(7)]
    assert [*process.refused] == calls[3:5]
    assert "3 calls wait for their turn" in process.refused[calls[3]]
    assert process.state.counters["overloaded_calls"] == 2
    process.end(1)
    assert calls[5] in process.begun


def test_a_queue_full_of_bytes_refuses_its_oldest_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CALLS_WAITING_BYTES", 400 * KiB)
    process = Process()
    process.state.settings = Settings(queue_scale=1 / 4)
    calls = [process.call(put(30 * KiB)) for _ in range(8)]
    assert [*process.refused] == calls[3:5]
    process.call(put(1))
    assert len(process.refused) == 2, "there is room for a small one"


def test_the_time_in_the_queue_counts() -> None:
    process = Process()
    for _ in range(AT_ONCE):
        process.call(put(1, seconds=60))
    first, second = process.call(put(1)), process.call(put(1))
    patient = process.call(put(1, seconds=60))
    process.later(2.0)
    process.end(1)
    assert 2800 < process.begun[first].budget_ms <= 3000
    process.later(2.9)
    assert process.refused == {}
    process.later(0.1)
    assert [*process.refused] == [second]
    assert "its time was over before its turn" in process.refused[second]
    assert process.state.counters["overloaded_waiting"] == 1
    process.end(2)
    assert 51_000 < process.begun[patient].budget_ms <= 55_000


def test_a_call_that_cannot_end_in_time_leaves_its_turn_to_the_next() -> None:
    process = Process()
    calls = [process.call(put(1)) for _ in range(7)]
    process.later(2.0)
    process.end(*calls[:3])
    process.later(2.0)
    fresh = process.call(put(1))
    process.end(*calls[3:6])
    assert [*process.refused] == [calls[6]], "each call takes two seconds, and it had one"
    assert fresh in process.begun


def test_after_a_ring_stood_still_calls_begin_again() -> None:
    process = Process()
    calls = [process.call(put(1, seconds=60)) for _ in range(4)]
    process.later(50.0)
    process.end(*calls[:3])
    assert process.begun.keys() == set(calls[:3]), "it had ten seconds, and others took fifty"
    calls = [process.call(put(1)) for _ in range(6)]
    process.later(1.0)
    process.end(*calls[:3])
    assert not process.refused.keys() & {*calls}


def test_a_call_that_is_given_up_leaves_the_queue() -> None:
    process = Process()
    calls = [process.call(put(1 * KiB)) for _ in range(6)]
    assert not process.queue.remove(calls[0]), "it was begun"
    for call in (calls[3], calls[5]):
        process.unanswered.remove(call)
        assert process.queue.remove(call)
    assert process.queue.bytes < 2 * KiB
    process.end(calls[0])
    assert [*process.begun] == [*calls[:3], calls[4]]
    process.later(60)
    assert process.refused == {}


def test_reads_wait_for_room_for_their_answers() -> None:
    process = Process()
    admission = process.state.load.admission
    admission.enter(7, 0.0, limits.IN_FLIGHT_BYTES_MAX, reads=False)
    first, second = process.call(get()), process.call(get())
    assert [*process.begun] == [first]
    admission.leave(7)
    process.end(first)
    assert [*process.begun] == [first, second]


def test_nothing_begins_after_the_close() -> None:
    process = Process()
    for _ in range(5):
        process.call(put(1))
    process.unanswered.clear()
    process.queue.clear()
    process.later(60)
    assert len(process.begun) == AT_ONCE
    assert process.refused == {}
    assert process.queue.bytes == 0


# --- lanes ----------------------------------------------------------------------------------------


def test_a_lane_has_calls_of_its_own_beside_a_full_window() -> None:
    process = Process()
    for _ in range(10):
        process.call(put(1))
    calls = [process.call(put(1)._replace(level=Consistency.ONE)) for _ in range(3)]
    for call in calls:
        assert [*process.begun][-1] == call
        process.end(call)
    assert len(process.begun) == AT_ONCE + 3


@pytest.mark.parametrize("level", [Consistency.ONE])
def test_calls_that_need_no_far_owner_have_a_window_of_their_own(level: int) -> None:
    process = Process()
    process.state.round_trips.measure(b"far", 0.15)
    far = [process.call(put(1)) for _ in range(10)]
    near = [process.call(put(1)._replace(level=level)) for _ in range(10)]
    assert [*process.begun] == far[:AT_ONCE] + near[:AT_ONCE]
    process.end(far[0], far[1], near[0], near[1])
    assert [*process.begun][2 * AT_ONCE :] == far[AT_ONCE:][:2] + near[AT_ONCE:][:2]


def test_large_calls_to_far_owners_hold_up_no_large_local_call() -> None:
    process = Process()
    process.state.round_trips.measure(b"far", 0.15)
    process.call(put(limits.CALLS_AT_ONCE_BYTES))
    assert process.call(put(1 * MiB)._replace(level=Consistency.ONE)) in process.begun


def test_the_renewal_of_a_lock_waits_for_no_other_atomic_write() -> None:
    process = Process()
    write = AtomicRequest(0, 0, 5000, [], WRITE, b"v", ANY_VERSION, 0, False, bytes(8), False)
    for number in range(10):
        process.call(write._replace(names=[atomic_name(b"", b"%d" % number)]))
    renewal = write._replace(names=[atomic_name(LEASE_BUCKET.encode(), b"lock")], expected=7)
    assert process.call(renewal) in process.begun


def test_large_calls_that_are_late_hold_up_no_large_call_of_another_lane() -> None:
    process = Process()
    process.call(put(limits.CALLS_AT_ONCE_BYTES))
    same, other = process.call(put(1 * MiB)), process.call(put(1 * MiB)._replace(level=1))
    process.later(limits.FORWARD_LATE_SECONDS / 2)
    assert other not in process.begun
    process.later(limits.FORWARD_LATE_SECONDS)
    assert other in process.begun
    assert same not in process.begun


# --- the calls of one key -------------------------------------------------------------------------


def test_a_read_waits_for_the_write_before_it_unless_it_needs_fewer_owners() -> None:
    process = Process()
    process.fill()
    write, read = process.call(put_of(b"k")), process.call(get()._replace(level=Consistency.ALL))
    at_one = process.call(get()._replace(level=Consistency.ONE))
    process.end_all()
    assert [*process.begun][AT_ONCE:] == [at_one, write, read]


def test_a_cancelled_write_keeps_the_order_of_those_around_it() -> None:
    process = Process()
    process.fill()
    first, cancelled = process.call(put_of(b"k")), process.call(put_of(b"k"))
    last = process.call(put_of(b"k", level=Consistency.ONE))
    process.cancel(cancelled)
    process.later(0.1)
    process.end_all()
    assert [*process.begun][AT_ONCE:] == [first, last]


def test_a_read_stays_behind_a_write_of_its_level_when_n_is_lowered() -> None:
    """The write was still taken to need more answers than the read."""
    process = Process()
    process.state.change_settings(n=6)
    for _ in range(20):
        process.call(put(1))
    write = process.call(put_of(b"k"))
    process.state.change_settings(n=3)
    read = process.call(get())
    process.end_all()
    assert [ticket for ticket in process.begun if ticket >= write] == [write, read]


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.slow
def test_no_call_overtakes_a_write_of_its_key_and_none_is_left(seed: int) -> None:
    random, process, requests = Random(seed), Process(), dict[int, Any]()
    for _ in range(300):
        names = random.sample([b"a", b"b", b"c", b"d", b"e"], random.choice((1, 1, 2)))
        request: Any = put_of(*names, blind=random.random() < 0.5, level=random.randrange(2))
        request = get()._replace(names=names) if random.random() < 0.3 else request
        requests[process.call(request._replace(budget_ms=60_000))] = request
        waiting = sorted(process.unanswered.difference(process.begun))
        if waiting and random.random() < 0.1:
            process.cancel(random.choice(waiting))
        if random.random() < 0.3:
            process.end(min(process.unanswered.intersection(process.begun)))
        process.later(0.01)
    process.end_all()
    assert not process.unanswered
    assert [*process.begun] != sorted(process.begun)
    written: dict[bytes, int] = {}
    for ticket, request in process.begun.items():
        if type(request) is m.PutRequest:
            assert all(written.get(name, 0) < ticket for name in request.names)
            written |= dict.fromkeys(request.names, ticket)


# --- a standing queue -----------------------------------------------------------------------------

CALL_SECONDS = 0.03
PEAK = AT_ONCE / CALL_SECONDS


class Served(Process):
    """One whose calls take ``CALL_SECONDS`` each.

    Attributes:
        waits: when each call was made, and how long it has waited, once it has begun.
        then: called when a call has ended.
    """

    def __init__(self) -> None:
        super().__init__()
        self.made: dict[int, float] = {}
        self.waits: list[tuple[float, float]] = []
        self.then: Any = lambda: None

    def call(self, request: Any) -> int:
        self.made[self.tickets + 1] = self.state.clock.monotonic()
        return super().call(request)

    def begin(self, ticket: int, request: Any) -> None:
        super().begin(ticket, request)
        self.waits.append((self.made[ticket], self.state.clock.monotonic() - self.made[ticket]))
        self.schedule.after(nanoseconds(CALL_SECONDS), lambda: self._end(ticket))

    def offer(self, rate: float, seconds: float) -> None:
        for _ in range(round(rate * seconds)):
            self.call(put(1, seconds=10))
            self.later(1 / rate)

    def _end(self, ticket: int) -> None:
        self.unanswered.remove(ticket)
        if not self.queue.room:
            self.queue.call_ended(ticket)
        self.schedule.after(1000, self.then)


@pytest.mark.slow
def test_new_calls_are_quick_in_a_spike_and_after_it_and_the_others_succeed_later() -> None:
    process = Served()
    process.offer(2 * PEAK, 4)
    over = process.state.clock.monotonic()
    process.offer(PEAK / 2, 4)
    process.later(10)
    assert sum(made < over and wait < 0.1 for made, wait in process.waits) > 0.9 * PEAK * 4
    assert max(wait for made, wait in process.waits if made >= over) < 0.1
    assert len(process.begun) == process.tickets


def test_new_calls_overtake_gathered_ones_which_stay_in_order() -> None:
    process = Served()
    gathered = [process.call(put(1, seconds=10)) for _ in range(500)]
    process.later(0.5)
    process.offer(PEAK / 10, 2)
    process.later(10)
    assert [ticket for ticket in process.begun if ticket <= gathered[-1]] == gathered
    assert max(wait for made, wait in process.waits if made > process.made[500]) < 0.1


def test_a_new_call_takes_along_the_deferred_write_that_it_waits_for() -> None:
    process = Served()
    for _ in range(300):
        process.call(put(1))
    write = process.call(put_of(b"k"))
    process.later(0.5)
    later = process.call(put_of(b"k"))
    process.later(0.1)
    assert [ticket for ticket in process.begun if ticket >= write] == [write, later]


def test_a_busy_key_gets_its_turns_in_a_spike() -> None:
    process, busy = Served(), []
    for _ in range(300):
        process.call(put(1, seconds=10))
    busy += [process.call(put_of(b"k")) for _ in range(5)]
    process.later(0.5)
    for _ in range(10):
        busy.append(process.call(put_of(b"k")))
        process.offer(2 * PEAK, 0.1)
    assert [ticket for ticket in process.begun if ticket in busy][:14] == busy[:14]


@pytest.mark.slow
def test_calls_that_time_out_under_lasting_overload_leave_nothing() -> None:
    process = Served()
    for _ in range(round(2 * PEAK * 10)):
        process.call(put(1, seconds=1))
        process.later(1 / (2 * PEAK))
    turns = sum(len(heap) for lane in process.queue._lanes.values() for heap in lane.turns)
    assert len(process.refused) > 3 * PEAK > turns


@pytest.mark.parametrize("at_once", [True, False])
@pytest.mark.slow
def test_none_of_many_callers_starves_while_the_others_go_round(at_once: bool) -> None:
    """Callers that come one by one look like a spike at first."""
    process = Served()
    process.then = lambda: process.call(put(1, seconds=10))
    for _ in range(100):
        process.then()
        process.later(0 if at_once else 0.01)
    process.later(15)
    assert not process.refused
    assert max(wait for _, wait in process.waits) < (1.1 if at_once else 7)
    assert max(wait for _, wait in process.waits[-300:]) < 1.1
