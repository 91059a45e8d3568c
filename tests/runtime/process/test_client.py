"""Direct calls of a blocking client: they bypass its event loop, and keep all its guarantees."""

from __future__ import annotations

import gc
import itertools
import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import cbor2
import pytest

import dynamokv
from dynamokv import limits
from dynamokv.errors import ClosedDuringWrite, ClosedError, Indeterminate, RateLimited
from dynamokv.protocol.overload.hedging import Hedging
from dynamokv.transport import lines, zeromq
from dynamokv.version import PREVIOUS_RELEASE
from dynamokv.wire.frame import HEAD_BYTES
from dynamokv.wire.messages import PutRequest
from dynamokv.wire.schema import TAG_OF
from tests.api.plumbing.sessions.test_interrupts import interrupt_at_call
from tests.api.plumbing.sessions.test_reentry import interrupted
from tests.api.test_secrets import secret_file
from tests.support.handles import runtime_of
from tests.support.lines import (
    calls_through_loop,
    connections_to,
    descriptors,
    held,
    lines_of,
    open_lines,
)
from tests.waiting import SECONDS, until

ROOT = Path(__file__).resolve().parents[3]


@pytest.fixture(autouse=True)
def _lines_open_soon(monkeypatch):
    monkeypatch.setattr(zeromq, "SAFETY_SECONDS", 0.005)


@pytest.fixture(scope="module")
def member():
    with dynamokv.join(durability="os") as kv:
        yield kv


@pytest.fixture
def client(member):
    with dynamokv.connect([member.address], request_timeout=SECONDS) as kv:
        yield open_lines(kv)


@pytest.fixture
def threads():
    with ThreadPoolExecutor(100) as pool:
        yield pool


@pytest.fixture
def patient(monkeypatch):
    """A caller stays on its line for as long as the test takes."""
    monkeypatch.setattr(limits, "FORWARD_LATE_SECONDS", 2 * SECONDS)
    monkeypatch.setattr(Hedging, "early", lambda _hedging, _outlier, delay: delay)


def keep_one_line(monkeypatch, client):
    """Leave the client a single line, which no timer takes from its pool."""
    monkeypatch.setattr(lines, "LINES_PER_MEMBER", 1)
    monkeypatch.setattr(lines.LinePool, "sweep", lambda *_: None)
    client.ring()  # the loop has ended its last sweep
    [line, *others] = lines_of(client)
    for other in others:
        line.pool.idle.remove(other)
        other.close()
    open_lines(client)
    return line


@pytest.mark.usefixtures("patient")
def test_plain_calls_are_answered_while_the_event_loop_stands_still(client):
    large = os.urandom(300_000)
    client.put("large", large)
    with held(client):
        client.put("k", 1)
        assert client.get("k") == 1
        assert client.get("large") == large
        assert client.atomic("direct").incr("n") == 1


@pytest.mark.slow
def test_a_late_write_is_sent_once_and_its_line_is_used_again(member, client, monkeypatch, threads):
    line, received = keep_one_line(monkeypatch, client), []
    receive = runtime_of(member).core.receive
    monkeypatch.setattr(limits, "FORWARD_LATE_SECONDS", 0.01)
    monkeypatch.setattr(
        runtime_of(member).core, "receive", lambda *it: received.append(it[1]) or receive(*it)
    )
    with held(member):
        put = threads.submit(client.put, "late", 1)
        until(lambda: runtime_of(client).transport.watches, "the loop takes over")
    put.result()
    assert [type(one).__name__ for one in received].count("PutRequest") == 1
    until(lambda: line in line.pool.idle, "the line is returned")


@pytest.mark.usefixtures("patient")
def test_a_put_waits_for_the_direct_put_of_another_thread(member, client, threads):
    """Each had a connection of its own, and the member read them in any order."""
    with held(member):
        earlier = threads.submit(client.put, "job", "running")
        until(runtime_of(member).transport.has_frames, "the request arrives")
        later = threads.submit(client.put, "job", "done")
        until(lambda: runtime_of(client).calls.put_order._lines, "the later put waits")
    assert earlier.result().acks == later.result().acks == 1
    assert client.get("job") == "done"


