"""Calls that wait for their turn, in virtual time and without a ring."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from dynamokv import limits
from dynamokv.limits import KiB, MiB
from dynamokv.protocol.process_state import Settings
from dynamokv.runtime.calls.call_queue import CallQueue
from dynamokv.runtime.startup.client import client_core
from dynamokv.testing.simulation.clocks import NodeClock
from dynamokv.testing.simulation.schedule import Schedule, nanoseconds
from dynamokv.wire import messages as m

AT_ONCE = 3


@pytest.fixture(autouse=True)
def few_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CALLS_AT_ONCE", AT_ONCE)


def put(*sizes: int, seconds: float = 5.0) -> m.PutRequest:
    """Of so many keys, with values of these sizes."""
    names = [b"k%d" % number for number in range(len(sizes))]
    values = [bytes(size) for size in sizes]
    return m.PutRequest(0, 0, round(seconds * 1000), 0, True, False, 0, names, values, [])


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
            begin=self.begun.__setitem__,
            refuse=self._refuse,
            soon=lambda: schedule.after(0, self.queue.admit),
            within=lambda seconds: schedule.after(nanoseconds(seconds), self.queue.admit),
        )
        self.tickets = 0

    def _refuse(self, ticket: int, message: m.Message) -> None:
        assert type(message) is m.Failed
        assert message.code == m.FailedCode.OVERLOADED
        self.unanswered.remove(ticket)
        self.refused[ticket] = message.detail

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
                self.queue.call_ended()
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
    assert process.queue.room == AT_ONCE
    assert process.queue.bytes == 0


def test_the_queue_goes_on_after_the_event_that_ended_a_call() -> None:
    process = Process()
    for _ in range(4):
        process.call(put(1))
    process.unanswered.remove(1)
    process.queue.call_ended()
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
    for _ in range(AT_ONCE):
        process.call(put(1)._replace(names=[b"before"]))
    calls = [process.call(put(size)) for size in (1, 1 * MiB, 1, 1 * MiB, 1)]
    process.end(1)
    for call in calls[:-1]:
        process.end(call)
    assert [*process.begun][AT_ONCE:] == calls
    assert not process.queue._written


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


def test_a_full_queue_refuses_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CALLS_WAITING_MAX", 2)
    process = Process()
    calls = [process.call(put(1)) for _ in range(7)]
    assert [*process.refused] == calls[5:]
    assert "2 calls wait for their turn" in process.refused[calls[5]]
    assert process.state.counters["overloaded_calls"] == 2
    process.end(1)
    assert process.call(put(1)) not in process.refused


def test_a_queue_full_of_bytes_refuses_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CALLS_WAITING_BYTES", 100 * KiB)
    process = Process()
    calls = [process.call(put(30 * KiB)) for _ in range(8)]
    assert [*process.refused] == calls[6:]
    assert process.call(get()) not in process.refused, "there is room for a small one"


def test_the_time_in_the_queue_counts() -> None:
    process = Process()
    for _ in range(AT_ONCE):
        process.call(put(1, seconds=60))
    first, second, patient = process.call(put(1)), process.call(put(1)), process.call(get(60))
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
    assert process.queue.room == AT_ONCE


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
