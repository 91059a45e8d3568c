"""Stop signals are noticed, and the application's own handling of them stays as it is."""

import asyncio
import os
import signal
import subprocess
import sys
from types import SimpleNamespace

import pytest

from dynamokv.runtime.system import signals
from tests.support.small_rings import small_environment

STOPS = (signal.SIGTERM, signal.SIGINT)


class Listener:
    pass


@pytest.fixture(autouse=True)
def listener(monkeypatch):
    """The only one, whatever members earlier tests have left open."""
    before = [signal.getsignal(number) for number in STOPS]
    monkeypatch.setattr(signals, "_listeners", type(signals._listeners)())
    monkeypatch.setattr(signals, "_heard_at", signals._heard_at)
    yield (listener := Listener())
    signals.forget(listener)
    for number, handler in zip(STOPS, before, strict=True):
        signal.signal(number, handler)


def was_heard():
    return signals.was_heard(within=600)


@pytest.mark.parametrize("is_set_first", [True, False])
def test_a_handler_runs_and_is_all_that_the_application_sees(is_set_first, listener):
    calls = []

    def handler(number, _):
        calls.append(number)

    if not is_set_first:
        signals.listen(listener)
        assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
    assert signal.signal(signal.SIGTERM, handler) is signal.SIG_DFL
    signals.listen(listener)
    assert not was_heard()
    signal.raise_signal(signal.SIGTERM)
    assert (calls, was_heard()) == ([signal.SIGTERM], True)
    assert signal.getsignal(signal.SIGTERM) is handler
    assert signal.signal(signal.SIGTERM, signal.SIG_IGN) is handler


def test_a_handler_of_asyncio_runs(listener):
    async def serve():
        stops = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stops.set)
        signal.raise_signal(signal.SIGTERM)
        await asyncio.wait_for(stops.wait(), 60)

    signals.listen(listener)
    asyncio.run(serve())
    assert was_heard()


@pytest.mark.parametrize("is_same", [True, False])
def test_sigint_counts_only_with_the_handler_of_sigterm(is_same, listener):
    signals.listen(listener)
    for number in STOPS[not is_same :]:
        signal.signal(number, {}.get)
    if is_same:
        signal.signal(signal.SIGTERM, signal.getsignal(signal.SIGINT))
    signal.raise_signal(signal.SIGINT)
    assert was_heard() is is_same


def test_a_signal_does_not_count_for_a_member_that_is_opened_after_the_close(listener):
    signal.signal(signal.SIGTERM, {}.get)
    signals.listen(listener)
    signal.raise_signal(signal.SIGTERM)
    signals.forget(listener)
    signals.listen(listener)
    assert not was_heard()


def test_a_signal_that_uvicorn_got_while_it_was_loading_counts(listener):
    class Server(SimpleNamespace):
        def handle_exit(self, *_):
            self.should_exit = True

    signal.signal(signal.SIGTERM, Server().handle_exit)
    signal.raise_signal(signal.SIGTERM)
    signals.listen(listener)
    assert was_heard()


needs_sigaction = pytest.mark.skipif(signals._sigaction is None, reason="needs ctypes and the GIL")


def is_caught():
    return signals._action(signal.SIGTERM)[0] is not None


@needs_sigaction
def test_the_default_is_caught_neither_in_a_child_nor_after_the_close(listener):
    signals.listen(listener)
    if not (child := os.fork()):
        os._exit(is_caught() or signal.SIGTERM in signal.pthread_sigmask(signal.SIG_BLOCK, []))
    assert (is_caught(), os.waitpid(child, 0)[1]) == (True, 0)
    assert signal.SIGTERM not in signal.pthread_sigmask(signal.SIG_BLOCK, [])
    signals.forget(listener)
    assert not is_caught()


@needs_sigaction
def test_what_c_code_has_set_is_left_alone(listener):
    signals.forget(listener)
    action = signals._action(signal.SIGTERM)
    action[0] = int(signal.SIG_IGN)
    signals._sigaction(signal.SIGTERM, action, None)
    signals.listen(listener)
    assert signals._action(signal.SIGTERM)[0] == signal.SIG_IGN


@needs_sigaction
def test_system_calls_are_restarted_as_the_application_has_asked(listener):
    def flags():  # glibc leaves most of the mask before them undefined
        return signals._action(signal.SIGTERM)[1 if sys.platform == "darwin" else 17] or 0

    signals._set(signal.SIGTERM, {}.get)
    interrupting = flags()
    signal.siginterrupt(signal.SIGTERM, False)
    restarting = flags()
    signals.listen(listener)
    assert flags() & (changed := (restarting ^ interrupting) & 0xFFFFFFFF) == changed != 0


BLOCKED_LOOP = """
import asyncio, signal, sys, threading, dynamokv
from dynamokv.runtime.shutdown import leaving

leaving.BLOCKED_SECONDS = 0.5

async def main():
    async with dynamokv.AsyncNode(data_dir=sys.argv[1]):
        signal.raise_signal(signal.SIGTERM)
        signal.signal(signal.SIGTERM, print)
        threading.Event().wait()

asyncio.run(main())
"""


@pytest.mark.slow
def test_sigterm_kills_a_process_whose_member_cannot_run_despite_a_later_handler(tmp_path):
    command = [sys.executable, "-c", BLOCKED_LOOP, tmp_path]
    assert subprocess.call(command, env=small_environment(), timeout=60) == -signal.SIGTERM
