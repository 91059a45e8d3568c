"""A write that gets no answer raises ``Indeterminate``: no error denies what may have happened."""

import asyncio
import copy
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynamokv
from dynamokv.api.plumbing.replies import error_of
from dynamokv.api.plumbing.sessions import waiters
from dynamokv.runtime.shared.server import Answer
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from tests.support.handles import runtime_of, session_of
from tests.waiting import until

WRITES = {
    "put": lambda kv, **options: kv.put("key", 1, **options),
    "touch": lambda kv, **options: kv.extend("key", 60, **options),
    "incr": lambda kv, **options: kv.atomic("counters").incr("key", **options),
    "atomic touch": lambda kv, **options: kv.atomic("counters").expire("key", 60, **options),
}
READS = {
    "get": lambda kv, **options: kv.get("key", **options),
    "atomic get": lambda kv, **options: kv.atomic("counters").get("key", **options),
}
CALLS = WRITES | READS


@pytest.fixture
def stalled(monkeypatch):
    """A member whose loop does not run."""
    monkeypatch.setattr(waiters, "ANSWER_GRACE_SECONDS", 0)
    resume = threading.Event()
    with dynamokv.join() as kv:
        session_of(kv).thread.post(resume.wait, 60)
        yield kv
        resume.set()


def swallow_requests(kv):
    """Let the calls of a handle start, and never end. Returns the list of their requests."""
    started, runtime = [], runtime_of(kv)
    runtime.executor.request = lambda _, request: started.append(request)
    return started


def test_a_stalled_loop_makes_writes_indeterminate_and_reads_failed(stalled):
    for name, call in CALLS.items():
        expected = dynamokv.Indeterminate if name in WRITES else dynamokv.ReadFailed
        with pytest.raises(expected, match="event loop"):
            call(stalled, timeout=0.001)


def test_a_stalled_loop_makes_a_write_behind_a_read_indeterminate(stalled):
    read = m.GetRequest(0, 0, 1, 0, False, [b"\0key"])
    with pytest.raises(dynamokv.Indeterminate):
        session_of(stalled).call_all([read, m.Touch(0, 0, 1, 0, 1000, b"\0key")])


@pytest.mark.sampled
@pytest.mark.parametrize("name", CALLS)
def test_close_makes_a_blocking_write_in_flight_indeterminate(name):
    with ThreadPoolExecutor(1) as pool, dynamokv.join() as kv:
        started = swallow_requests(kv)
        call = pool.submit(CALLS[name], kv, timeout=60)
        until(lambda: started, "the call has started")
    assert isinstance(call.exception(), dynamokv.ClosedError)
    assert isinstance(call.exception(), dynamokv.Indeterminate) == (name in WRITES)


@pytest.mark.parametrize("name", [*CALLS, "batch_put"])
def test_close_makes_an_asyncio_write_in_flight_indeterminate(name):
    call = CALLS.get(name, lambda kv: kv.batch_put({"key": 1}))

    async def application():
        async with dynamokv.AsyncNode() as kv:
            started = swallow_requests(kv)
            task = asyncio.create_task(call(kv))
            await asyncio.sleep(0)
            assert started
        with pytest.raises(dynamokv.ClosedError) as raised:
            await task
        assert isinstance(raised.value, dynamokv.Indeterminate) == (name not in READS)

    asyncio.run(application())


def test_a_write_after_close_is_certainly_not_applied():
    with dynamokv.join() as kv:
        pass
    for write in WRITES.values():
        with pytest.raises(dynamokv.ClosedError) as raised:
            write(kv)
        assert not isinstance(raised.value, dynamokv.Indeterminate)


@pytest.mark.sampled
@pytest.mark.parametrize("fault", ["pause", "crash"])
@pytest.mark.parametrize("name", CALLS)
def test_a_simulated_member_that_stops_makes_a_write_in_flight_indeterminate(name, fault):
    async def application(ring):
        ring.partition(["n1"])
        task = asyncio.create_task(CALLS[name](ring[0].asynchronous, timeout=0.5))
        await asyncio.sleep(0)
        getattr(ring, fault)("n1")
        with pytest.raises(dynamokv.DynamoKVError, match="n1") as raised:
            await task
        assert isinstance(raised.value, dynamokv.Indeterminate) == (name in WRITES)
        assert isinstance(raised.value, dynamokv.ClosedError) == (fault == "crash")

    with Ring(3) as ring:
        asyncio.run(application(ring))


def test_a_shared_member_that_closes_refuses_no_request_that_it_has_begun():
    sent = []
    answer = Answer(sent.append, 7)
    answer.set_exception(dynamokv.ClosedError())
    assert answer.done()
    assert sent == []


def test_a_request_that_could_not_be_repeated_is_indeterminate():
    assert type(error_of(m.Failed(0, m.FailedCode.REPEAT, 0, 0, [], ""))) is dynamokv.Indeterminate


def test_the_error_of_a_closed_write_can_be_copied():
    error = dynamokv.ClosedDuringWrite(1, 0, (), "closed")
    assert str(copy.deepcopy(error)) == str(error)
