"""Calls of one round travel together, and are answered as if alone."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from dynamokv.runtime.calls import batcher as batching
from dynamokv.runtime.calls.batcher import CALLS_MAX, Batcher
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.keys import name_of
from tests.protocol.lone import Lone, get_request, put_request


class Calls:
    """The calls of one process, and what becomes of them."""

    def __init__(self, count: int = 3) -> None:
        self.lone = Lone(count)
        self.waits: list[float] = []
        self.batcher = Batcher(self.lone.state, self.begin, self.answer, self.waits.append)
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


def test_contexts_come_back_to_who_asked() -> None:
    calls = Calls()
    calls.get(1, "a", sealed=True)
    calls.get(2, "b", sealed=True)
    calls.batcher.flush()
    calls.batcher.reply(calls.begun[0][0], got([b"A", b"B"], [b"seal a", b"seal b"]))
    assert [calls.answers[ticket].seals for ticket in (1, 2)] == [[b"seal a"], [b"seal b"]]


def test_a_call_alone_stays_what_it_is() -> None:
    calls = Calls()
    calls.get(1, "a")
    calls.batcher.flush()
    assert calls.begun == [(1, get_request(name("a"), sealed=False))]
    assert not calls.batcher.reply(1, got([b"A"])), "its answer goes straight to it"


def test_writes_of_one_key_stay_in_order() -> None:
    calls = Calls()
    calls.put(1, "a", b"first")
    calls.put(2, "b")
    assert calls.put(3, "a", b"second"), "what came before it is on its way"
    calls.batcher.flush()
    assert [request.values for _, request in calls.begun] == [[b"first", b"value"], [b"second"]]


def test_writes_of_one_key_stay_in_order_where_they_are_not_alike() -> None:
    calls = Calls()
    calls.put(1, "x", delete=True)
    calls.put(2, "k")
    calls.put(3, "k", delete=True)
    calls.put(4, "k", b"seen", contexts=[b"context"])
    calls.batcher.flush()
    order = [request for _, request in calls.begun if name("k") in request.names]
    assert [(request.delete, request.contexts) for request in order] == [
        *((False, []), (True, []), (False, [b"context"]))
    ]


def test_each_write_gets_its_own_outcome() -> None:
    calls = Calls()
    calls.put(1, "a")
    calls.put(2, "b")
    calls.batcher.flush()
    done = m.PutDone(0, 1, 2, [b"x"], False, [], [b"", b"context b"], [m.PutError.SIBLINGS, 0])
    calls.batcher.reply(calls.begun[0][0], done)
    first, second = calls.answers[1], calls.answers[2]
    assert (first.errors, second.errors) == ([m.PutError.SIBLINGS], [0])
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
        {"contexts": [b"context"]},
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
        _, owners = calls.lone.state.locate_all(request.names)
        assert owners is not None


def test_writes_that_are_passed_on_share_the_owner_they_go_to() -> None:
    calls = Calls(count=6)
    state = calls.lone.state
    strange = [
        number for number in range(200) if state.node_id not in state.locate(name(str(number)))[1]
    ]
    for number in strange:
        calls.put(number, str(number))
    calls.batcher.flush()
    for _, request in calls.begun:
        partitions = {state.locate(one)[0][:2] for one in request.names}
        assert len({state.owners_of(int.from_bytes(one))[0] for one in partitions}) == 1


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
            calls.answer(ticket, reply)
