"""Fetches: the reads that other threads do for the event loop, and who waits for them."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from itertools import islice
from typing import Any, Final, TypeAlias

StartJob: TypeAlias = Callable[[Callable[[], None], Callable[[], None]], None]
"""Runs its first argument on a thread that may wait. Later it runs the second on the event loop."""

FETCHES_MAX: Final = 4096
"""With so many under way, as on a disk that hangs, a miss starts none. Its reader asks again."""


class DiskFetch:
    """One fetch.

    Attributes:
        parts: the number of threads that share its work.
        outcome: what the work has returned or raised.
        waiters: called on the event loop when it is done.
    """

    __slots__ = ("is_done", "outcome", "parts", "waiters")
    outcome: Any

    def __init__(self, parts: int, finish: Callable[[], object]) -> None:
        self.parts, self.is_done, self.waiters = parts, False, [finish]


class Fetches:
    """The fetches of one member. ``count`` is their number since the start."""

    def __init__(self, start: StartJob) -> None:
        self._start, self.count = start, 0
        self._running: dict[int, int] = {}  # by number, the oldest first: its unfinished parts

    def begin(
        self, work: Callable[[], object], finish: Callable[[], object], parts: int = 1
    ) -> DiskFetch | None:
        """Run the work on so many threads, and then ``finish``; ``None`` if too many run."""
        running = self._running
        if len(running) >= FETCHES_MAX:
            return None
        self.count = number = self.count + 1
        fetch, running[number] = DiskFetch(parts, finish), parts

        def run() -> None:
            fetch.outcome = outcome_of(work)

        def end() -> None:
            running[number] -= 1
            if not running[number]:
                del running[number]
                waiters, fetch.waiters, fetch.is_done = fetch.waiters, [], True
                for waiter in waiters:
                    waiter()

        for _ in range(parts):
            self._start(run, end)
        return fetch

    def oldest(self) -> list[Hashable]:
        """A token for the oldest unfinished fetch. If it stays the same, the disk has stalled."""
        return [*islice(self._running, 1)]


def outcome_of(read: Callable[..., Any], *arguments: object) -> Any:
    """What a read returns, or the error that it raises."""
    try:
        return read(*arguments)
    except Exception as error:  # raised again on the event loop, for whoever needs the result
        return error.with_traceback(None)
