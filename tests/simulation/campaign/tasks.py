"""Runs the public asyncio API as tasks of a simulated process, without an event loop.

So many calls are under way while faults strike, and a seed still determines their order.
"""

from __future__ import annotations

from contextlib import suppress
from contextvars import Context
from math import inf
from types import coroutine
from typing import Final

from dynamokv.api.plumbing.drivers import Wait
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.sessions.scheduler import Task
from dynamokv.api.plumbing.sessions.turnstile import Turnstile
from dynamokv.records.key_kinds import COUNTERS
from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.testing.handles import AsyncSimulatedClient
from dynamokv.testing.session import SimulatedScheduler

POLL_SECONDS: Final = 0.005


@coroutine
def pause(seconds):
    yield seconds


class PausingScheduler(SimulatedScheduler):
    """Serves the pauses of these calls."""

    def new_future(self):
        return ThreadFuture()

    async def wait_async(self, future, seconds):
        await pause(seconds)


class VirtualForTurn(Wait):
    """Replaces ``ForTurn``, the wait behind a process's other writes of a key, and polls."""

    def __init__(self, turn, place, seconds):
        self._turn, self._place, self._seconds = turn, place, seconds

    async def wait_async(self):
        left = self._seconds
        while self._turn.place == self._place and left > 0:
            await pause(min(left, POLL_SECONDS))
            left -= POLL_SECONDS


class TaskSession(Access):
    """The session of one task.

    Attributes:
        replies: all that it has received.
    """

    opened = True
    turnstile = Turnstile()

    def __init__(self, host, timeout=None):
        self.process, self._host, self.replies = host.process, host, []
        # Tasks share the host's catalogs, which would refer to the newest session, and only weakly.
        self.target = vars(host).setdefault("first_session", self)
        scope = host.scope._replace(budget_ms=host.scope.budget_of(timeout))
        self.kv = AsyncSimulatedClient(self, scope, None)
        self.is_done = False

    def start(self, function):
        """Run a coroutine function with this session, in a context of its own, as a task has."""

        def steps():
            running, context = function(self), Context()
            with suppress(StopIteration):
                while True:
                    yield context.run(running.send, None)
            self.is_done = True

        self._task = Task(self._host.scheduler, steps())
        self.process.later(0, self._task.start)

    def running(self):
        return self.process

    def scheduler(self):
        return self._host.scheduler

    def call_all(self, messages):
        raise NotImplementedError("a task cannot block")

    async def requests(self, messages):
        return await self.delayed_requests(messages, {})

    async def delayed_requests(self, messages, delays):
        """``delays``: the seconds after which some are sent, by their positions."""
        replies = [None] * len(messages)

        def ask(position):
            replies[position] = yield messages[position]
            self._task.wake()

        for position, message in enumerate(messages):
            # The checkers of all keys know nothing of counters.
            is_counter = any(COUNTERS in name for name in getattr(message, "names", ()))
            steps = ask(position) if is_counter else self._host.recorded(ask(position))
            task = Task(self._host.scheduler, steps)
            if position in delays:
                self._host.scheduler.call_later(delays[position], task.start)
            else:
                task.start()
        while None in replies:
            await pause(inf)
        self.replies += replies
        return replies
