"""Blocking calls of workers go to the shared member directly, with the guarantees of all calls."""

import asyncio
import os
import resource
import signal
import socket
import stat
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

import dynamokv
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.runtime.shared import direct_server, pool, unix_stream
from dynamokv.wire import messages as m
from tests.api.shared_workers import sharing, sockets_of
from tests.support.handles import runtime_of, session_of
from tests.waiting import until


def passes_the_core(kv, call):
    """Whether the call went through the worker's core."""
    core = runtime_of(kv).core
    before = core.state.requests.last_id
    call()
    return core.state.requests.last_id != before


def warm_up(kv):
    until(lambda: not passes_the_core(kv, lambda: kv.get("warm")), "calls are direct")


def attach(folder):
    return dynamokv.join(shared="attach", data_dir=folder)


def start(folder):
    """Without leases, so that reads reach the member."""
    return dynamokv.join(shared=True, data_dir=folder, durability="os", read_lease=0)


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("ring")


@pytest.fixture(scope="module")
def host(folder):
    with start(folder) as kv:
        yield kv


@pytest.fixture
def worker(host, folder):
    with attach(folder) as kv:
        warm_up(kv)
        yield kv


@pytest.fixture(params=["host", "worker"])
def kv(request):
    found = request.getfixturevalue(request.param)
    warm_up(found)
    return found


@contextmanager
def held(kv):
    """The loop of a handle stands still."""
    holds, go = threading.Event(), threading.Event()
    session_of(kv).thread.post(lambda: (holds.set(), go.wait(60)))
    assert holds.wait(20)
    try:
        yield
    finally:
        go.set()


@contextmanager
def unanswered(host):
    """The member carries out requests, and answers none. Yields the replies that it withholds."""
    server, replies = runtime_of(host).host.workers, []
    answer = server._answer
    server._answer = lambda request, began, _, reply: answer(request, began, replies.append, reply)
    try:
        yield replies
    finally:
        del server._answer


@contextmanager
def signal_when(condition, handler):
    main = threading.get_ident()
    previous = signal.signal(signal.SIGUSR1, lambda *_: handler())
    with ThreadPoolExecutor(1) as threads:
        threads.submit(
            lambda: until(condition, "the moment") and signal.pthread_kill(main, signal.SIGUSR1)
        )
        yield
    signal.signal(signal.SIGUSR1, previous)


def interrupt():
    raise KeyboardInterrupt


def test_reads_and_writes_go_past_the_core(kv):
    def calls():
        kv.put("key", 1)
        assert (kv.get("key"), kv.extend("key", 60)) == (1, True)
        assert kv.atomic("n").incr("n") == kv.atomic("n").get("n")
        kv.delete("key")

    assert not passes_the_core(kv, calls)


def test_a_worker_calls_while_its_own_loop_stands_still(worker):
    with held(worker):
        worker.put("key", 2)
        assert worker.get("key") == 2


def test_large_values_arrive_whole(kv):
    for size in (8_000, 60_000, 1_000_000):
        value = os.urandom(size)
        kv.put("large", value)
        assert kv.get("large") == value
        assert not passes_the_core(kv, lambda: kv.get("large"))


@pytest.mark.slow
def test_many_threads_share_a_few_connections_and_get_their_own_replies(worker, monkeypatch):
    monkeypatch.setattr(pool, "CONNECTIONS_MAX", 3)

    def calls(number):
        return [worker.put(f"t{number}", n) and worker.get(f"t{number}") for n in range(20)]

    with ThreadPoolExecutor(12) as threads:
        assert list(threads.map(calls, range(12))) == [list(range(20))] * 12
    assert 1 <= len(runtime_of(worker)._pool._streams) <= 3


def test_a_call_without_a_reply_ends_with_its_timeout(host, worker):
    calls = [
        (dynamokv.ReadFailed, lambda: worker.get("key", timeout=0.02)),
        (dynamokv.Indeterminate, lambda: worker.put("key", 3, timeout=0.02)),
        (dynamokv.Indeterminate, lambda: worker.atomic("n").incr("late", timeout=0.02)),
    ]
    for error, call in calls:
        warm_up(worker)
        with unanswered(host), pytest.raises(error, match="did not answer in time"):
            call()


def test_a_write_that_was_given_up_before_the_member_read_it_is_dropped(host, worker):
    worker.put("order", "first")
    with held(host), pytest.raises(dynamokv.Indeterminate):
        worker.put("order", "given up", timeout=0.02)
    assert worker.get("order") == "first"


def test_an_interrupted_call_leaves_its_reply_to_no_other(host, kv):
    kv.put("one", 1), kv.put("other", 2)
    with (
        unanswered(host) as replies,
        signal_when(lambda: replies, interrupt),
        pytest.raises(KeyboardInterrupt),
    ):
        kv.get("one", timeout=60)
    assert kv.get("other") == 2
    warm_up(kv)
    assert not runtime_of(kv)._local


