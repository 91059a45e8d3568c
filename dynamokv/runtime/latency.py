"""Latencies: percentiles over a sliding window of the last calls, and histograms of all calls.

A local read takes a few microseconds, so timing it must cost almost nothing, and take no lock.

Rules:
    - A call only appends its duration to a list. A timer moves the listed durations into the window
      and the histogram, many at a time. Reading the window or the histogram does that too.
    - A call is timed where its caller waits. So it counts whichever way it takes: through the event
      loop, directly to a member, or to the table of local reads.
    - A member also times each request of a worker or client, from its arrival to its answer.
      Otherwise a member whose own process makes no calls would report no latency at all. A request
      that another member has forwarded counts only at that member.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import OrderedDict, deque
from collections.abc import Iterable
from math import inf
from threading import Lock
from typing import Any, Final

from dynamokv import limits
from dynamokv.wire.messages import Message
from dynamokv.wire.schema import Trait, having, is_write

WINDOW = 4096
"""Calls in the window. A p99 is then based on the 40 slowest."""

BOUNDS: Final = (
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
    10.0, inf,
)  # fmt: skip
"""The upper bounds of a histogram's buckets, in seconds: from a local read to twice the default
timeout. Histograms add up only if their bounds are equal, so these must not change."""

COUNT_SECONDS: Final = 0.5
"""Time between two runs of ``Latencies.count``."""

KEY_CALLS: Final = having(Trait.MEASURED)
"""The requests that are reads or writes. Others, such as the pages of a listing, are neither."""

_WRITES: Final = having(Trait.MEASURED | Trait.WRITE)
_ATOMIC: Final = having(Trait.ATOMIC)


class Window:
    """The last ``WINDOW`` durations, and a histogram of all, in seconds. Any thread may use it."""

    __slots__ = ("_counting", "_latest", "_new", "_totals", "add")

    def __init__(self) -> None:
        self._new: list[float] = []
        self.add = self._new.append
        self._latest: deque[float] = deque(maxlen=WINDOW)
        self._totals = [0] * len(BOUNDS), 0.0  # replaced as a whole, so that readers need no lock
        self._counting = Lock()

    @property
    def samples(self) -> deque[float]:
        """The last durations."""
        self.count()
        return self._latest

    def percentile(self, fraction: float) -> float:
        """The duration that this fraction of the window did not exceed; 0.0 when it is empty."""
        return percentile(self.samples.copy(), fraction)  # other threads may be adding

    def histogram(self) -> dict[str, Any]:
        """The ``calls`` in each bucket, by its upper bound as text, and the sum of ``seconds``."""
        self.count()
        calls, seconds = self._totals
        return {"calls": dict(zip(map(str, BOUNDS), calls, strict=True)), "seconds": seconds}

    def count(self) -> None:
        """Move the new durations into the window and the histogram."""
        if not self._new or self._counting.locked():
            return  # a signal handler, or a forked child, would wait for the lock forever
        with self._counting:
            new = self._new[:]
            del self._new[: len(new)]
            self._latest += new[-WINDOW:]
            calls, seconds = self._totals
            calls = calls[:]
            # Only local reads come in great numbers, and they all belong in the first bucket.
            quickest = BOUNDS[0]
            slower = [duration for duration in new if duration > quickest]
            calls[0] += len(new) - len(slower)
            for duration in slower:
                calls[bisect_left(BOUNDS, duration)] += 1
            self._totals = calls, seconds + sum(new)


class Latencies:
    """The latencies of the reads and writes of one process.

    Attributes:
        of_member: the process is a member, so they include the requests of others.
        unanswered: the requests of clients, by client and id. Each has its window, the time of its
            arrival, and the time after which no answer is expected.
    """

    def __init__(self, *, of_member: bool) -> None:
        self.of_member = of_member
        self.reads = Window()
        self.writes = Window()
        self.unanswered: OrderedDict[tuple[bytes, int], tuple[Window, float, float]] = OrderedDict()

    def add(self, request: Any, seconds: float) -> None:
        """Count a request that took this long, if it is a read or a write. Any thread may call."""
        # One type of request serves atomic reads and writes, so there ``is_write`` checks the
        # action.
        if (kind := type(request)) in _WRITES and (kind not in _ATOMIC or is_write(request)):
            self.writes.add(seconds)
        elif kind in KEY_CALLS:
            self.reads.add(seconds)

    def count(self) -> None:
        """Move the new durations into the windows and histograms, so that their lists stay
        short."""
        self.reads.count()
        self.writes.count()

    def histograms(self) -> dict[str, dict[str, Any]]:
        """``Window.histogram`` of the reads, and of the writes."""
        return {"read": self.reads.histogram(), "write": self.writes.histogram()}

    def on_request(self, client: bytes, request: Any, now: float) -> None:
        """A read or write of a client has arrived."""
        unanswered = self.unanswered
        # Forget the requests whose answer is overdue. A request that has expired before the member
        # reads it is never answered.
        while unanswered:
            _, _, oldest_given_up = next(iter(unanswered.values()))
            if oldest_given_up >= now:
                break
            unanswered.popitem(last=False)
        given_up = now + request.budget_ms / 1000 + limits.ANSWER_LOST_SECONDS
        window = self.writes if is_write(request) else self.reads
        unanswered[client, request.id] = window, now, given_up

    def on_sent(self, client: bytes, messages: list[Message], now: float) -> None:
        """These messages go to a client, and some may answer its requests."""
        for message in messages:
            if timing := self.unanswered.pop((client, getattr(message, "id", 0)), None):
                window, arrived, _ = timing
                window.add(now - arrived)


def percentile(samples: Iterable[float], fraction: float) -> float:
    """The sample that follows the lowest ``fraction`` of the samples, without interpolation: for
    0.5, the 51st of 100. Returns 0.0 if there are no samples."""
    ordered = sorted(samples)
    if not ordered:
        return 0.0
    return ordered[min(len(ordered) - 1, int(fraction * len(ordered)))]
