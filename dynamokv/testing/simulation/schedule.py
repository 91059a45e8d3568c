"""The event queue of a simulation, which is also its virtual time.

Rules:

- Time is an integer of nanoseconds. It only advances from one due event to the next.
- The seed chooses the order of events that are due at the same moment, so that tests find code that
  depends on this order. Without a random source, such events happen in the order of their creation.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heapify, heappop, heappush
from random import Random
from typing import Final

MILLISECOND: Final = 1_000_000
SECOND: Final = 1_000_000_000

type Action = Callable[[], None]


def nanoseconds(seconds: float) -> int:
    """Seconds as nanoseconds, rounded to the nearest integer."""
    return round(seconds * SECOND)


class Schedule:
    """The only source of time in a simulation.

    Attributes:
        now_ns: virtual time since the start.
    """

    def __init__(self, ties: Random | None = None) -> None:
        self.now_ns = 0
        self._tie = ties.random if ties is not None else _in_order
        self._sequence = 0
        # For each event: its time, two numbers that order events of the same time, and its action.
        self._heap: list[tuple[int, float, int, Action]] = []

    def after(self, delay_ns: int, action: Action) -> None:
        """Run an action after a delay. A negative delay counts as none."""
        self._sequence = sequence = self._sequence + 1
        due_ns = self.now_ns + delay_ns if delay_ns > 0 else self.now_ns
        heappush(self._heap, (due_ns, self._tie(), sequence, action))

    def next_due(self) -> int | None:
        """The time of the next event; ``None`` if there is none."""
        return self._heap[0][0] if self._heap else None

    def once(self) -> bool:
        """Run the next event, whenever it is due. Returns False if there is none."""
        if not self._heap:
            return False
        self.now_ns, _, _, action = heappop(self._heap)
        action()
        return True

    def run_until(self, end_ns: int) -> None:
        """Run all events up to this time, and set the time to it."""
        heap = self._heap
        while heap and heap[0][0] <= end_ns:
            self.now_ns, _, _, action = heappop(heap)
            action()
        self.now_ns = max(self.now_ns, end_ns)

    def skip(self, duration_ns: int) -> None:
        """Move the time on without running any event. Events that become due meanwhile will run
        late, but still in the order of their due times."""
        self.now_ns = now_ns = self.now_ns + duration_ns
        # All late events now have the same time, so their tie-breakers decide the order. Each gets
        # its negative lateness as its tie-breaker, so the longest overdue runs first.
        self._heap[:] = [
            (max(due_ns, now_ns), tie if due_ns >= now_ns else due_ns - now_ns, sequence, action)
            for due_ns, tie, sequence, action in self._heap
        ]
        heapify(self._heap)


def _in_order() -> float:
    return 0.0
