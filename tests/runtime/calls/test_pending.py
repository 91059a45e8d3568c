"""Calls of a process, over a loop and an executor that only note what they are told."""

from __future__ import annotations

from typing import Any, cast

import pytest

from dynamokv import limits
from dynamokv.protocol.coordinator.retries import FailedCall, Retries
from dynamokv.runtime.calls.pending import Calls
from dynamokv.wire import messages as m
from tests.protocol.single_node import SingleNode, get_request, put_request


class Noted:
    """The loop, the executor and a waiter.

    Attributes:
        told: what was called, in order.
    """

    def __init__(self) -> None:
        self.told: list[str] = []
        self.replies: list[Any] = []

    def __getattr__(self, name: str) -> Any:
        return lambda *_, **__: self.told.append(name)

    def time(self) -> float:
        return 0.0

    def set_result(self, reply: Any) -> None:
        self.replies.append(reply)


class Waiter(Noted):
    def done(self) -> bool:
        return False


def calls_of(noted: Noted) -> Calls:
    state = SingleNode(restart_seconds=10).state
    parts = cast(Any, noted), state, cast(Any, noted)
    return Calls(*parts, lambda: noted.told.append("end"), lambda: noted.told.append("end soon"))


@pytest.mark.parametrize(
    "request_", [put_request(contexts=[b"context"]), get_request(b"a", b"b"), get_request()]
)
def test_the_round_ends_also_where_a_call_went_alone(request_: Any) -> None:
    """Only then the timer hears of its deadline."""
    noted = Noted()
    calls = calls_of(noted)
    calls.submit(get_request(), cast(Any, Waiter()))
    noted.told.clear()
    calls.submit(request_, cast(Any, Waiter()))
    assert noted.told[-1] == "end soon"


def test_refused_calls_say_nothing_about_how_long_calls_take(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "CALLS_AT_ONCE", 1)
    monkeypatch.setattr(limits, "CALLS_WAITING_MAX", 1)
    calls, waiter = calls_of(Noted()), Waiter()
    for number in range(5):
        calls.submit(put_request(names=[b"\0%d" % number]), cast(Any, waiter))
    assert [type(reply) for reply in waiter.replies] == [m.Failed] * 2
    assert calls.queue._ended == 0


def test_the_reply_to_a_batch_ends_a_round():
    """Atomic calls that have waited for the batch start then, and not by a timer."""
    noted = Noted()
    calls = calls_of(noted)
    tickets = []
    calls._batcher._begin = lambda ticket, _: tickets.append(ticket)
    for _ in range(3):
        calls.submit(put_request(names=[b"\0%d" % len(calls)]), Waiter())
    calls.end_round()
    noted.told.clear()
    calls.on_reply(*tickets, m.Failed.because(0, m.FailedCode.INDETERMINATE, "no"))
    assert noted.told == ["end soon"]


def test_a_batched_call_waits_for_the_next_member():
    """It reached the core after the others were held, and raised ``Unavailable``."""
    noted, retries = Noted(), Retries(SingleNode().state)
    failure = m.Failed.because(0, m.FailedCode.UNAVAILABLE, "")

    def refuse(ticket, request):
        retries.waiting[ticket] = FailedCall(ticket, request, 1e6, failure)

    noted.request, retries.close = refuse, list
    calls = calls_of(noted)
    tickets = [calls.submit(put_request(names=[b"\0%d" % it]), Waiter()) for it in range(3)]
    held = calls.hold(retries)
    assert [it for it in tickets if it in held] == tickets
