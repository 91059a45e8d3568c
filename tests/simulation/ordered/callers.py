"""Runs the public asyncio API as tasks of a simulated process, without an event loop.

So many calls are under way while faults strike, and a seed still determines their order.
"""

from __future__ import annotations

from math import inf
from types import coroutine
from typing import Final

from dynamokv.api.calls import Scope
from dynamokv.api.sessions.access import Access
from dynamokv.api.sessions.scheduler import Task
from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.testing.handles import AsyncSimulatedClient
from dynamokv.testing.session import SimulatedScheduler

BUDGET_MS: Final = 700


@coroutine
def pause(seconds):
    yield seconds


class PausingScheduler(SimulatedScheduler):
    """Serves the only wait of these calls that is not for a reply: a pause."""

    def new_future(self):
        return ThreadFuture()

    async def wait_async(self, future, seconds):
        await pause(seconds)


class TaskSession(Access):
    """The session of one task.

    Attributes:
        replies: all that it has received.
    """

    opened = True

    def __init__(self, process, scheduler):
        self.process, self._scheduler, self.replies = process, scheduler, []
        scope = Scope(budget_ms=BUDGET_MS, clock=process.clock, copies={})
        self.kv = AsyncSimulatedClient(self, scope, None)
        self.is_done = False

    def start(self, function):
        """Run a coroutine function with this session."""

        def steps():
            yield from function(self).__await__()
            self.is_done = True

        self._task = Task(self._scheduler, steps())
        self.process.later(0, self._task.start)

    def running(self):
        return self.process

    def scheduler(self):
        return self._scheduler

    def call_all(self, messages):
        raise NotImplementedError("a task cannot block")

    async def requests(self, messages):
        replies = [None] * len(messages)

        def ask(position):
            replies[position] = yield messages[position]
            self._task.wake()

        for position in range(len(messages)):
            Task(self._scheduler, ask(position)).start()
        while None in replies:
            await pause(inf)
        self.replies += replies
        return replies
