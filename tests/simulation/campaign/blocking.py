"""Runs blocking code, such as a backup, within a task of a simulated process (``tasks.py``).

The code has a thread of its own. It hands each call to the task, which makes it in virtual time.

Rules:
    - The thread runs only while the simulation waits for it. So a seed still determines the run.
    - A thread whose task has died is unwound, and none of its further calls is made.
"""

from __future__ import annotations

from collections.abc import Callable
from queue import SimpleQueue
from threading import Thread
from typing import Any

from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing import drivers
from dynamokv.testing.handles import SimulatedClient
from tests.simulation.campaign.tasks import TaskSession


class _Killed(BaseException):
    """Unwinds a thread."""


class BlockingClient(SimulatedClient):
    """The handle that the code gets, for one ``run``."""

    def __init__(self, session: TaskSession) -> None:
        super().__init__(session, Internals(session.kv).scope, None)
        self._calls, self._outcomes = SimpleQueue(), SimpleQueue()
        self._thread: Thread | None = None
        self._is_killed = False

    async def run(self, function: Callable[[BlockingClient], Any]) -> Any:
        """The result of the function, or its exception."""
        self._thread = Thread(target=self._main, args=(function,), daemon=True)
        self._thread.start()
        try:
            while (call := self._calls.get()) is not None:
                try:
                    self._outcomes.put(await drivers.run_async(self.session, call))
                except Exception as error:
                    self._outcomes.put(error)
        finally:
            self.kill()
        return _unwrapped(self._outcome)

    def kill(self) -> None:
        """End the thread, if it still waits for a call."""
        if thread := self._thread:
            self._thread, self._is_killed = None, True
            self._outcomes.put(_Killed())
            thread.join()

    def _main(self, function: Callable[[BlockingClient], Any]) -> None:
        try:
            self._outcome = function(self)
        except BaseException as error:
            self._outcome = error
        self._calls.put(None)

    def _run(self, call):
        if self._is_killed:
            raise _Killed
        self._calls.put(call)
        return _unwrapped(self._outcomes.get())


def _unwrapped(outcome: Any) -> Any:
    if isinstance(outcome, BaseException):
        raise outcome
    return outcome
