"""The selector that keeps the GIL reports what Python's own does, and can be woken."""

import os
import selectors
import shutil
import socket
import subprocess
import sys
import threading
from contextlib import ExitStack
from unittest.mock import Mock

import pytest

from dynamokv.runtime.threads import event_loop
from tests.documents import ROOT
from tests.waiting import SECONDS

pytestmark = pytest.mark.skipif(not event_loop.KEEPS_GIL, reason="asyncio's own loop is used")

BOTH = selectors.EVENT_READ | selectors.EVENT_WRITE


@pytest.mark.parametrize("events", [selectors.EVENT_READ, selectors.EVENT_WRITE, BOTH])
@pytest.mark.parametrize("change", [socket.socket.fileno, socket.socket.close, "send"])
def test_it_reports_the_events_that_pythons_selector_does(events, change):
    near, far = socket.socketpair()
    with near, far, event_loop.Selector() as ours, selectors.EpollSelector() as pythons:
        for selector in (ours, pythons):
            selector.register(near, events, "data")
        far.send(b".") if change == "send" else change(far)
        assert ours.select(0) == pythons.select(0)


def test_no_descriptor_starves_when_more_are_ready_than_one_look_returns():
    with event_loop.Selector() as selector, ExitStack() as stack:
        for _ in range(event_loop.EVENTS_MAX):
            for end in socket.socketpair():
                selector.register(stack.enter_context(end), selectors.EVENT_WRITE)
        reported = {key.fd for _ in range(2) for key, _ in selector.select(0)}
        assert reported == set(selector.get_map())


def test_a_wake_up_ends_one_select_only():
    with event_loop.Selector() as selector:
        selector._epoll = epoll = Mock(wraps=selector._epoll)
        for _ in range(2):
            selector.wake()
            assert selector.select(SECONDS) == []
        selector.select(0)
        epoll.poll.assert_not_called()
        selector.select(0.001)
        epoll.poll.assert_called_once()


def test_every_call_from_another_thread_wakes_the_loop():
    loop, done = event_loop.new_event_loop(), threading.Semaphore(0)
    assert isinstance(loop._selector, event_loop.Selector)
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    for _ in range(300):
        loop.call_soon_threadsafe(done.release)
        assert done.acquire(timeout=SECONDS)
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


def test_a_closed_selector_does_not_write_to_the_next_owner_of_its_descriptor():
    selector = event_loop.Selector()
    selector.close()
    others = [os.eventfd(0, os.EFD_NONBLOCK) for _ in range(2)]
    selector.wake()
    for other in others:
        with pytest.raises(BlockingIOError):
            os.eventfd_read(other)
        os.close(other)


TWO_EVENTS = """
import os, selectors
from dynamokv.runtime.threads.event_loop import Selector
selector = Selector()
for _ in range(2):
    selector.register(os.pipe()[1], selectors.EVENT_WRITE)
print(len(selector.select(0)))
"""


@pytest.mark.slow
def test_events_are_read_right_when_the_machine_claims_to_have_32_bits():
    if not shutil.which("setarch") or subprocess.call(["setarch", "linux32", "true"]):
        pytest.skip("setarch cannot run a program as linux32 here")
    command = ["setarch", "linux32", sys.executable, "-c", TWO_EVENTS]
    assert subprocess.check_output(command, cwd=ROOT, text=True) == "2\n"


def test_a_reader_that_is_always_due_holds_up_no_timer_callback_or_writer(caplog):
    loop, (near, far), seen = event_loop.new_event_loop(), socket.socketpair(), set()

    def read():
        if not seen:
            seen.add("reader")
            loop.call_soon(seen.add, "callback")
            loop.call_later(0.002, on_timer)
            raise ValueError("of a reader")

    def on_timer():
        seen.add("timer")
        loop.add_writer(near, loop.stop)

    with near, far:
        far.send(b".")
        loop.add_reader(near, read)
        loop.call_later(SECONDS, loop.stop)
        loop.call_later(SECONDS, seen.add, "too late")
        loop.run_forever()
        loop.close()
    assert seen == {"reader", "callback", "timer"}
    assert "of a reader" in caplog.text
