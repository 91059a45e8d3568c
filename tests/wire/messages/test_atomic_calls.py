"""The encoded calls of an atomic batch."""

import pytest

from dynamokv.wire.messages import atomic
from tests.protocol.extensions.paxos.requests import increment, write


def test_calls_in_columns_are_encoded_as_single_ones():
    calls = [write(b"\0a")._replace(expected=7), write(b"")._replace(ttl_ms=9)]
    columns = zip(*[(it.content, it.expected, it.ttl_ms, it.token) for it in calls], strict=True)
    assert atomic.encode_calls(atomic.WRITE, *columns) == [*map(atomic.encode_call, calls)]


@pytest.mark.parametrize("keeps_expiry", [False, True])
def test_the_flags_are_in_the_second_byte(keeps_expiry):
    request = increment(1)._replace(keeps_expiry=keeps_expiry, id=0, version=0, budget_ms=0)
    first = atomic.encode_call(request)
    retry = atomic.as_retry(first)
    assert (first[1], retry[1]) == (keeps_expiry, keeps_expiry + 2)
    assert (atomic.is_retry(first), atomic.is_retry(retry)) == (False, True)
    assert atomic.decode_call(request.names[0], first) == request
    assert atomic.decode_call(request.names[0], retry) == request._replace(again=True)