def test_an_os_error_of_a_signal_handler_reaches_the_caller(host, worker):
    def time_out():
        raise TimeoutError("of the application")

    with (
        unanswered(host) as replies,
        signal_when(lambda: replies, time_out),
        pytest.raises(TimeoutError, match="of the application"),
    ):
        worker.get("one", timeout=60)


@pytest.mark.slow
def test_a_signal_handler_may_call_in_the_middle_of_a_call(host, worker):
    worker.put("one", 1), worker.put("other", 2)
    go, seen = threading.Event(), []
    session_of(host).thread.post(go.wait, 60)

    def handler():
        go.set()
        seen.append(worker.get("other"))

    with signal_when(lambda: not runtime_of(worker)._pool._idle, handler):
        assert worker.get("one", timeout=60) == 1
    assert seen == [2]


def test_no_call_overtakes_an_interrupted_write_that_went_through_the_core(host, worker):
    with (
        unanswered(host) as replies,
        signal_when(lambda: replies, interrupt),
        pytest.raises(KeyboardInterrupt),
    ):
        worker.put("interrupted", bytes(100_000), timeout=60)
    with pytest.raises(dynamokv.Overloaded, match="earlier writes"):
        worker.put("interrupted", "last", timeout=0.05)
    assert passes_the_core(worker, lambda: worker.put("order", "last"))
    assert not passes_the_core(worker, lambda: worker.get("order"))


def test_no_call_overtakes_a_change_of_a_rate_limit(kv):
    kv.limit_rate("1/s", bucket="limited")
    assert passes_the_core(kv, lambda: kv.get("key"))
    with pytest.raises(dynamokv.RateLimited):
        until(lambda: kv.bucket("limited").get("key"), "direct calls are limited")
    kv.limit_rate(None, bucket="limited")


@pytest.mark.slow
@pytest.mark.parametrize("closes", ["host", "worker"])
def test_close_makes_a_write_in_flight_indeterminate(tmp_path, closes):
    with start(tmp_path) as host, attach(tmp_path) as worker, ThreadPoolExecutor(1) as threads:
        kv = host if closes == "host" else worker
        warm_up(kv)
        with unanswered(host) as replies:
            call = threads.submit(kv.put, "key", 1, timeout=60)
            until(lambda: replies, "the member has the write")
            kv.close()
            assert isinstance(call.exception(20), dynamokv.ClosedError)
            assert isinstance(call.exception(), dynamokv.Indeterminate)


@pytest.mark.slow
def test_a_put_that_waits_for_an_owner_goes_on_at_the_next_shared_member(tmp_path):
    mine, theirs = tmp_path / "mine", tmp_path / "theirs"
    with start(mine) as host, attach(mine) as worker, ThreadPoolExecutor(1) as threads:
        member = runtime_of(host).host.member.core
        with dynamokv.join(seeds=[host.address], data_dir=theirs) as other:
            address = other.address
            runtime_of(other).before_close = None  # it keeps its vote, as when it is recycled
        until(lambda: len(member.state.peers.up) == 1, "the other owner is down")
        call = threads.submit(worker.put, "key", 1, timeout=60)
        until(lambda: member.pending.retries.waiting, "the put waits")
        host.close()
        assert not member.pending.retries.waiting
        with dynamokv.join(address, data_dir=theirs), start(mine):
            assert call.result(60).acks == 2


@pytest.mark.slow
def test_writes_whose_member_is_lost_are_applied_once(tmp_path):
    with start(tmp_path) as host, attach(tmp_path) as worker, ThreadPoolExecutor(2) as threads:
        with unanswered(host) as replies:
            calls = []
            for call in (worker.atomic("n").incr, lambda key, **it: worker.put(key, 1, **it)):
                until(lambda: runtime_of(worker)._pool._idle or grow(worker), "a connection")
                calls.append(threads.submit(call, "key", timeout=60))
                until(lambda: len(replies) == len(calls), "the member has applied it")
            host.close()
        with start(tmp_path) as successor:
            assert calls[0].result() == successor.atomic("n").get("key") == 1
            assert calls[1].result().context == replies[1].contexts[0]
            warm_up(worker)


def grow(kv):
    session_of(kv).view(lambda runtime: runtime._pool.grow())


@pytest.mark.slow
def test_a_write_to_the_member_of_this_process_goes_on_with_the_next_one(tmp_path):
    with start(tmp_path) as kv, ThreadPoolExecutor(1) as threads:
        warm_up(kv)
        with unanswered(kv) as replies:
            call = threads.submit(kv.atomic("n").incr, "key", timeout=60)
            until(lambda: replies, "the member has applied it")
            session_of(kv).run(lambda runtime: runtime.host._end_and_give_back(wipe=False))
        assert call.result() == kv.atomic("n").get("key") == 1


