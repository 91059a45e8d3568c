"""Both drivers give a call the same outcomes, and close it when a wait ends with an exception."""

import asyncio
from functools import partial

import pytest

from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.drivers import Until, run, run_async, settle
from dynamokv.testing import Ring
from tests.support.handles import scope_of, session_of


@pytest.fixture
def ring():
    with Ring(1) as ring:
        yield ring


@pytest.fixture(params=["thread", "task"])
def result_of(request, ring):
    session = session_of(ring[0])
    if request.param == "thread":
        return partial(run, session)
    return lambda call: asyncio.run(run_async(session, call))


def test_a_call_mixes_requests_sleeps_and_waits(ring, result_of):
    scope, scheduler = scope_of(ring[0]), session_of(ring[0]).scheduler()
    request, now = calls.get_request(scope, "key", None, None), scope.clock.monotonic
    ring[0].put("key", "value")

    def call():
        replies = [(yield request), *(yield [request, request])]
        assert [calls.value_in(scope, it, None, "key") for it in replies] == ["value"] * 3
        began = now()
        yield 3.0
        assert now() - began == pytest.approx(3.0, abs=0.01)
        assert (yield Until(scheduler, lambda _: None, 2.0)) is None
        assert now() - began == pytest.approx(5.0, abs=0.01)
        return (yield Until(scheduler, lambda it: scheduler.post(partial(settle, it, "result"))))

    assert result_of(call()) == "result"


def test_the_exception_of_a_wait_closes_the_call_and_is_not_thrown_into_it(ring, result_of):
    seen = []

    def fail(_future):
        raise TimeoutError

    def call():
        try:
            yield Until(session_of(ring[0]).scheduler(), fail, 1.0)
        except BaseException as error:
            seen.append(type(error))
            raise

    kept = call()  # or the garbage collector would close it
    with pytest.raises(TimeoutError):
        result_of(kept)
    assert seen == [GeneratorExit]
