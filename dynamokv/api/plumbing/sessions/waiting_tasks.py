"""Load shedding: a limit on the tasks of one event loop that wait within a call.

The queues of the runtime count only unanswered calls. In an overloaded loop, most calls have their
answer, and their tasks wait in the loop's own ready queue. The runtime cannot see that overload, so
the tasks are counted here: a task adds 1 to ``count`` while it waits for a reply, for its turn at a
key, or for the next round of the loop. Before that, if ``count`` has reached ``WATCHED_FROM``, it
asks ``admits``. Counting thus adds no function call to a usual request.

Rules:
    - Beyond ``CALLS_WAITING_MAX``, a new call is refused before anything is sent.
    - A *backlog* begins when ``count`` reaches ``WATCHED_FROM``. If the loop then has more than
      ``CALLS_WAITING_MAX`` tasks, their number is the limit instead. So a larger ``asyncio.gather``
      succeeds. Its tasks are in memory already, and a refusal would save little.
    - The limit is set anew only after a *calm* round of the loop, in which no call has found many
      tasks waiting. A low count alone does not show that a spike is over, because each round may
      end the calls of the last round before it starts its own.
    - Nothing is refused below the limit, although earlier refusals would keep the remaining calls
      quick in a load spike. A producer that starts a task for each row looks exactly like a spike,
      and all its calls have to succeed.
"""

from __future__ import annotations

import asyncio
import threading
import types
import weakref
from collections.abc import Generator
from contextvars import Context
from typing import Final

from dynamokv import limits
from dynamokv.api.plumbing.sessions.application_loop import running_loop
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.util import forks

WATCHED_FROM: Final = 4096
"""From this number on, the waiting tasks count as a backlog. In one round of the loop, their number
grows less than tenfold, even in a spike. So a backlog is noticed before the limit is reached."""

REFUSALS_IN_A_ROW: Final = 8
"""After this many refusals, a task has to let the loop run. It is more than 1, because a single
call may ask several times: a get asks before it yields to the loop, and again for its request."""

TOO_MANY_TASKS: Final = Refusal(
    "overloaded_calls",
    f"{limits.CALLS_WAITING_MAX:,} calls are under way on this event loop: start fewer at once",
)


class WaitingTasks:
    """The waiting tasks of one thread, over all its handles. Callers change ``count`` directly."""

    __slots__ = ("_has_calls", "_last_refused", "_limit", "_refusals", "_watched", "count")

    def __init__(self) -> None:
        self.count = 0
        self._limit = limits.CALLS_WAITING_MAX
        self._watched: asyncio.AbstractEventLoop | None = None  # None after a calm round
        self._has_calls = False  # a task has asked ``admits`` in this round, so it is not calm
        self._last_refused: weakref.ref[object] | None = None
        self._refusals = 0  # of that task, in a row

    @property
    def is_full(self) -> bool:
        """Whether the limit is reached."""
        return self.count >= self._limit

    def admits(self) -> bool:
        """Whether the present task may begin to wait."""
        loop = running_loop()
        if loop is None:
            return True
        if self._watched is not loop:
            self._watched = loop
            # A higher count means that an earlier backlog still waits, and its limit stays.
            if self.count == WATCHED_FROM:
                self._limit = max(limits.CALLS_WAITING_MAX, len(asyncio.all_tasks(loop)))
            loop.call_soon(self._on_next_round, loop, context=Context())
        self._has_calls = True
        return not self.is_full

    @types.coroutine
    def let_others_run(self) -> Generator[None]:
        """``asyncio.sleep(0)`` for a read from local memory, unless too many tasks wait already."""
        if self.count >= WATCHED_FROM and not self.admits():
            yield from self.before_refusal()
            return
        self.count += 1
        try:
            yield
        finally:
            self.count -= 1

    @types.coroutine
    def before_refusal(self) -> Generator[None]:
        """Let the loop run if this task is refused again and again. A task that retries without a
        pause would otherwise keep the waiting ones from ever ending."""
        task = asyncio.current_task()
        if self._last_refused is None or self._last_refused() is not task:
            self._last_refused = None if task is None else weakref.ref(task)
            self._refusals = 0
        self._refusals += 1
        if self._refusals > REFUSALS_IN_A_ROW:
            yield

    def _on_next_round(self, loop: asyncio.AbstractEventLoop) -> None:
        """Runs once in each round of the loop, until a round is calm."""
        if self._has_calls:
            self._has_calls = False
            loop.call_soon(self._on_next_round, loop)
        else:
            self._watched = None


class _ThisThread(threading.local):
    def __init__(self) -> None:
        self.tasks = WaitingTasks()


this_thread: Final = _ThisThread()
forks.in_child(lambda: setattr(this_thread, "tasks", WaitingTasks()))