def test_a_member_of_the_previous_release_gets_direct_puts_in_their_old_form(monkeypatch):
    """It would drop a put with the field ``keeps_expiry``."""
    items, send = [], lines.LinePool.send

    def note(pool, frame):
        items.extend(cbor2.loads(frame[HEAD_BYTES:]))
        return send(pool, frame)

    monkeypatch.setattr(lines.LinePool, "send", note)
    with (
        dynamokv.join(rollback_to=PREVIOUS_RELEASE) as previous,
        dynamokv.connect([previous.address], request_timeout=SECONDS) as client,
    ):
        open_lines(client)
    counts = {len(fields) for tag, *fields in items if tag == TAG_OF[PutRequest]}
    assert counts == {PutRequest._fields.index("keeps_expiry")}


def test_a_write_without_an_answer_ends_at_its_timeout(member, client):
    with held(member), pytest.raises(Indeterminate, match="no answer in time"):
        client.put("k", 1, timeout=0.05)
    open_lines(client)


def test_an_error_arrives_as_through_the_loop_and_costs_no_line(client, monkeypatch):
    line = keep_one_line(monkeypatch, client)
    with pytest.raises(dynamokv.UsageError, match="consistency 5 cannot be met"):
        client.get("k", consistency=5)
    until(lambda: line in line.pool.idle, "the line is returned")


@pytest.mark.usefixtures("patient")
def test_a_write_whose_line_alone_breaks_is_indeterminate(member, monkeypatch, threads):
    with dynamokv.connect([member.address], request_timeout=SECONDS) as client:
        links = {one.getsockname() for one in connections_to(member)}
        line = keep_one_line(monkeypatch, open_lines(client))
        with held(member):
            put = threads.submit(client.put, "k", 1)
            until(runtime_of(member).transport.has_frames, "the request arrives")
            for connection in connections_to(member):
                if connection.getsockname() not in links:
                    connection.shutdown(socket.SHUT_RDWR)
            with pytest.raises(Indeterminate, match="connection to the coordinator was lost"):
                put.result()
        until(lambda: not line.is_open, "the line is closed")
        open_lines(client)


@pytest.mark.usefixtures("patient")
def test_close_wakes_a_waiting_caller_and_leaves_no_descriptor(member, monkeypatch, threads):
    before = descriptors()
    client = dynamokv.connect([member.address], request_timeout=2 * SECONDS)
    line = keep_one_line(monkeypatch, open_lines(client))
    with held(member):
        put = threads.submit(client.put, "k", 1)
        until(runtime_of(member).transport.has_frames, "the request arrives")
        client.close()
        assert isinstance(put.exception(SECONDS), ClosedDuringWrite)
    assert not line.is_open
    until(lambda: descriptors() <= before, "all descriptors are closed")


@pytest.mark.slow
def test_a_signal_handler_may_call_during_a_direct_call(client):
    client.put("other", "of the handler")

    def handler():
        assert client.get("other") == "of the handler"

    with interrupted(handler) as times:
        for turn in itertools.takewhile(lambda _: times[0] < 50, itertools.count()):
            client.put("k", turn)
            assert client.get("k") == turn


@pytest.mark.slow
def test_a_signal_handler_may_close_during_a_direct_call(member, monkeypatch, caplog):
    monkeypatch.setattr(lines, "RETURN_SECONDS", 0.01)

    def busy(client):
        while True:
            client.get("k")

    before = descriptors()
    for turn in range(5):
        client = open_lines(dynamokv.connect([member.address]))
        with interrupted(client.close, 0.001 + 0.0002 * turn), pytest.raises(ClosedError):
            busy(client)
    until(lambda: gc.collect() >= 0 and descriptors() <= before, "all descriptors are closed")
    assert "closing continues" not in caplog.text


@pytest.mark.slow
def test_an_interrupt_at_any_moment_loses_no_line_and_mixes_up_no_answers(client):
    client.put("other", "other")
    for number in itertools.count():
        if not interrupt_at_call(number, lambda: client.get("other")):
            break
        assert open_lines(client).get("warm0") == 0
    assert number > 20


