"""Calls of one round share a batch, and each gets its own reply: ordinary and atomic keys."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from dynamokv.ports import Bound
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.records.context import NOTHING_SEEN
from dynamokv.records.counters import DELETE, INCREMENT, encode_amount
from dynamokv.records.keys import atomic_name, name_of
from dynamokv.runtime.calls import batcher as batching
from dynamokv.runtime.calls.batcher import CALLS_MAX, Batcher
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import (
    Action,
    AtomicBatch,
    AtomicBatchDone,
    AtomicDone,
    AtomicRequest,
    decode_call,
    encode_outcome,
)
from tests.protocol.extensions.paxos.requests import delete, increment, read
from tests.protocol.single_node import SingleNode, get_request, put_request


class Calls:
    """The calls of one process, and what becomes of them."""

    def __init__(self, count: int = 3) -> None:
        self.lone = SingleNode(count)
        self.waits: list[float] = []
        self.unanswered: list[int] = []
        self.batcher = Batcher(
            self.lone.state, self.unanswered, self.begin, self.answer, self.waits.append
        )
        self.begun: list[tuple[int, Any]] = []
        self.answers: dict[int, Any] = {}

    def begin(self, ticket: int, request: Any) -> None:
        self.begun.append((ticket, request))

    def answer(self, ticket: int, reply: Any) -> None:
        assert ticket not in self.answers, "a call has one answer"
        self.answers[ticket] = reply

    def get(self, ticket: int, key: str, **fields: Any) -> bool:
        return self.batcher.add(ticket, get_request(name(key), **{"sealed": False, **fields}))

    def put(self, ticket: int, key: str, value: bytes = b"value", **fields: Any) -> bool:
        request = put_request(names=[name(key)], values=[value], **fields)
        return self.batcher.add(ticket, request)


def name(key: str) -> bytes:
    return name_of(b"", key.encode())


def got(records: list[bytes], seals: list[bytes] | None = None) -> m.GetDone:
    return m.GetDone(0, 1, 2, [b"a", b"b"], records, seals or [])


def test_reads_of_one_round_are_one_request() -> None:
    calls = Calls()
    assert not any([calls.get(1, "a"), calls.get(2, "b"), calls.get(3, "a")])
    assert not calls.begun, "the round goes on"
    calls.batcher.flush()
    [(ticket, request)] = calls.begun
    assert request.names == [name("a"), name("b")]
    assert ticket < 0
    assert calls.batcher.reply(ticket, got([b"A", b"B"]))
    assert {ticket: one.records for ticket, one in calls.answers.items()} == {
        1: [b"A"],
        2: [b"B"],
        3: [b"A"],
    }


@pytest.mark.parametrize("end", ["answer", "cancellation", "time"])
def test_calls_that_come_one_by_one_collect_behind_unanswered_requests(end: str) -> None:
    calls, most = Calls(), batching.REQUESTS_MAX
    for ticket in range(1, most + 4):
        calls.get(ticket, f"k{ticket}")
        calls.batcher.flush()
    calls.get(99, "of another kind", level=Consistency.ONE)
    calls.batcher.flush()
    assert [ticket for ticket, _ in calls.begun] == [*range(1, most + 1), 99]
    if end == "answer":
        assert calls.batcher.request_ended(1)
    elif end == "cancellation":
        calls.batcher.forget(1)
    else:
        calls.lone.after(1.1 * batching.WAIT_SECONDS)
    calls.batcher.flush()
    assert len(calls.begun[-1][1].names) == 3


def test_contexts_come_back_to_who_asked() -> None:
    calls = Calls()
    calls.get(1, "a")
    calls.get(2, "b", sealed=True)
    calls.batcher.flush()
    assert [request.sealed for _, request in calls.begun] == [True]
    calls.batcher.reply(calls.begun[0][0], got([b"A", b"B"], [b"seal a", b"seal b"]))
    assert [calls.answers[ticket].seals for ticket in (1, 2)] == [[b"seal a"], [b"seal b"]]


def test_a_call_alone_stays_what_it_is() -> None:
    calls = Calls()
    calls.get(1, "a")
    calls.batcher.flush()
    assert calls.begun == [(1, get_request(name("a"), sealed=False))]
    assert not calls.batcher.reply(1, got([b"A"])), "its answer goes straight to it"


def stored(*contexts: bytes, errors: Any = ()) -> m.PutDone:
    return m.PutDone(0, 1, 2, [b"x"], False, [], [*contexts], [*errors])


@pytest.mark.parametrize("case", ["usual", "few calls", "large", "far"])
def test_under_load_calls_collect_behind_a_single_request(case: str) -> None:
    calls = Calls()
    calls.unanswered += range(batching.LOAD_CALLS - (case == "few calls"))
    if case == "far":
        calls.lone.state.round_trips.distances = {calls.lone.peers[0]: 0.1}
    for ticket in 1, 2, 3:
        calls.put(ticket, str(ticket), bytes(20_000 if case == "large" else 1000))
        calls.batcher.flush()
    assert len(calls.begun) == (1 if case == "usual" else 3)


def test_under_load_the_batches_for_all_owners_leave_together() -> None:
    calls = Calls(4)
    calls.unanswered += range(batching.LOAD_CALLS)

    def play_round(first_ticket: int) -> list[int]:
        for number in range(40):
            calls.put(first_ticket + number, str(number))
        calls.begun.clear()
        calls.batcher.flush()
        return [ticket for ticket, _ in calls.begun]

    first = play_round(100)
    assert len(first) == len({*calls.lone.state.ring.requested}) > 1
    calls.lone.wait(0.01)
    for ticket in first[1:]:
        calls.batcher.request_ended(ticket)
    second = play_round(200)
    assert len(second) == len(first) - 1, "an overdue request holds up no other"
    for ticket in first[0], *second[1:]:
        calls.batcher.request_ended(ticket)
    assert not play_round(300)
    assert calls.batcher.request_ended(second[0])
    calls.batcher.flush()
    assert len(calls.begun) == len(first)


def test_a_batch_is_due_at_the_same_time_after_each_round() -> None:
    calls = behind_forwarded_puts(batching.LARGE_CALLS)
    calls.lone.wait(batching.WAIT_SECONDS * 3 / 4)
    calls.batcher.flush()
    assert calls.waits[-1] == pytest.approx(batching.WAIT_SECONDS / 4)


def test_a_put_replaces_an_earlier_one_whose_receipt_then_covers_nothing() -> None:
    calls = Calls()
    assert not any([calls.put(1, "a", b"first"), calls.put(2, "b"), calls.put(3, "a", b"second")])
    calls.put(4, "a", b"cancelled")
    calls.batcher.forget(4)
    calls.batcher.flush()
    [(ticket, request)] = calls.begun
    assert (request.values, request.contexts) == ([b"second", b"value"], [])
    calls.batcher.reply(ticket, stored(b"A", b"B"))
    assert [it.contexts for it in calls.answers.values()] == [[NOTHING_SEEN], [b"B"], [b"A"]]


def test_puts_with_contexts_share_a_request_and_are_all_sent() -> None:
    calls = Calls()
    calls.put(1, "a", b"first", contexts=[b"seen"])
    calls.put(2, "b", contexts=[b"other"])
    calls.put(3, "a", b"second", contexts=[b"seen"])
    calls.put(4, "a", b"of another worker")
    calls.batcher.flush()
    (ticket, request), (without_context, _) = calls.begun
    assert (request.values, without_context) == ([b"first", b"value", b"second"], 4)
    assert request.contexts == [b"seen", b"other", b"seen"]
    calls.batcher.reply(ticket, stored(b"1", b"2", b"3"))
    assert [it.contexts for it in calls.answers.values()] == [[b"1"], [b"2"], [b"3"]]


@pytest.mark.parametrize("fails", [False, True])
def test_a_reply_in_parts_answers_each_call_once(fails: bool) -> None:
    calls, later = Calls(), m.PutError.ELSEWHERE
    for ticket, key in enumerate("aba", 1):
        calls.put(ticket, key)
    calls.batcher.flush()
    [(ticket, _)] = calls.begun
    calls.batcher.reply(ticket, stored(b"", b"B", errors=[later, 0]))
    assert ([*calls.answers], calls.answers[2].errors, calls.batcher.kind_of) == ([2], [], {})
    failed = m.Failed.because(0, m.FailedCode.INDETERMINATE, "")
    calls.batcher.reply(ticket, failed if fails else stored(b"A", b"", errors=[0, later]))
    assert [it == failed for it in calls.answers.values()] == [False, fails, fails]
    assert not calls.batcher.reply(ticket, failed)


def test_each_write_gets_its_own_outcome() -> None:
    calls = Calls()
    calls.put(1, "a")
    calls.put(2, "b")
    calls.batcher.flush()
    done = m.PutDone(0, 1, 2, [b"x"], False, [], [b"", b"context b"], [m.PutError.SIBLINGS, 0])
    calls.batcher.reply(calls.begun[0][0], done)
    first, second = calls.answers[1], calls.answers[2]
    assert (first.errors, second.errors) == ([m.PutError.SIBLINGS], [])
    assert (first.contexts, second.contexts) == ([b""], [b"context b"])


def test_a_key_that_cannot_be_read_fails_alone() -> None:
    calls = Calls()
    calls.get(1, "a", budget_ms=1000)
    calls.get(2, "b", budget_ms=1000)
    calls.batcher.flush()
    failed = m.Failed(0, m.FailedCode.UNAVAILABLE, 2, 1, [], "damaged")
    calls.lone.wait(0.3)
    calls.batcher.reply(calls.begun[0][0], failed)
    assert not calls.answers
    alone = [(call, request.names, request.budget_ms) for call, request in calls.begun[1:]]
    assert alone == [(1, [name("a")], 700), (2, [name("b")], 700)]


def test_reads_whose_time_is_over_fail_together() -> None:
    calls = Calls()
    calls.get(1, "a", budget_ms=100)
    calls.get(2, "b", budget_ms=100)
    calls.batcher.flush()
    failed = m.Failed(0, m.FailedCode.READ_FAILED, 2, 1, [], "")
    calls.lone.wait(0.1)
    calls.batcher.reply(calls.begun[0][0], failed)
    assert calls.answers == {1: failed, 2: failed}


def test_writes_that_a_full_member_refused_are_repeated_alone() -> None:
    """A smaller value was refused because a new key shared its batch."""
    calls = Calls()
    calls.put(1, "a")
    calls.put(2, "b")
    calls.batcher.flush()
    text = Bound.of("memory", "memory_bytes_max", 1).text()
    calls.batcher.reply(
        calls.begun[0][0], m.Failed.because(0, m.FailedCode.OVERLOADED, text, m.NO_ROOM)
    )
    assert ([call for call, _ in calls.begun[1:]], calls.answers) == ([1, 2], {})


def test_what_fails_fails_for_all() -> None:
    calls = Calls()
    calls.put(1, "a")
    calls.put(2, "b")
    calls.batcher.flush()
    failed = m.Failed(0, m.FailedCode.INDETERMINATE, 2, 1, [], "")
    calls.batcher.reply(calls.begun[0][0], failed)
    assert calls.answers == {1: failed, 2: failed}


@pytest.mark.parametrize(
    "fields",
    [
        {"level": Consistency.ALL},
        {"budget_ms": 7},
        {"ttl_ms": 7},
        {"delete": True},
        {"sloppy": False},
        {"contexts": [DELETE]},
        {"expires_ms": 7},
    ],
)
def test_only_what_is_alike_is_joined(fields: dict[str, Any]) -> None:
    calls = Calls()
    calls.put(1, "a")
    calls.put(2, "b", **fields)
    calls.put(3, "c")
    calls.batcher.flush()
    [odd] = [request for _, request in calls.begun if name("b") in request.names]
    assert odd.names == [name("b")]


def test_a_batch_shares_its_owners() -> None:
    calls = Calls(count=6)
    for number in range(20):
        calls.get(number, str(number))
        calls.put(100 + number, str(number))
    calls.batcher.flush()
    assert len(calls.begun) > 2
    for _, request in calls.begun:
        _, owners = calls.lone.state.ring.locate_all(request.names)
        assert owners is not None


def test_forwarded_puts_at_one_share_their_first_owner() -> None:
    calls = Calls(count=6)
    state = calls.lone.state
    strange = [
        number
        for number in range(200)
        if state.node_id not in state.ring.locate(name(str(number)))[1]
    ]
    for number in strange:
        calls.put(number, str(number), level=Consistency.ONE)
    calls.batcher.flush()
    for _, request in calls.begun:
        partitions = {state.ring.locate(one)[0][:2] for one in request.names}
        assert len({state.ring.owners_of(int.from_bytes(one))[0] for one in partitions}) == 1


def behind_forwarded_puts(count: int) -> Calls:
    """A batch of this size is under way, and a round has ended with one more put."""
    calls = Calls(4)
    state = calls.lone.state
    owners = state.ring.locate(calls.lone.name(mine=False))[1]
    keys = (key for key in map(str, range(9999)) if state.ring.locate(name(key))[1] == owners)
    for ticket in range(1, count + 1):
        calls.put(ticket, next(keys))
    calls.batcher.flush()
    calls.put(50, next(keys))
    calls.batcher.flush()
    return calls


def test_forwarded_puts_do_not_wait_for_a_small_batch() -> None:
    calls = behind_forwarded_puts(batching.LARGE_CALLS - 1)
    assert (len(calls.begun), calls.waits) == (2, [])


@pytest.mark.parametrize("until", ["reply", "time"])
def test_forwarded_puts_collect_behind_a_large_batch(until: str) -> None:
    """The batches of a client with 64 callers fell apart into batches of six."""
    calls = behind_forwarded_puts(batching.LARGE_CALLS)
    [(ticket, _)] = calls.begun
    assert calls.waits == [pytest.approx(batching.WAIT_SECONDS)]
    if until == "reply":
        calls.batcher.reply(ticket, stored(*[b""] * batching.LARGE_CALLS))
    else:
        calls.lone.wait(batching.WAIT_SECONDS)
    calls.batcher.flush()
    assert calls.begun[1][0] == 50


def test_a_full_batch_does_not_wait() -> None:
    calls = Calls()
    begun = [calls.get(number, str(number)) for number in range(CALLS_MAX)]
    assert begun == [False] * (CALLS_MAX - 1) + [True]
    assert len(calls.begun) == 1


def test_large_values_are_not_held_up_by_others() -> None:
    calls = Calls()
    large = bytes(batching.BYTES_MAX)
    calls.put(1, "a")
    calls.put(2, "b", large)
    calls.put(3, "c", large)
    calls.batcher.flush()
    assert [len(request.names) for _, request in calls.begun] == [1, 1, 1]


def test_reads_that_bring_much_go_alone() -> None:
    calls = Calls()
    for _ in range(40):
        calls.get(1, "a")
        calls.get(2, "b")
        calls.batcher.flush()
        if calls.begun[-1][0] > 0:
            break
        calls.batcher.reply(calls.begun[-1][0], got([bytes(2 * batching.BYTES_MAX)] * 2))
        calls.answers.clear()
    assert calls.begun[-1] == (2, get_request(name("b"), sealed=False))


def test_what_one_answer_cannot_hold_is_asked_for_again() -> None:
    calls = Calls()
    calls.get(1, "a", budget_ms=1000)
    calls.get(2, "b", budget_ms=1000)
    calls.batcher.flush()
    calls.lone.wait(0.4)
    calls.batcher.reply(calls.begun[0][0], got([b"A"]))
    assert list(calls.answers) == [1]
    assert calls.begun[1:] == [(2, get_request(name("b"), sealed=False, budget_ms=600))]


def test_what_nobody_waits_for_is_not_begun() -> None:
    calls = Calls()
    calls.put(1, "a")
    calls.put(2, "b")
    calls.batcher.forget(1)
    calls.batcher.flush()
    assert [request.names for _, request in calls.begun] == [[name("b")]]
    calls.put(3, "c")
    calls.batcher.forget(3)
    calls.batcher.flush()
    assert len(calls.begun) == 1


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(20))
def test_every_call_is_answered_as_it_would_be_alone(seed: int) -> None:
    random = Random(seed)
    calls = Calls(random.choice((3, 5)))
    rows: dict[bytes, bytes] = {}
    last: dict[bytes, bytes] = {}
    asked: dict[int, bytes] = {}
    for ticket in range(1, 400):
        key, chance = str(random.randrange(40)), random.random()
        asked[ticket] = name(key)
        if chance < 0.45:
            last[name(key)] = b"%d of %s" % (ticket, name(key))
            calls.put(ticket, key, last[name(key)])
        elif chance < 0.9:
            calls.get(ticket, key)
        else:
            del asked[ticket]
            calls.batcher.flush()
        serve(calls, rows)
    calls.batcher.flush()
    serve(calls, rows)
    assert rows == last, "writes of a key stay in order"
    assert calls.answers.keys() == asked.keys()
    for ticket, reply in calls.answers.items():
        [found] = reply.contexts if type(reply) is m.PutDone else reply.records
        if found == NOTHING_SEEN:
            assert not last[asked[ticket]].startswith(b"%d " % ticket), "a later put replaced it"
            continue
        assert not found or found.endswith(b" of " + asked[ticket])
        assert type(reply) is m.GetDone or found.startswith(b"%d " % ticket)


def serve(calls: Calls, rows: dict[bytes, bytes]) -> None:
    """Answer what was begun. The context of a write is its value here."""
    begun, calls.begun = calls.begun, []
    for ticket, request in begun:
        if type(request) is m.PutRequest:
            rows.update(zip(request.names, request.values, strict=True))
            reply: Any = m.PutDone(0, 1, 2, [], False, [], request.values, [])
        else:
            reply = got([rows.get(one, b"") for one in request.names])
        if not calls.batcher.reply(ticket, reply):
            calls.batcher.request_ended(ticket)
            calls.answer(ticket, reply)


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


def test_the_steps_of_commits_share_a_message_without_other_calls() -> None:
    calls = Calls()
    for ticket, action in enumerate([Action.HOLD, Action.WRITE, Action.RELEASE], 1):
        calls.batcher.add(ticket, delete(names=[ATOMIC])._replace(action=action))
    calls.batcher.flush()
    [(_, batch), (alone, _)] = calls.begun
    assert (len(batch.calls), alone) == (2, 2)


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
        assert state.ring.locate_all(batch.names)[1] is not None


def test_requests_for_atomic_keys_wait_for_the_batch_before_them() -> None:
    """Together they cost little more than one."""
    calls, ticket, _ = begun_together(delete(), delete())
    for later in (3, 4):
        calls.batcher.add(later, delete(names=[ATOMIC], budget_ms=1000))
        calls.batcher.flush()
    assert len(calls.begun) == 1
    assert calls.waits[-1] == pytest.approx(batching.WAIT_SECONDS), "the reply may never come"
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
    requests = [delete(names=[ATOMIC], budget_ms=1000)] * batching.ATOMIC_CALLS_MAX
    sent = [calls.batcher.add(ticket, request) for ticket, request in enumerate(requests, 1)]
    assert sent == [False] * (len(requests) - 1) + [True]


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


def test_a_key_that_no_fallback_member_has_fails_only_its_own_read() -> None:
    calls = Calls()
    calls.get(1, "a", level=Consistency.ANY)
    calls.get(2, "b", level=Consistency.ANY)
    calls.batcher.flush()
    calls.batcher.reply(calls.begun[0][0], m.Failed.because(0, m.FailedCode.NO_COPY, ""))
    assert ([ticket for ticket, _ in calls.begun[1:]], calls.answers) == ([1, 2], {})


def test_increments_of_one_counter_are_added_up_and_a_reset_keeps_its_place() -> None:
    calls = Calls()
    for ticket, key in enumerate("aba", 1):
        calls.put(ticket, key, encode_amount(-ticket), contexts=[INCREMENT])
    calls.put(4, "a", contexts=[DELETE])
    (ticket, joined), (last, _) = calls.begun
    assert (joined.values, last) == ([encode_amount(-4), encode_amount(-2)], 4)
    calls.batcher.reply(ticket, m.PutDone(0, 1, 2, [], False, [], [b"", b""], [0, 2]))
    assert {at: it.errors for at, it in calls.answers.items()} == {1: [], 2: [2], 3: []}
