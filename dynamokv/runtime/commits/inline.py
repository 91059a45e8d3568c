"""Inline commits: the event loop's own thread syncs a lone write, and applies unsynced batches.

To pass a write to the commit thread and back takes about as long as the fsync of a fast disk. But
the member answers nothing while its loop waits for the disk.

Rules:
    - Only a loop of this library does it, never that of an application.
    - For a sync, recent ones must have been quick, and the disk must have rested for as long. So
      a read waits briefly at most, and under load the commit thread does the work.
    - The commit thread watches. If a job takes long after all, it runs the loop meanwhile, so a
      disk that gets stuck stops the member for ``2 * STUCK_SECONDS`` at most.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable
from functools import partial
from time import perf_counter
from typing import Any, Final, TypeAlias

from dynamokv.runtime.threads.event_loop import MayBlock

QUICK_SECONDS: Final = 0.002
"""The average sync of a disk that is quick enough."""

SMOOTHING: Final = 8
"""The average is taken over about this many syncs."""

STUCK_SECONDS: Final = 0.05
"""Time between two looks of the commit thread, while there are inline commits."""

Work: TypeAlias = Callable[[], str]

_WATCH: Final[Work] = str
"""In place of a job: the loop has begun to commit."""


class InlineCommits:
    """What the loop and the commit thread of one store share.

    Attributes:
        jobs: for the commit thread. ``None`` ends it.
        result: the error text of the last job.
    """

    def __init__(self) -> None:
        self.jobs: queue.SimpleQueue[Work | None] = queue.SimpleQueue()
        self.result = ""
        self._seconds, self._ended = 2 * QUICK_SECONDS, 0.0
        self._in_use, self._is_closed = threading.Lock(), False
        self._watched: MayBlock | None = None

    def begin(
        self, work: Work, loop: MayBlock | None, then: Any, *, is_synced: bool = True
    ) -> None:
        """Apply a batch: on the thread of this loop if the rules allow it, which then runs the
        handle ``then``, and otherwise on the commit thread."""
        is_quick = not is_synced or self._seconds < min(QUICK_SECONDS, perf_counter() - self._ended)
        if loop is None or loop.job or not is_quick:
            self.jobs.put(partial(self._apply, work, None, is_synced))
            return
        loop.job = partial(self._apply, work, then, is_synced)
        if self._watched is None:
            self._watched = loop
            self.jobs.put(_WATCH)

    def _apply(self, work: Work, then: Any, is_synced: bool) -> Any:
        with self._in_use:
            began = perf_counter()
            self.result = "the store was closed" if self._is_closed else work()
            self._ended = ended = perf_counter()
        if is_synced:
            self._seconds += (ended - began - self._seconds) / SMOOTHING
        return then or self.result

    def next_job(self) -> Work | None:
        """Wait for a job of the commit thread, and watch the loop's meanwhile."""
        while True:
            loop, ended = self._watched, self._ended
            seen = loop and loop.job
            try:
                if (work := self.jobs.get(timeout=STUCK_SECONDS if loop else None)) is not _WATCH:
                    return work
            except queue.Empty:
                assert loop is not None
                if seen is not None:
                    loop.stand_in(seen)
                elif ended == self._ended:
                    # In this order, either ``begin`` wakes this thread, or this sees the new job.
                    self._watched = None
                    if loop.job is not None:
                        self._watched = loop

    def close(self) -> None:
        """Wait for a batch that is under way, and refuse all later ones."""
        with self._in_use:
            self._is_closed = True
