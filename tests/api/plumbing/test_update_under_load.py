"""``update`` among so many callers that members shed requests, or a queue outlasts the timeout."""

from contextlib import suppress

import pytest

import dynamokv
from dynamokv.api.atomic import updates
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from tests.support.handles import scope_of, session_of

both_kinds = pytest.mark.parametrize("kind", ["bucket", "atomic"])


@pytest.fixture
def ring():
    with Ring(1) as ring:
        yield ring


def refuse(monkeypatch, kv, numbers, *, no_room=False):
    """Refuse the requests with these numbers. Returns the list of all."""
    real, requests = session_of(kv).call, []

    def call(request):
        requests.append(request)
        if len(requests) in numbers:
            cause = m.NO_ROOM if no_room else m.NO_CAUSE
            return m.Failed.because(0, m.FailedCode.OVERLOADED, "busy", cause)
        return real(request)

    monkeypatch.setattr(session_of(kv), "call", call)
    return requests


def bucket_of(kv, kind):
    return kv.atomic("b") if kind == "atomic" else kv.bucket("b", resolver="latest")


@both_kinds
def test_a_shed_read_and_a_shed_write_are_repeated(ring, monkeypatch, kind):
    bucket, requests = bucket_of(ring[0], kind), refuse(monkeypatch, ring[0], {1, 3})
    bucket.update("key", lambda n: n + 1, default=0)
    assert len(requests) > 3
    assert bucket.get("key") == 1


@both_kinds
@pytest.mark.parametrize("no_room", [False, True])
def test_a_lasting_refusal_is_raised_and_a_full_ring_at_once(ring, monkeypatch, kind, no_room):
    requests = refuse(monkeypatch, ring[0], range(2, 1000), no_room=no_room)
    with pytest.raises(dynamokv.Overloaded, match="busy"):
        bucket_of(ring[0], kind).update("key", lambda _: 1, timeout=0.5)
    assert (len(requests) == 2) == no_room


def test_the_default_timeout_begins_again_while_the_callers_ahead_are_served(ring):
    session, scope = session_of(ring[0]), scope_of(ring[0].atomic("b"))._replace(budget_ms=1000)
    first, patient, hurried = (
        updates.update(session, scope, "key", str, 0, None, timeout) for timeout in (9, None, 1)
    )
    request, *_ = map(next, (first, patient, hurried))
    ring.advance(2)
    with suppress(StopIteration):
        while True:
            request = first.send(session.call(request))
    with pytest.raises(dynamokv.Overloaded):
        next(hurried)
    assert type(next(patient)) is m.AtomicRequest
    patient.close()
