"""Adaptive LIFO: decides when new calls overtake those that have waited long.

``CallQueue``, in which the calls of an overloaded process wait, counts its arrivals and answers
here, calls ``end_interval`` when that is due, and reads ``new_first``.

First in, first out is fair, but in a spike it makes every call as slow as the queue is long, also
for seconds afterwards. So while a queue *stands*, which means that it does not drain, the calls
that can still be quick go first. This follows Maurer, "Fail at Scale" (ACM Queue, 2015), with a
target delay and an interval as in the CoDel algorithm for network queues.

A fixed number of callers, each of which waits for its answer, also makes a standing queue. There,
overtaking would let some callers go round and round while the others time out. Such a *closed loop*
is recognised by its balance: calls arrive as fast as they are answered.

Rules:
    - New calls go first after two unbalanced intervals in a row. One is not enough, because a
      closed loop begins with a burst.
    - The order is first in, first out again when no call has waited long.
    - The order also returns to first in, first out if a call has waited for half of its timeout,
      and the last five intervals together are balanced. In that case a closed loop was mistaken for
      a spike.
"""

from __future__ import annotations

from collections import deque
from typing import Final

TARGET_SECONDS: Final = 0.05
"""A call is *new* for this long. In a spike, new calls go first, so most calls that are served have
waited no longer than this."""

DEFER_SECONDS: Final = 0.2
"""A call that has waited for longer is *deferred*: it cannot be quick any more. Until then it comes
right after the new ones, so that a short stall does not send it to the end of a long backlog."""

INTERVAL_SECONDS: Final = 0.1
"""Arrivals and answers are compared over this time."""

BALANCED: Final = (0.8, 1.1)
"""An interval is balanced if its ratio of arrivals to answers is in this range. The range reaches
further below 1 than above, because a closed loop may shrink. For example, the tasks of an
``asyncio.gather`` finish one by one, so that somewhat fewer calls arrive than are answered."""


STEADY_INTERVALS: Final = 5
"""How many intervals are added up to recognise a closed loop that was mistaken for a spike. With
fewer, a short stall after a real spike could make arrivals and answers look balanced."""


class QueueOrder:
    """The order of one queue.

    Attributes:
        new_first: whether new calls overtake older ones.
        arrived, answered: the calls of this interval.
        due: when the interval ends, in the clock's monotonic seconds.
    """

    def __init__(self, now: float) -> None:
        self.new_first = False
        self.arrived = self.answered = 0
        self.due = now + INTERVAL_SECONDS
        self._recent = deque([(0, 0)], STEADY_INTERVALS)

    def end_interval(self, now: float, *, stands: bool, starves: bool) -> None:
        """Choose the order for the next interval. ``stands``: the oldest call has waited for over
        ``TARGET_SECONDS``. ``starves``: it has waited for half of its timeout."""
        recent = self._recent
        recent.append((self.arrived, self.answered))
        if not stands or (starves and _is_balanced(*map(sum, zip(*recent, strict=True)))):
            self.new_first = False
        elif not (_is_balanced(*recent[-1]) or _is_balanced(*recent[-2])):
            self.new_first = True
        self.arrived = self.answered = 0
        self.due = now + INTERVAL_SECONDS


def _is_balanced(arrived: int, answered: int) -> bool:
    least, most = BALANCED
    return least * answered <= arrived <= most * answered
