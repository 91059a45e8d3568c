"""A pool of threads that wait for the disk in place of the event loop.

``start`` takes a read to run on a thread, and a callback to run on the loop afterwards. The
callbacks of finished reads, and those given to ``soon``, share one queue. The loop works through it
in short rounds, so that other calls are served in between. Threads are started on demand, and end
when they are idle.
"""

from __future__ import annotations

import asyncio
import queue
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from dynamokv.util.real_time import perf_counter
from dynamokv.util.threads import OwnThread

THREADS_MAX: Final = 64
"""The most reads that run at once. Network disks need about this many to reach their full
throughput."""

IDLE_SECONDS: Final = 5.0
"""A thread ends after this time without work."""

ROUND_SECONDS: Final = 0.0003
"""Time for the queued callbacks in one round of the loop. Other calls run in between."""

type _Action = Callable[[], None]


class ReadPool:
    """The reading threads of one member.

    Attributes:
        end_round: is called after the callbacks of each round, to send the messages that they have
            produced. ``startup/cold_reads.py`` sets it when the member starts.
    """

    end_round: _Action

    def __init__(self, loop: asyncio.AbstractEventLoop, threads_max: int = THREADS_MAX) -> None:
        self._loop = loop
        self._threads_max = threads_max
        self._jobs: queue.SimpleQueue[tuple[_Action, _Action] | None] = queue.SimpleQueue()
        self._due: deque[_Action] = deque()
        self._is_scheduled = False  # a race may add a round, but never loses one
        self._lock = threading.Lock()  # for the attributes below
        self._threads = 0
        self._unfinished = 0  # the jobs that wait or run
        self._is_starting = self._is_closed = False

    def start(self, work: _Action, then: _Action) -> None:
        """Run ``work`` on a thread that may wait, and afterwards ``then`` on the event loop."""
        with self._lock:
            self._unfinished += 1
        if self._threads < self._unfinished:
            self._grow()
        if self._threads:
            self._jobs.put((work, then))
        else:
            # No thread could be started. So the loop does the read itself, and waits for the disk.
            self._loop.call_soon(self._run, work, then)

    def soon(self, action: _Action) -> None:
        """Run an action on the event loop, after all that are queued already."""
        self._due.append(action)
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._run_due)

    def poll(self) -> None:
        """Run queued callbacks now, on the event loop, ahead of their scheduled round."""
        if self._due:
            self._run_due()

    def close(self) -> None:
        """Let the threads end. Nobody waits for them, because their disk may hang."""
        self._is_closed = True
        self._jobs.put(None)

    def _grow(self) -> None:
        """Start a thread if all are busy. Each new thread starts the next, off the event loop."""
        with self._lock:
            if self._is_starting or self._threads >= min(self._unfinished, self._threads_max):
                return
            self._is_starting = True
            self._threads += 1
        try:
            OwnThread("dynamokv-read", self._work).start()
        except RuntimeError, MemoryError:
            with self._lock:
                self._is_starting = False
                self._threads -= 1

    def _work(self) -> None:
        self._is_starting = False
        self._grow()
        while not self._is_closed:
            try:
                job = self._jobs.get(timeout=IDLE_SECONDS)
            except queue.Empty:
                with self._lock:
                    if self._threads > self._unfinished:
                        self._threads -= 1
                        return
                continue
            if job is not None:
                self._run(*job)
            del job  # it refers to rows, which may be large
        self._jobs.put(None)  # wakes the next thread

    def _run(self, work: _Action, then: _Action) -> None:
        work()
        with self._lock:
            self._unfinished -= 1
        self._due.append(then)
        if not self._is_scheduled:
            self._is_scheduled = True
            with suppress(RuntimeError):  # the loop has ended
                self._loop.call_soon_threadsafe(self._run_due)

    def _run_due(self) -> None:
        due = self._due
        until = perf_counter() + ROUND_SECONDS
        if self._is_closed:
            due.clear()
            return
        try:
            for _ in range(len(due)):
                due.popleft()()
                if perf_counter() > until:
                    break
            self.end_round()
        finally:
            self._is_scheduled = False
            if due:
                self._is_scheduled = True
                self._loop.call_soon(self._run_due)
