"""Batches: their parts and timeouts, invalid arguments, and errors that affect one key only.

A large ``batch_get`` needs several replies, because libzmq drops the connection above 64 MiB a
frame.
"""

from __future__ import annotations

import os
import threading
from typing import Any

import pytest

import dynamokv
from dynamokv import limits
from dynamokv.api.batches import batches
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.record_reads import read_records
from dynamokv.api.receipts import BatchResult
from dynamokv.errors import Indeterminate, Overloaded
from dynamokv.testing.ring import Ring
from dynamokv.wire import messages as m

KEYS = [f"k{number}" for number in range(10)]


class Clock:
    """A moment; the test moves it."""

    def __init__(self) -> None:
        self.seconds = 100.0

    def monotonic(self) -> float:
        return self.seconds

    def wall_ms(self) -> int:
        return 0


class Session:
    """One ring of three, which owns everything together."""

    def read_here(self, name: bytes) -> bytes | None:
        return None

    def copy_of(self, name: bytes) -> bytes | None:
        return None

    def group(self, names: list[bytes], sizes: list[int], put_level=None) -> list[list[int]]:
        return [list(range(len(names)))]


def answer(request: Any) -> m.Message:
    if type(request) is m.GetRequest:
        return m.GetDone(0, 1, 2, [], [b""] * len(request.names), [])
    return m.PutDone(0, 1, 2, [], False, [], [b"c"] * len(request.names), [])


def play(call: Call[BatchResult[Any]], clock: Clock, seconds: float) -> tuple[Any, list[int]]:
    """The result when each part takes so long, and the milliseconds that each was given."""
    given: list[int] = []
    try:
        requests = next(call)
        while True:
            while isinstance(requests, float):  # a pause between two steps
                requests = next(call)
            given += [request.budget_ms for request in requests]
            clock.seconds += seconds
            requests = call.send([answer(request) for request in requests])
    except StopIteration as done:
        return done.value, given


def batch(kind: str, clock: Clock, timeout: float | None) -> Call[BatchResult[Any]]:
    scope = Scope(clock=clock)
    if kind == "get":
        return batches.batch_get(Session(), scope, KEYS, None, None, timeout)
    options = calls.writing(scope, None, None, None, timeout)
    if kind == "put":
        return batches.batch_put(Session(), options, dict.fromkeys(KEYS, 1), timeout)
    return batches.batch_delete(Session(), options, KEYS, timeout)


@pytest.mark.parametrize("kind", ["get", "put", "delete"])
def test_only_what_was_not_its_turn_in_time_fails(
    kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "BATCH_ITEMS_MAX", 4)
    clock = Clock()
    result, given = play(batch(kind, clock, timeout=3.0), clock, seconds=2.0)
    assert given == [3000, 1000]
    assert list(result) == KEYS[:8]
    assert list(result.errors) == KEYS[8:]
    assert all(type(error) is Overloaded for error in result.errors.values())


@pytest.mark.parametrize("kind", ["get", "put", "delete"])
def test_each_part_has_the_default_timeout(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BATCH_ITEMS_MAX", 4)
    clock = Clock()
    result, given = play(batch(kind, clock, timeout=None), clock, seconds=4.0)
    assert given == [10_000] * 3
    assert list(result) == KEYS
    assert result.ok


@pytest.mark.parametrize("busy_seconds", [1, 100])
def test_a_large_read_repeats_what_its_own_load_had_refused(busy_seconds):
    """Up to half of the keys of 150 MB failed with ``Overloaded``."""
    clock, asked = Clock(), []
    scope, until = Scope(clock=clock), clock.seconds + busy_seconds

    def reply_to(request):
        asked.append(request)
        if len(asked) > 1 and clock.seconds < until:
            return m.Failed.because(0, m.FailedCode.OVERLOADED, "busy")
        return m.GetDone(0, 1, 2, [], [b""], [])

    call = batches.batch_get(Session(), scope, KEYS, None, None, None)
    try:
        step = call.send([*map(reply_to, next(call))])
        while True:
            if isinstance(step, list):
                assert len(step) <= 4
                step = call.send([*map(reply_to, step)])
            else:
                clock.seconds += step
                step = next(call)
    except StopIteration as done:
        result = done.value
    assert list(result) == (KEYS if busy_seconds == 1 else KEYS[:1])
    assert [type(it) for it in result.errors.values()] == [Overloaded] * (len(KEYS) - len(result))


def test_each_answer_to_a_read_of_records_has_its_own_timeout():
    clock, first_only = Clock(), [m.GetDone(0, 1, 2, [], [b""], [])]
    call = read_records(Session(), Scope(clock=clock), [b"a", b"b", b"c"], 0)
    next(call)
    for rest in ([b"b", b"c"], [b"c"]):
        clock.seconds += 8
        assert call.send(first_only)[0].names == rest


def test_values_are_cut_by_their_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 1000)
    clock = Clock()
    options = calls.writing(Scope(clock=clock), None, None, None, None)
    call = batches.batch_put(Session(), options, dict.fromkeys(KEYS, b"v" * 400), None)
    result, given = play(call, clock, seconds=1.0)
    assert len(given) == 4
    assert list(result) == KEYS


