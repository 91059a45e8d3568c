"""Admission control: bounds the requests in flight by count and by bytes, and refuses the excess
before any work.

If a process took every request, its queues would grow under overload until all requests time out,
after the work for them is done. It is better to refuse some at once.

This module counts every request that this process coordinates or forwards, whether the application,
a client or another member sent it. A request's size is that of its keys, values and answers. Two
kinds of work are not counted here:

- work for other coordinators, which is bounded by those coordinators' credit (``credit.py``)
- background work, which has its own tables and rate (``background_rate.py``)

The table of pending requests asks ``refusal`` before it starts a request. It then calls ``enter``,
``grow`` for each answer, and ``leave`` at the end.

Rules:
    - A *trailing* read has sent its reply, and waits for a late owner only for read repair. That is
      background work, so it does not count against the limit on requests. Trailing reads have their
      own bound, and are dropped first when memory is short.
    - A read reserves the bytes that recent reads needed, because its answers cannot be refused
      later.
    - If nothing else is in flight, a request is admitted whatever its size. Otherwise a request
      that is larger than the limit could never run.
    - A request at ``ONE`` may exceed the limits by an eighth. It needs no other owner, and must not
      be refused because requests that wait for absent owners have taken all places.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

from dynamokv import limits
from dynamokv.types import SINGLES
from dynamokv.util.classes import NamedTuple

RESERVE_PARTS: Final = 8
"""The limits, divided by this, are the reserve for requests at ``ONE``."""


class Refusal(NamedTuple):
    """Why a request is refused: the name of the metric that counts it, and the error's text."""

    counter: str
    text: str


BEHIND: Final = Refusal(
    "overloaded_queue", "incoming requests wait too long in this member's queue"
)
"""The refusal for other processes' requests while this node cannot keep up (``queue_delay.py``)."""


type _Held = tuple[float, bool, int, int, int]
"""One request: when it began, whether it reads, its own bytes, those of its answers, and the bytes
that it holds, which include a reserve for answers. A plain tuple, because each request has one."""


class Admission:
    """The requests in flight of one process.

    Attributes:
        bytes: what all requests hold, including the trailing reads.
        trailing: ids of reads that have their reply and still wait to repair, the oldest first.
    """

    def __init__(self, requests_max: int, bytes_max: int) -> None:
        self.bytes = 0
        self.trailing: OrderedDict[int, None] = OrderedDict()
        self._requests_max = requests_max
        self._bytes_max = bytes_max
        self._held: dict[int, _Held] = {}
        self._typical_answers = 0.0  # moving average of the bytes that a read's answers have

    def refusal(self, size: int, *, reads: bool) -> Refusal | None:
        """Why a request of this size is refused; ``None`` if it is admitted."""
        if not self._held:
            return None
        if len(self._held) - len(self.trailing) >= self._requests_max:
            return Refusal(
                "overloaded_requests",
                f"{self._requests_max} requests are in flight, which is the limit",
            )
        if reads:
            size += int(self._typical_answers)
        if self.bytes + size > self._bytes_max:
            text = f"requests in flight hold {self.bytes:,} of at most {self._bytes_max:,} bytes"
            return Refusal("overloaded_bytes", text)
        return None

    def fits_reserve(self, request: object, size: int) -> bool:
        """Whether a request that the limits refuse is admitted anyway, because its level needs only
        one owner."""
        return (
            getattr(request, "level", None) in SINGLES
            and self.requests < self._requests_max + self._requests_max // RESERVE_PARTS
            and self.bytes + size <= self._bytes_max + self._bytes_max // RESERVE_PARTS
        )

    def enter(self, id: int, now: float, size: int, *, reads: bool) -> None:
        """Add a request that begins ``now``. One that ``reads`` reserves room for its answers."""
        reserved = size + int(self._typical_answers) if reads else size
        self._held[id] = now, reads, size, 0, reserved
        self.bytes += reserved

    def rename(self, id: int, new_id: int) -> None:
        """A request goes on under the id of its next attempt."""
        self._held[new_id] = self._held.pop(id)

    def grow(self, id: int, size: int) -> None:
        """Add the size of an answer to its request."""
        began, reads, request_bytes, answer_bytes, held_before = self._held[id]
        answer_bytes += size
        held = max(held_before, request_bytes + answer_bytes)
        self._held[id] = began, reads, request_bytes, answer_bytes, held
        self.bytes += held - held_before

    def trail(self, id: int) -> float:
        """Mark a read as answered: the rest is background work. Returns when it began."""
        self.trailing[id] = None
        began, *_ = self._held[id]
        return began

    def leave(self, id: int) -> float | None:
        """Remove a finished request. Returns when it began, or ``None`` if it was already marked as
        answered."""
        began, reads, _, answers, held = self._held.pop(id)
        self.bytes -= held
        if reads:
            self._typical_answers += (answers - self._typical_answers) / limits.ANSWER_SMOOTHING
        if id in self.trailing:
            del self.trailing[id]
            return None
        return began

    @property
    def requests(self) -> int:
        """The number of requests that wait for their reply."""
        return len(self._held) - len(self.trailing)

    @property
    def can_give_way(self) -> bool:
        """Whether dropping trailing reads could make room for a refused request."""
        return bool(self.trailing) and self.requests < self._requests_max

    @property
    def too_many_trail(self) -> bool:
        """Whether the oldest trailing read must be dropped."""
        return len(self.trailing) > limits.TRAILING_MAX
