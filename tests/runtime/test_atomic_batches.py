"""Requests for atomic keys of one round travel together, and are answered as if alone."""

from __future__ import annotations

from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.runtime.calls import batcher as batching
from dynamokv.runtime.calls.batcher import CALLS_MAX
from dynamokv.wire import atomic
from dynamokv.wire import messages as m
from dynamokv.wire.atomic import (
    Action,
    AtomicBatch,
    AtomicBatchDone,
    AtomicDone,
    AtomicRequest,
    decode_call,
    encode_outcome,
)
from dynamokv.wire.keys import atomic_name
from tests.protocol.atomic.requests import delete, increment, read
from tests.runtime.test_batcher import Calls

ATOMIC = atomic_name(b"", b"key")


def begun_together(*requests: AtomicRequest, count: int = 3) -> tuple[Calls, int, AtomicBatch]:
    """Requests of one round, with tickets from 1 on, for keys whose first owner is the same."""
    calls = Calls(count)
    for ticket, request in enumerate(requests, 1):
        assert not calls.batcher.add(ticket, request._replace(names=[ATOMIC], budget_ms=1000))
    calls.batcher.flush()
    [(shared, batch)] = calls.begun
    assert shared < 0
    return calls, shared, batch


def test_requests_for_atomic_keys_share_a_message() -> None:
    calls, ticket, batch = begun_together(increment(2), delete())
    assert batch.names == [ATOMIC, ATOMIC]
    first, second = map(decode_call, batch.names, batch.calls)
    assert (first.action, first.content) == (Action.INCREMENT, atomic.increment(2, 0))
    assert (second.action, second.content) == (Action.WRITE, b"")
    outcomes = [encode_outcome(True, 8, b"\0new", 9), encode_outcome(False, 0, b"", 0)]
    assert calls.batcher.reply(ticket, AtomicBatchDone(0, outcomes))
    assert calls.answers == {
        1: AtomicDone(1, True, 8, b"\0new", 9),
        2: AtomicDone(2, False, 0, b"", 0),
    }


def test_a_request_for_an_atomic_key_alone_stays_what_it_is() -> None:
    calls, request = Calls(), delete(names=[ATOMIC])
    calls.batcher.add(1, request)
    calls.batcher.flush()
    assert calls.begun == [(1, request)]


def test_a_call_of_an_atomic_batch_is_repeated_alone() -> None:
    """It was not applied, so its coordinator need not look for it."""
    calls, ticket, _ = begun_together(increment(2), delete())
    calls.lone.wait(0.4)
    outcomes = [b"", encode_outcome(False, 0, b"", 0)]
    calls.batcher.reply(ticket, AtomicBatchDone(0, outcomes))
    assert set(calls.answers) == {2}
    [_, (alone, request)] = calls.begun
    assert (alone, request.action, request.again) == (1, Action.INCREMENT, False)
    assert request.budget_ms == 600, "its caller waits no longer for that"


def test_an_answer_with_too_many_outcomes_serves_the_calls_that_there_are() -> None:
    calls, ticket, _ = begun_together(delete(), delete())
    outcomes = [encode_outcome(False, 0, b"", 0)] * 3
    calls.batcher.reply(ticket, AtomicBatchDone(0, outcomes))
    assert set(calls.answers) == {1, 2}


def test_a_short_answer_leaves_no_caller_waiting() -> None:
    calls, ticket, _ = begun_together(delete(), delete())
    calls.batcher.reply(ticket, AtomicBatchDone(0, [encode_outcome(False, 0, b"", 0)]))
    assert set(calls.answers) == {1}
    assert [alone for alone, _ in calls.begun[1:]] == [2]


def test_an_atomic_batch_that_met_trouble_is_taken_apart() -> None:
    calls, ticket, _ = begun_together(increment(1), delete())
    calls.lone.wait(0.4)
    calls.batcher.reply(ticket, m.Failed(0, m.FailedCode.REGROUP, 2, 1, [], ""))
    assert [(one, it.budget_ms) for one, it in calls.begun[1:]] == [(1, 600), (2, 600)]


def test_callers_know_that_an_atomic_batch_may_have_been_applied() -> None:
    """They ask again, and a refusal does not mean that nothing was done."""
    calls, ticket, _ = begun_together(increment(1), delete())
    calls.batcher.reply(ticket, m.Failed(0, m.FailedCode.REPEAT, 2, 1, [], ""))
    assert [calls.answers[one].code for one in (1, 2)] == [m.FailedCode.REPEAT] * 2
    assert calls.batcher.add(3, increment(1, names=[ATOMIC], again=True)), "it travels alone"


def test_atomic_keys_with_other_first_owners_travel_apart() -> None:
    calls = Calls(5)
    names = [atomic_name(b"", b"%d" % number) for number in range(40)]
    for ticket, key in enumerate(names, 1):
        calls.batcher.add(ticket, delete(names=[key]))
    calls.batcher.flush()
    state = calls.lone.state
    batches = [it for _, it in calls.begun if type(it) is AtomicBatch]
    assert len(batches) > 1
    for batch in batches:
        assert len({first_owner(state, key) for key in batch.names}) == 1
        assert state.locate_all(batch.names)[1] is not None


def test_requests_for_atomic_keys_wait_for_the_batch_before_them() -> None:
    """Together they cost little more than one."""
    calls, ticket, _ = begun_together(delete(), delete())
    for later in (3, 4):
        calls.batcher.add(later, delete(names=[ATOMIC], budget_ms=1000))
        calls.batcher.flush()
    assert len(calls.begun) == 1
    assert calls.waits[-1] == batching.WAIT_SECONDS, "they do not wait for a reply that never comes"
    calls.batcher.reply(ticket, AtomicBatchDone(0, [encode_outcome(False, 0, b"", 0)] * 2))
    calls.batcher.flush()
    assert len(calls.begun[1][1].names) == 2


def test_a_slow_coordinator_holds_up_no_further_batch() -> None:
    calls, _, _ = begun_together(delete(), delete())
    calls.batcher.add(3, delete(names=[ATOMIC], budget_ms=1000))
    calls.batcher.flush()
    calls.lone.wait(batching.WAIT_SECONDS)
    calls.batcher.flush()
    assert [ticket for ticket, _ in calls.begun[1:]] == [3]


def test_a_full_atomic_batch_is_sent_at_once() -> None:
    calls = Calls()
    requests = [delete(names=[ATOMIC], budget_ms=1000)] * CALLS_MAX
    sent = [calls.batcher.add(ticket, request) for ticket, request in enumerate(requests, 1)]
    assert sent == [False] * (CALLS_MAX - 1) + [True]


def test_a_cancelled_call_leaves_its_atomic_batch() -> None:
    calls = Calls()
    for ticket in (1, 2):
        calls.batcher.add(ticket, delete(names=[ATOMIC], budget_ms=1000))
    calls.batcher.forget(1)
    calls.batcher.flush()
    assert [ticket for ticket, _ in calls.begun] == [2]


def test_an_owner_reads_atomic_keys_itself() -> None:
    """Those of all coordinators share a message, and wait for no other."""
    calls = Calls(3)
    names = [atomic_name(b"", b"%d" % number) for number in range(9)]
    for ticket, name in enumerate(names, 1):
        calls.batcher.add(ticket, read(names=[name]))
    calls.batcher.flush()
    calls.batcher.add(10, read(names=[ATOMIC]))
    calls.batcher.flush()
    assert [(type(it), it.names) for _, it in calls.begun] == [
        (AtomicBatch, names),
        (AtomicRequest, [ATOMIC]),
    ]
