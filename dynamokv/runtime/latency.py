"""Latency percentiles over a sliding window of the last calls, sorted only when they are read.

Rules:
    - A call is timed where its caller waits. So it counts whichever way it takes: through the event
      loop, directly to a member, or to the table of local reads.
    - A member also times each request of a worker or client, from its arrival to its answer.
      Otherwise a member whose own process makes no calls would report no latency at all. A request
      that another member has forwarded counts only at that member.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterable
from typing import Any, Final

from dynamokv import limits
from dynamokv.wire.messages import Message
from dynamokv.wire.schema import Trait, having, is_write

WINDOW = 4096
"""Calls in the window. A p99 is then based on the 40 slowest."""

KEY_CALLS: Final = having(Trait.MEASURED)
"""The requests that are reads or writes. Others, such as the pages of a listing, are neither."""

_WRITES: Final = having(Trait.MEASURED | Trait.WRITE)
_ATOMIC: Final = having(Trait.ATOMIC)


class Window:
    """The last ``WINDOW`` durations, in seconds."""

    __slots__ = ("add", "samples")

    def __init__(self) -> None:
        self.samples: deque[float] = deque(maxlen=WINDOW)
        self.add = self.samples.append

    def percentile(self, fraction: float) -> float:
        """The duration that this fraction of the window did not exceed; 0.0 when it is empty."""
        return percentile(self.samples.copy(), fraction)  # other threads may be adding


class Latencies:
    """The latencies of the reads and writes of one process.

    Attributes:
        unanswered: the requests of clients, by client and id. Each has its window, the time of its
            arrival, and the time after which no answer is expected.
    """

    def __init__(self) -> None:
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

    def on_request(self, client: bytes, request: Any, now: float) -> None:
        """A read or write of a client has arrived."""
        unanswered = self.unanswered
        # A request that has expired before it is read gets no answer.
        while unanswered and next(iter(unanswered.values()))[2] < now:
            unanswered.popitem(last=False)
        given_up = now + request.budget_ms / 1000 + limits.ANSWER_LOST_SECONDS
        window = self.writes if is_write(request) else self.reads
        unanswered[client, request.id] = window, now, given_up

    def on_sent(self, client: bytes, messages: list[Message], now: float) -> None:
        """These messages go to a client, and some may answer its requests."""
        for message in messages:
            if found := self.unanswered.pop((client, getattr(message, "id", 0)), None):
                window, arrived, _ = found
                window.add(now - arrived)


def percentile(samples: Iterable[float], fraction: float) -> float:
    """Nearest rank, 0.0 for no samples."""
    ordered = sorted(samples)
    if not ordered:
        return 0.0
    return ordered[min(len(ordered) - 1, int(fraction * len(ordered)))]
