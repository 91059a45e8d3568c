"""Direct calls of libzmq behave as those of pyzmq, which they replace."""

import errno
import subprocess
import sys

import pytest
import zmq

from dynamokv.transport import nonblocking
from dynamokv.util import gil
from tests.waiting import SECONDS

direct_only = pytest.mark.skipif(not gil.HAS_GIL, reason="without a GIL, pyzmq is used")


@pytest.fixture(params=[pytest.param(True, marks=direct_only), False], ids=["direct", "pyzmq"])
def context(request, monkeypatch):
    assert nonblocking.KEEPS_GIL == gil.HAS_GIL
    monkeypatch.setattr(nonblocking, "KEEPS_GIL", request.param)
    context = zmq.Context()
    yield context
    context.destroy(linger=0)


@pytest.fixture
def pair(context):
    near, far = context.socket(zmq.PAIR), context.socket(zmq.PAIR)
    near.bind("inproc://pair")
    far.connect("inproc://pair")
    return near, far


def test_messages_arrive_whole_and_in_order(pair):
    near, far = pair
    messages = [[b""], [b"\0a\0"], [b"route", b"", bytes(range(256)) * 4096], [b"x" * 34]]
    for *parts, last in messages:
        for part in parts:
            nonblocking.send(near, part, more=True)
        nonblocking.send(near, last)
    for message in messages:
        assert nonblocking.readable(far)
        assert nonblocking.receive(far) == message
    assert not nonblocking.readable(far)


def test_a_call_that_would_wait_raises_again(context):
    with context.socket(zmq.PAIR) as alone:
        with pytest.raises(zmq.Again):
            nonblocking.receive(alone)
        with pytest.raises(zmq.Again):
            nonblocking.send(alone, b".")


def test_an_unknown_route_raises_its_errno(context):
    with context.socket(zmq.ROUTER) as router:
        router.setsockopt(zmq.ROUTER_MANDATORY, 1)
        with pytest.raises(zmq.ZMQError) as raised:
            nonblocking.send(router, b"nobody", more=True)
    assert raised.value.errno == zmq.EHOSTUNREACH


@pytest.mark.parametrize(
    "call",
    [
        nonblocking.receive,
        nonblocking.receive_with_user,
        nonblocking.readable,
        lambda socket: nonblocking.send(socket, b"."),
    ],
)
def test_a_closed_socket_is_refused(pair, call):
    pair[0].close()
    with pytest.raises(zmq.ZMQError) as raised:
        call(pair[0])
    assert raised.value.errno == zmq.ENOTSOCK


def test_a_sender_that_no_handler_admitted_has_no_user(pair):
    nonblocking.send(pair[0], b".")
    assert nonblocking.receive_with_user(pair[1]) == ([b"."], "")


@direct_only
def test_an_interrupted_receive_is_repeated(monkeypatch):
    receive, interruptions = nonblocking._msg_recv, [errno.EINTR]

    def interrupted_once(*arguments):
        if not interruptions:
            return receive(*arguments)
        gil.ctypes.set_errno(interruptions.pop())
        return -1

    monkeypatch.setattr(nonblocking, "_msg_recv", interrupted_once)
    with zmq.Context() as context, context.socket(zmq.PAIR) as alone, pytest.raises(zmq.Again):
        nonblocking.receive(alone)


WITHOUT_CTYPES = """
import sys
sys.modules["ctypes"] = None
import dynamokv
from dynamokv.runtime.threads import event_loop
from dynamokv.transport import nonblocking
assert not nonblocking.KEEPS_GIL and not event_loop.KEEPS_GIL
secret, value = dynamokv.new_secret(), bytes(200_000)
with dynamokv.join(secret=secret, engine="memory") as member:
    with dynamokv.connect([member.address], secret=secret) as client:
        client.put("key", value)
        assert client.get("key") == value
"""


@pytest.mark.slow
def test_an_encrypted_ring_works_in_a_python_without_ctypes():
    subprocess.run([sys.executable, "-c", WITHOUT_CTYPES], check=True, timeout=SECONDS)
