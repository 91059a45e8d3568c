"""The exception of a signal handler leaves a blocking watch or subscription as itself."""

import json
import signal
import sys
import threading

import pytest

import dynamokv
from dynamokv.runtime.threads.thread import ThreadFuture
from tests import waiting
from tests.support.handles import scope_of


class TimeLimit(Exception):
    """As Celery's soft time limit."""


@pytest.fixture(params=[TimeLimit, TimeoutError, RuntimeError, ValueError, KeyboardInterrupt])
def raised(request):
    """What the handler of SIGUSR1 raises."""

    def handler(number, frame):
        raise request.param

    before = signal.signal(signal.SIGUSR1, handler)
    yield request.param
    signal.signal(signal.SIGUSR1, before)


class Interrupted:
    """A serializer in whose next ``loads`` the signal arrives."""

    is_due = False

    def dumps(self, value):
        return json.dumps(value).encode()

    def loads(self, data):
        if self.is_due:
            self.is_due = False
            signal.raise_signal(signal.SIGUSR1)
        return json.loads(data)


@pytest.fixture(scope="module")
def kv():
    with dynamokv.join(serializer=Interrupted()) as store:
        yield store


def receiver_of(kv, kind, key):
    """A receiver without news, and what gives it some."""
    if kind == "subscription":
        return kv.subscribe(key), kv.publish
    bucket = kv.atomic() if kind == "atomic watch" else kv
    next(watch := bucket.watch(key))
    return watch, bucket.put


KINDS = pytest.mark.parametrize("kind", ["watch", "atomic watch", "subscription"])


@KINDS
def test_a_call_that_waits_is_interrupted_and_the_receiver_goes_on(kv, key, kind, raised):
    receiver, send = receiver_of(kv, kind, key)
    main = threading.get_ident()

    def interrupt():
        code = ThreadFuture.wait.__code__
        waiting.until(lambda: sys._current_frames()[main].f_code is code, "the wait")
        signal.pthread_kill(main, signal.SIGUSR1)

    (thread := threading.Thread(target=interrupt)).start()
    with receiver:
        with pytest.raises(raised):
            receiver.get(timeout=waiting.SECONDS)
        thread.join()
        send(key, "news")
        assert receiver.get(timeout=waiting.SECONDS).value == "news"


@KINDS
def test_a_call_that_is_interrupted_while_it_decodes_loses_nothing(kv, key, kind, raised):
    receiver, send = receiver_of(kv, kind, key)
    with receiver:
        send(key, "news")
        scope_of(kv).serializer.is_due = True
        with pytest.raises(raised):
            next(receiver)
        got = receiver.get(timeout=waiting.SECONDS)
        assert (got.value, getattr(got, "missed", False)) == ("news", False)


@KINDS
def test_no_code_runs_when_a_closed_receiver_is_collected(kv, key, kind):
    """Python would drop an exception there."""
    receiver, called = receiver_of(kv, kind, key)[0], []
    receiver.close()
    sys.setprofile(lambda frame, event, _: event == "call" and called.append(frame.f_code.co_name))
    try:
        del receiver
    finally:
        sys.setprofile(None)
    assert not called
