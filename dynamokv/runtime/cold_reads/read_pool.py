"""A pool of threads that wait for the disk in place of the event loop."""

from __future__ import annotations

import asyncio
import queue
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeAlias

from dynamokv.util.threads import OwnThread

THREADS_MAX: Final = 64
"""Reads at once: the queue depth at which network disks reach their rate."""

IDLE_SECONDS: Final = 5.0
"""A thread ends after this time without work."""

JOBS_PER_ROUND: Final = 3
"""Results that the loop takes from the threads in one round. Other calls run in between."""

_Action: TypeAlias = Callable[[], None]


class ReadPool:
    """The reading threads of one member. ``end_round`` is called after the results of a round."""

    end_round: _Action

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._jobs: queue.SimpleQueue[tuple[_Action, _Action] | None] = queue.SimpleQueue()
        self._lock = threading.Lock()  # for the attributes below
        self._done: deque[_Action] = deque()
        self._threads = self._unfinished = 0
        self._is_starting = self._is_closed = False

    def start(self, work: _Action, then: _Action) -> None:
        """``fetches.StartJob``."""
        with self._lock:
            self._unfinished += 1
        if self._threads < self._unfinished:
            self._grow()
        if self._threads:
            self._jobs.put((work, then))
        else:
            # The process may start no thread. To wait is then better than never to read.
            self._loop.call_soon(self._run, work, then)

    def close(self) -> None:
        """Let the threads end. Nobody waits for them, because their disk may hang."""
        self._is_closed = True
        self._jobs.put(None)

    def _grow(self) -> None:
        """Start a thread if all are busy. Each new thread starts the next, off the event loop."""
        with self._lock:
            if self._is_starting or self._threads >= min(self._unfinished, THREADS_MAX):
                return
            self._is_starting = True
            self._threads += 1
        try:
            OwnThread("dynamokv-read", self._work).start()
        except (RuntimeError, MemoryError):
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
            self._done.append(then)
            is_first = len(self._done) == 1
        if is_first:
            with suppress(RuntimeError):  # the loop has ended
                self._loop.call_soon_threadsafe(self._report)

    def _report(self) -> None:
        with self._lock:
            done = [self._done.popleft() for _ in range(min(len(self._done), JOBS_PER_ROUND))]
            if self._done:
                self._loop.call_soon(self._report)
        if not self._is_closed:
            for then in done:
                then()
            self.end_round()
