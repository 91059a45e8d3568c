"""A worker of granian notices its stop."""

import sys
from threading import Event

from dynamokv.runtime.servers import granian
from dynamokv.util import forks


def test_a_signal_before_the_first_poll_is_noticed(monkeypatch):
    """A worker that was stopped early in its join went on joining until it was killed."""
    signal_event = Event()

    def signal_handler():
        signal_event.set()

    monkeypatch.setitem(sys.modules, "granian._signals", sys.modules[__name__])
    monkeypatch.setattr(granian, "_stop_event", forks.PerProcess(granian._StopEvent))
    granian.at_exit(bool)
    signal_handler()
    assert granian.is_ending()
