"""An exception of a signal handler is told from a failure of the guarded code."""

import signal
from functools import partial

import cbor2
import pytest

from dynamokv.util.interrupts import ignoring, raise_interrupt

SIGNAL = signal.SIGUSR1


@pytest.fixture(autouse=True)
def restore_the_handler():
    before = signal.getsignal(SIGNAL)
    yield
    signal.signal(SIGNAL, before)


def fail(*_):
    raise ValueError("limit")


def plain(number, frame):
    fail()


def without_arguments(number, frame):
    del number, frame
    raise ValueError("limit")


def only_once(*_):
    signal.signal(SIGNAL, signal.SIG_IGN)
    raise ValueError("limit")


class Limit:
    def __call__(self, number, frame):
        raise ValueError("limit")

    def method(self, seconds, number, frame):
        del frame
        raise ValueError("limit")


def interrupted(*_):
    signal.raise_signal(SIGNAL)


def guarded(job):
    try:
        job()
    except Exception as error:
        raise_interrupt(error)
        return "failed"


@pytest.mark.parametrize(
    "handler", [fail, plain, without_arguments, only_once, Limit(), partial(Limit().method, 5)]
)
def test_what_a_handler_raises_is_raised_again(handler):
    signal.signal(SIGNAL, handler)
    with pytest.raises(ValueError, match="limit"):
        guarded(interrupted)
    assert guarded(lambda: int("x")) == "failed"


def wrapped_with_a_cause():
    try:
        interrupted()
    except ValueError as error:
        raise LookupError from error


def wrapped_twice():
    try:
        wrapped_with_a_cause()
    except LookupError:
        raise TypeError from None


def wrapped_by_an_extension():
    cbor2.loads(cbor2.dumps([cbor2.CBORTag(999, 1)]), tag_hook=interrupted)


@pytest.mark.parametrize("job", [wrapped_with_a_cause, wrapped_twice, wrapped_by_an_extension])
def test_a_wrapped_interrupt_is_unwrapped(job):
    signal.signal(SIGNAL, plain)
    with pytest.raises(ValueError, match=r"^limit$"):
        guarded(job)


@pytest.mark.parametrize("handler", [plain, signal.default_int_handler])
def test_the_clean_up_after_an_interrupt_has_its_own_errors(handler):
    signal.signal(SIGNAL, handler)
    try:
        interrupted()
    except ValueError, KeyboardInterrupt:
        outcome = guarded(lambda: int("x"))
    assert outcome == "failed"


def test_a_call_of_a_handler_has_its_own_errors():
    outcomes = []
    signal.signal(SIGNAL, lambda *_: outcomes.append(guarded(lambda: int("x"))))
    interrupted()
    assert outcomes == ["failed"]


def test_an_error_that_is_its_own_cause_is_a_failure():
    def job():
        error = ValueError()
        raise error from error

    assert guarded(job) == "failed"


def test_only_failures_of_the_given_classes_are_ignored():
    signal.signal(SIGNAL, plain)
    with ignoring(ValueError):
        int("x")
    with pytest.raises(KeyError), ignoring(ValueError):
        {}["x"]
    with pytest.raises(ValueError, match="limit"), ignoring(ValueError):
        interrupted()
