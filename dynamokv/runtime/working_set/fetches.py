"""Tracks a member's *fetches*: reads from the disk that other threads do, so that the event loop
need not wait.

Whoever needs the result appends a callback to the fetch's ``waiters``. This module starts no
threads itself, so the simulator runs it too.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from itertools import islice
from typing import Any, Final

type StartJob = Callable[[Callable[[], None], Callable[[], None]], None]
"""Runs its first argument on a thread that may wait. Later it runs the second on the event loop."""

type Soon = Callable[[Callable[[], None]], object]
"""Runs its argument on the event loop, between two steps of the core. Functions run in the order in
which they were passed."""

FETCHES_MAX: Final = 4096
"""The most fetches that may be under way. They pile up if the disk hangs, for example. At this
limit, a read of a row that is not in memory starts no fetch, and is tried again later."""


class DiskFetch:
    """One fetch.

    Attributes:
        is_batch: it reads several rows by their keys.
        outcome: what the work has returned or raised.
        waiters: called on the event loop when it is done.
    """

    __slots__ = ("is_batch", "is_done", "number", "outcome", "waiters")
    outcome: Any

    def __init__(self, number: int, finish: Callable[[], object]) -> None:
        self.number = number
        self.waiters = [finish]
        self.is_batch = self.is_done = False


class Fetches:
    """The fetches of one member. ``count`` is how many there have been since its start."""

    def __init__(self, start: StartJob, soon: Soon) -> None:
        self._start = start
        self.soon = soon
        self.count = 0
        self._running: dict[int, None] = {}  # their numbers, the oldest first

    def begin(self, work: Callable[[], object], finish: Callable[[], object]) -> DiskFetch | None:
        """Run the work on a thread, and then ``finish``; ``None`` if too many fetches run."""
        if fetch := self.add(finish):
            self.run(fetch, work, 1)
        return fetch

    def add(self, finish: Callable[[], object]) -> DiskFetch | None:
        """Register a fetch without starting it; the caller passes it to ``run`` later. Returns
        ``None`` if too many fetches run."""
        if len(self._running) >= FETCHES_MAX:
            return None
        self.count += 1
        self._running[self.count] = None
        return DiskFetch(self.count, finish)

    def run(self, fetch: DiskFetch, work: Callable[[], object], threads: int) -> None:
        """Run the work on ``threads`` threads, and then end the fetch. With 0, end it at once.
        Each thread calls the same ``work``, which has to share out what there is to read."""

        def run() -> None:
            fetch.outcome = outcome_of(work)

        def end() -> None:
            nonlocal threads
            threads -= 1
            if threads <= 0:  # the last one has finished
                del self._running[fetch.number]
                waiters = fetch.waiters
                fetch.waiters = []
                fetch.is_done = True
                for waiter in waiters:
                    waiter()

        if not threads:
            end()
        for _ in range(threads):
            self._start(run, end)

    def oldest(self) -> list[Hashable]:
        """A token for the oldest unfinished fetch. If it stays the same, the disk has stalled."""
        return [*islice(self._running, 1)]


def outcome_of(read: Callable[..., Any], *arguments: object) -> Any:
    """What a read returns, or the error that it raises."""
    try:
        return read(*arguments)
    except Exception as error:  # raised again on the event loop, for whoever needs the result
        return error.with_traceback(None)