def test_an_exception_of_a_signal_handler_is_not_taken_for_a_malformed_frame(client, monkeypatch):
    line = keep_one_line(monkeypatch, client)
    messages = line.messages

    def interrupted_once(_):
        line.messages = messages
        try:
            signal.raise_signal(signal.SIGUSR1)
        except TimeoutError as error:
            raise ValueError("the data is not valid CBOR") from error

    def handler(number, frame):
        raise TimeoutError("of the handler")

    line.messages = interrupted_once
    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(TimeoutError, match="of the handler"):
            client.get("k")
    finally:
        signal.signal(signal.SIGUSR1, before)


@pytest.mark.slow
def test_a_hundred_threads_share_a_few_lines_which_close_when_idle(
    member, client, threads, monkeypatch
):
    def work(number):
        for turn in range(2):
            client.put(f"thread{number}", (number, turn))
            assert tuple(client.get(f"thread{number}")) == (number, turn)

    [pool] = [pool for pool in runtime_of(client).transport.pools.values() if pool.idle]

    def is_full():
        pool.is_short = True
        return len(lines_of(client)) >= lines.LINES_PER_MEMBER

    until(is_full, "all lines are open")
    list(threads.map(work, range(100)))
    assert sum(1 for _ in connections_to(member)) == 1 + lines.LINES_PER_MEMBER
    monkeypatch.setattr(lines, "IDLE_SECONDS", 0.0)
    until(lambda: sum(1 for _ in connections_to(member)) == 1, "only the link is left")


def test_all_connections_of_a_client_share_its_rate_limit(member, client):
    member.limit_rate(0.001, each_client=True)
    try:
        client.get("k")
        with pytest.raises(RateLimited):
            client.get("k")
        with pytest.raises(RateLimited):
            client.put("large values go through the loop", os.urandom(100_000))
        with dynamokv.connect([member.address]) as other:
            other.get("k")
    finally:
        member.limit_rate(None, each_client=True)


def test_a_lowered_limit_of_requests_in_flight_counts_every_call(member):
    with dynamokv.connect([member.address], in_flight_max=1) as client:
        client.get("k")
        assert calls_through_loop(client) == 1
        assert not any(pool.is_short for pool in runtime_of(client).transport.pools.values())
        assert not lines_of(client)


@pytest.mark.slow
def test_lines_are_encrypted_and_follow_a_new_secret(tmp_path, monkeypatch):
    monkeypatch.setattr("dynamokv.runtime.process.key_files.POLL_SECONDS", 0.01)
    old, new = dynamokv.new_secret(), dynamokv.new_secret()
    file = secret_file(tmp_path / "secret", old)
    member = dynamokv.join("127.0.0.1:0", secret=old, durability="os", engine="memory")
    with member, dynamokv.connect([member.address], secret_file=file) as client:
        before = lines_of(open_lines(client))
        secret_file(file, new)
        until(lambda: not any(line.is_open for line in before), "the old key is not used")
        secret_file(file, new, old)
        until(lambda: runtime_of(client).state.peers.up, "the link works again")
        open_lines(client)


FORK_AND_EXIT = """
import gc, os, sys, types, dynamokv
from dynamokv.transport import zeromq
from tests.support.lines import connections_to, lines_of, open_lines
zeromq.SAFETY_SECONDS = 0.005
member = types.SimpleNamespace(address=sys.argv[1])
client = open_lines(dynamokv.connect([member.address]))
if not (pid := os.fork()):
    try:
        client.get("k")
    except dynamokv.ForkedError:
        assert not [*connections_to(member)]
        del client
        gc.collect()
        sys.exit(0)
    sys.exit(1)
before = lines_of(client)
assert os.waitpid(pid, 0)[1] == 0
open_lines(client)
assert all(line.is_open for line in before)
"""


@pytest.mark.slow
def test_a_forked_child_leaves_the_lines_alone_and_the_exit_closes_them_quietly(member):
    command = [sys.executable, "-Wignore::DeprecationWarning", "-c", FORK_AND_EXIT, member.address]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, timeout=SECONDS, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
