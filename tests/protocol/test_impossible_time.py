"""A member whose system clock is impossible coordinates no write."""

from dynamokv.protocol.base import effects as e
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import UNIQUE_BYTES, date_of, dated_token
from tests.protocol.extensions.paxos import requests as atomic
from tests.protocol.single_node import CLIENT, SingleNode, failed, only, put_request


def test_writes_are_refused_with_the_cause():
    lone = SingleNode()
    lone.state.health.watch_clock(lambda: "year 9999")
    assert failed(lone.step(e.Request(1, put_request()))) == m.FailedCode.USAGE
    assert only(m.Failed, lone.receive(CLIENT, put_request())).detail == "year 9999"
    repeated = atomic.write(b"value")._replace(again=True)
    assert failed(lone.step(e.Request(2, repeated))) == m.FailedCode.INDETERMINATE


def test_a_token_has_no_impossible_date():
    dates = [date_of(dated_token(it, bytes(UNIQUE_BYTES))) for it in (-1, 5, 1 << 47)]
    assert dates == [0, 5, 0]
