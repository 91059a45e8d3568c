"""No put overtakes an earlier one of its key whose batch is sent back."""

from random import Random

import pytest

from dynamokv.runtime.calls.followers import STALL_SECONDS
from dynamokv.wire import messages as m
from tests.protocol.single_node import put_request
from tests.runtime.calls.test_batcher import Calls, name, stored


def behind_a_batch(budget_ms):
    calls = Calls()
    calls.put(1, "a", contexts=[b"seen"])
    calls.put(2, "b", contexts=[b"seen"])
    calls.put(3, "a", budget_ms=budget_ms)
    calls.put(4, "c")
    calls.batcher.flush()
    assert [ticket for ticket, _ in calls.begun] == [-2, 4], "only its own key waits"
    return calls


@pytest.mark.parametrize(("budget_ms", "seconds"), [(10_000, STALL_SECONDS), (250, 0.125)])
def test_a_follower_does_not_outwait_a_stalled_owner(budget_ms, seconds):
    calls = behind_a_batch(budget_ms)
    assert calls.waits == [pytest.approx(seconds)]
    calls.lone.wait(seconds + 0.001)
    calls.batcher.flush()
    assert calls.begun[-1][1].budget_ms == budget_ms - seconds * 1000 - 1


def test_a_cancelled_follower_is_never_sent():
    calls = behind_a_batch(10_000)
    calls.batcher.forget(3)
    calls.batcher.reply(-2, stored(b"A", b"B"))
    calls.batcher.flush()
    assert len(calls.begun) == 2


@pytest.mark.parametrize("seed", range(5))
def test_puts_of_a_key_are_applied_in_order_whichever_batches_come_back(seed):
    random, calls, last, applied = Random(seed), Calls(), {}, {}

    def serve_one():
        ticket, put = calls.begun.pop(0)
        if ticket < 0 and put.contexts and len({*put.names}) > 1 and random.random() < 0.5:
            reply = m.Failed.because(0, m.FailedCode.NO_COPY, "too large")
        else:
            for key, value in zip(put.names, put.values, strict=True):
                assert applied.get(key, b"") < value
                applied[key] = value
            reply = stored(*put.values)
        if not calls.batcher.reply(ticket, reply):
            calls.batcher.request_ended(ticket)
            calls.answer(ticket, reply)
        calls.batcher.flush()

    for ticket in range(1, 301):
        names = [*map(name, random.sample("abcdefgh", 1 + (random.random() < 0.1)))]
        values, contexts = [ticket.to_bytes(2)] * len(names), random.choice(([], [b"seen"]))
        last.update(zip(names, values, strict=True))
        put = put_request(names=names, values=values, contexts=contexts * len(names))
        calls.batcher.add(ticket, put)
        while calls.begun and random.random() < 0.4:
            serve_one()
    calls.batcher.flush()
    while calls.begun:
        serve_one()
    assert (applied, len(calls.answers), calls.batcher._followers._since) == (last, 300, {})