def test_what_was_under_way_may_have_happened(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BATCH_ITEMS_MAX", 4)
    clock = Clock()
    call = batch("put", clock, timeout=1.0)
    next(call)
    clock.seconds += 1.0
    with pytest.raises(StopIteration) as done:
        call.send([m.Failed(0, m.FailedCode.INDETERMINATE, 2, 1, [], "")])
    found = [type(error) for error in done.value.value.errors.values()]
    assert found == [Indeterminate] * 4 + [Overloaded] * 6


def test_values_that_do_not_fit_one_answer_are_asked_for_again() -> None:
    clock = Clock()
    call = batch("get", clock, timeout=None)
    requests = next(call)
    for sizes in ([10], [1] * 4, [1] * 4):
        assert [len(request.names) for request in requests] == sizes
        assert {request.budget_ms for request in requests} == {10_000}
        clock.seconds += 4.0
        requests = call.send([m.GetDone(0, 1, 2, [], [b""], []) for _ in requests])
    with pytest.raises(StopIteration) as done:
        call.send([answer(request) for request in requests])
    assert list(done.value.value) == KEYS


VALUE = os.urandom(limits.VALUE_BYTES_MAX - 5)
COUNT = limits.FRAME_BYTES_MAX // limits.VALUE_BYTES_MAX + 10


@pytest.mark.slow
def test_a_client_reads_more_than_a_frame_holds() -> None:
    keys = [f"k{number}" for number in range(COUNT)]
    with dynamokv.join(durability="os") as node, dynamokv.connect([node.address]) as client:
        for key in keys:
            node.put(key, VALUE)
        failed: list[BaseException] = []
        over = threading.Event()

        def others() -> None:
            while not over.is_set():
                try:
                    client.get("k0")
                except dynamokv.DynamoKVError as error:
                    failed.append(error)

        thread = threading.Thread(target=others)
        thread.start()
        found = client.batch_get(keys)
        over.set()
        thread.join()
        assert not found.errors
        assert list(found) == keys
        assert all(value == VALUE for value in found.values())
        assert not failed
        assert node.metrics()["counters"]["frames_too_large"] == 0


def only_numbers(values: list[Any]) -> int:
    return sum(values)


@pytest.mark.slow
def test_the_other_keys_of_the_batch_are_read() -> None:
    with Ring(3) as ring:
        bucket = ring[0].bucket("b", resolver=only_numbers)
        for key, second in (("good", 2), ("bad", "two")):
            context = bucket.read(key).context
            bucket.put(key, 1, context=context)
            bucket.put(key, second, context=context)
        found = bucket.batch_get(["good", "bad"], partial=True)
        assert found == {"good": 3}
        assert type(found.errors["bad"]) is TypeError
        with pytest.raises(TypeError):
            found.raise_for_errors()


@pytest.mark.parametrize("keys", ["user", b"user"])
def test_a_batch_of_one_text_is_refused(keys: str | bytes) -> None:
    with dynamokv.join("127.0.0.1:0") as kv:
        with pytest.raises(dynamokv.UsageError, match="list of keys"):
            kv.batch_get(keys)  # type: ignore[arg-type]
        with pytest.raises(dynamokv.UsageError, match="list of keys"):
            kv.batch_delete(keys)  # type: ignore[arg-type]
        assert kv.batch_get(["user"]) == {"user": None}