@pytest.mark.slow
def test_no_increment_is_lost_or_doubled_when_the_member_is_killed(tmp_path):
    with sharing(1, data_dir=str(tmp_path)) as [first], start(tmp_path) as kv:
        warm_up(kv)
        counter = kv.atomic("n", timeout=60)
        with ThreadPoolExecutor(4) as threads:
            results = threads.map(lambda _: counter.incr("n"), range(60))
            next(results)
            first.kill()
        assert counter.get("n") == 60
        warm_up(kv)


def test_a_forked_child_holds_no_connection_and_the_parent_goes_on(worker):
    [descriptor] = [it.descriptor for it in runtime_of(worker)._pool._idle]
    child = os.fork()
    if not child:
        os._exit(stat.S_ISSOCK(os.fstat(descriptor).st_mode))
    assert os.waitpid(child, 0)[1] == 0
    assert not passes_the_core(worker, lambda: worker.get("key"))


def test_the_blocking_view_calls_directly(host, folder):
    async def application():
        async with dynamokv.AsyncNode(shared="attach", data_dir=folder) as kv:
            await asyncio.to_thread(warm_up, kv.blocking)

    asyncio.run(application())


def test_a_worker_learns_a_new_topology_from_a_direct_reply(kv):
    runtime = runtime_of(kv)
    epoch, runtime.state.ring.epoch = runtime.state.ring.epoch, 0
    assert not passes_the_core(kv, lambda: kv.get("key"))
    until(lambda: runtime.state.ring.epoch == epoch, "it has asked the member")


@pytest.mark.slow
def test_the_socket_is_private_and_is_created_again(host, folder):
    path = sockets_of(folder)[1]
    path.unlink()
    until(path.exists, "the socket is back")
    with attach(folder) as kv:
        warm_up(kv)
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.slow
def test_calls_work_with_a_member_that_offers_no_direct_calls(tmp_path):
    with start(tmp_path) as host:
        session_of(host).view(lambda runtime: runtime.host.workers.direct._stop_listening())
        with attach(tmp_path) as kv:
            assert all(passes_the_core(kv, lambda: kv.put("key", 1)) for _ in range(5))


@pytest.mark.parametrize("side", [pool, direct_server])
def test_calls_work_when_no_descriptor_can_be_spared(host, folder, side, monkeypatch):
    monkeypatch.setattr(side, "can_spare", lambda *_: False)
    with attach(folder) as kv:
        assert all(passes_the_core(kv, lambda: kv.put("key", 1)) for _ in range(5))


def test_connections_leave_most_descriptors_to_the_application(monkeypatch):
    with socket.socket(socket.AF_UNIX) as connection:
        number = connection.fileno()
        monkeypatch.setattr(resource, "getrlimit", lambda _: (8 * number, 0))
        assert unix_stream.can_spare(connection, number - 1)
        assert not unix_stream.can_spare(connection, number)
        monkeypatch.setattr(resource, "getrlimit", lambda _: (2 * number, 0))
        assert not unix_stream.can_spare(connection, 0)


@pytest.mark.parametrize("sent", [b"\xff" * 40, b"\0\0\0\1\0", m.Identify(0)])
def test_the_member_closes_a_connection_that_sends_nonsense(host, folder, sent, caplog):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(sockets_of(folder)[1]))
        assert connection.recv(1000)
        end = unix_stream.UnixStream(connection)
        connection.send(sent) if type(sent) is bytes else end.send(sent)
        assert end.wait(20)
        assert connection.recv(1000) == b""
    assert "malformed frame" in caplog.text


def test_a_message_is_received_however_it_is_cut():
    message = m.GetDone(0, 1, 1, [], [b"record"], [])
    one, other = socket.socketpair()
    sender, receiver = unix_stream.UnixStream(one), unix_stream.UnixStream(other)
    sender.send(message)
    data = other.recv(1000)
    for cut in range(1, len(data)):
        one.send(data[:cut])
        assert receiver.receive() is None
        one.send(data[cut:])
        assert receiver.receive() == message


def test_a_put_whose_coordinator_has_stopped_is_looked_up(kv, monkeypatch):
    def stopped(put, writes):
        monkeypatch.undo()
        return m.Failed.because(put.origin.id, m.FailedCode.INDETERMINATE, "", m.Cause.STOPPED)

    value = os.urandom(8)
    monkeypatch.setattr(PutOp, "_receipt", stopped)
    assert passes_the_core(kv, lambda: kv.put("looked up", value))
    assert kv.get("looked up") == value
