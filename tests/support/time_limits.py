"""A pytest plug-in by which no test can hang the run.

pytest-timeout decides each test's limit, but its own timer has gaps: it needs the GIL, it stops
when a test fails and so misses the teardown, and it covers neither collection nor the exit. Here
the watchdog of ``faulthandler`` prints all stacks and ends the process. In a parallel run, the test
then counts as failed, and a new process goes on with the others.
"""

import faulthandler
import math
import os
import signal
import sys

import pytest
from pytest_timeout import get_env_settings


class TimeLimits:
    def __init__(self, seconds):
        self.usual = self.seconds = seconds
        self.terminal = os.dup(sys.__stderr__.fileno())  # pytest redirects the original
        # A forked child keeps the pipe open by which a parallel run would notice its parent's end.
        os.register_at_fork(after_in_child=lambda: signal.alarm(math.ceil(self.seconds)))

    def start(self, seconds):
        self.seconds = seconds
        faulthandler.dump_traceback_later(seconds, exit=True, file=self.terminal)

    def pytest_collectstart(self, collector):
        if isinstance(collector, pytest.Directory):
            self.start(self.usual)

    def pytest_timeout_set_timer(self, settings):
        self.start(settings.timeout)
        return True

    @pytest.hookimpl(trylast=True)
    def pytest_exception_interact(self):
        """pytest stops the watchdog at each failure."""
        self.start(self.seconds)

    def pytest_timeout_cancel_timer(self):
        """Between tests, a process of a parallel run may wait long for the others."""
        faulthandler.cancel_dump_traceback_later()
        return True

    def pytest_collection_finish(self):
        faulthandler.cancel_dump_traceback_later()

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self):
        """Python's exit waits for the threads that tests have left."""
        self.start(self.usual)


def limit_time(config):
    if (seconds := get_env_settings(config).timeout) and not config.getoption("usepdb"):
        config.pluginmanager.register(TimeLimits(seconds))
