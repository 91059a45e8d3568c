"""The three threads of an LSM store: for flushes, for compactions, and for syncs of the log.

Flushes have a thread of their own, so that they never wait for a long compaction. The sync thread
syncs the write-ahead log ahead of time, so that a writer's next sync is short.

Each thread calls its *step*, a function that runs one job, until no job is due. Then it sleeps
until ``wake`` is called, or a failed job is due for its retry. Without either, it wakes after
``SYNC_SECONDS`` if it is the sync thread, and otherwise after ``IDLE_SECONDS``.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final, Protocol

from dynamokv.util.logs import get_logger
from dynamokv.util.resources import start_thread
from dynamokv.util.threads import OwnThread

_logger = get_logger("dynamokv.storage")

SYNC_SECONDS: Final = 1.0
"""Interval of the thread that syncs the log ahead of time, and records how far the log is
synced."""

IDLE_SECONDS: Final = 60.0
"""Longest sleep of a thread. After it, the thread checks whether a table is due for scrubbing."""


class Steps(Protocol):
    """The part of ``BackgroundJobs`` that the threads use.

    Attributes:
        retry_at: for ``"flush"`` and ``"merge"``, the time before which a failed job is not
            retried; 0 if none has failed.
    """

    retry_at: dict[str, float]

    def flush_step(self) -> bool:
        """Run one flush. False if none is due, or if it failed."""

    def merge_step(self) -> bool:
        """Run one compaction, salvage or scrub. False if none is due, or if it failed."""


class JobThreads:
    """Runs the steps of ``BackgroundJobs`` in threads, until ``close``. ``sync`` is the step of the
    third thread."""

    def __init__(self, steps: Steps, sync: Callable[[], bool], clock: Callable[[], float]) -> None:
        self._steps = steps
        self._clock = clock
        self._changed = threading.Condition()
        self._wakeups = 0  # counts calls of ``wake``, so that a busy thread misses none
        self._closing = False
        self._threads = [
            OwnThread(name, self._run, kind, step)
            for kind, step, name in (
                ("flush", steps.flush_step, "dynamokv-flush"),
                ("sync", sync, "dynamokv-sync"),
                ("merge", steps.merge_step, "dynamokv-merge"),
            )
        ]

    def start(self) -> None:
        """Start the threads. Raises ``ResourceExhausted`` if the system allows no more threads."""
        for thread in self._threads:
            start_thread(thread)

    def wake(self) -> None:
        """Wake all threads, because a job may be due."""
        with self._changed:
            self._wakeups += 1
            self._changed.notify_all()

    def wait(self, timeout_seconds: float) -> None:
        """Block until a step has finished, or the timeout has passed."""
        with self._changed:
            if not self._closing:
                self._changed.wait(timeout_seconds)

    def close(self) -> None:
        """Start no more steps, and wait for the running ones."""
        with self._changed:
            self._closing = True
            self._changed.notify_all()
        for thread in self._threads:
            if thread.ident is not None and thread is not threading.current_thread():
                thread.join()

    def _run(self, kind: str, step: Callable[[], bool]) -> None:
        seen_wakeups = -1
        while True:
            with self._changed:
                pause = self._pause(kind, idle=seen_wakeups == self._wakeups)
                if pause and not self._closing:
                    self._changed.wait(pause)
                if self._closing:
                    return
                if self._pause(kind, idle=False):
                    # Woken early. A failed job keeps its pause, however often the thread is woken.
                    continue
                seen_wakeups = self._wakeups
            # Clear the retry time for this attempt. Another failure sets it again.
            self._steps.retry_at[kind] = 0.0
            try:
                worked = True
                while worked and not self._closing:
                    worked = step()
                    if worked:
                        # A writer may be waiting for this job to end. Its result may also make a
                        # job of another thread due, as a flush does for a compaction.
                        self.wake()
            except Exception:  # a bug; the store goes on without this step until it is due again
                _logger.exception("a background %s raised an unexpected exception", kind)
                with self._changed:
                    self._changed.wait_for(lambda: self._closing, IDLE_SECONDS)

    def _pause(self, kind: str, *, idle: bool) -> float:
        """Seconds to sleep unless woken: until the retry of a failed job, if there is one.
        Otherwise only an ``idle`` thread sleeps: one for which ``wake`` was not called since it
        last began to look for jobs."""
        retry_at = self._steps.retry_at.get(kind, 0.0)
        if retry_at:
            return min(max(retry_at - self._clock(), 0.0), IDLE_SECONDS)
        if not idle:
            return 0.0
        return SYNC_SECONDS if kind == "sync" else IDLE_SECONDS
