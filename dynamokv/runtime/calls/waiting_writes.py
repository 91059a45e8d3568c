"""The writes that wait for earlier ones of their keys: their timeouts, bounds and answers.

A process keeps its writes of one key in order, by sending one request for that key at a time.
``put_order`` (for ordinary keys) and ``write_order`` (for atomic keys) decide when a write may go.
Until then it is counted here, and has a timer that refuses it at its deadline.

Rules:
    - Waiting uses up the call's timeout (``budget_ms``). The wait counts from the end of the event
      loop's round in which the call was made, because no answer can be read before then. Otherwise
      gathered tasks that compute before they write would fail each other.
    - Waiting is bounded in calls and in bytes.
    - A write that is refused here has not been sent, and fails as overloaded.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.runtime.calls.call_queue import SHARE_LEFT
from dynamokv.runtime.calls.reply_future import ReplyFuture
from dynamokv.wire import messages as m

LONG_ROUND_SECONDS: Final = 0.05
"""The deadlines of waiting writes are moved only after a round of the event loop that has taken
longer than this. After a shorter round, the gain is not worth the cost of new timers."""

_TOO_LATE: Final = Refusal(
    "overloaded_waiting", "the call's time was over while it waited for earlier writes of its key"
)
_TOO_MANY: Final = Refusal(
    "overloaded_calls", "too many writes of this process wait for earlier ones of their keys"
)


class WaitingWrite:
    """A call that may have to wait.

    Attributes:
        ticket, waiter: the number of the call, and the future for its reply.
        deadline: the end of its timeout, in the clock's monotonic seconds.
        timer: ends its wait; None unless it waits.
        sent: the request in flight that it is a part of.
        is_alone: it may not share a request.
    """

    timer: asyncio.TimerHandle | None = None
    sent: SentWrites[Any] | None = None
    is_alone = False

    def __init__(
        self, ticket: int, request: Any, waiter: ReplyFuture, now: float, size_bytes: int
    ) -> None:
        self.ticket = ticket
        self.request = request
        self.waiter = waiter
        self.deadline: float = now + request.budget_ms / 1000
        self.size_bytes = size_bytes

    def answer(self, reply: Any) -> None:
        """Give the caller a reply or an exception, unless it has gone."""
        if self.waiter.done():
            return
        if isinstance(reply, Exception):
            self.waiter.set_exception(reply)
        else:
            self.waiter.set_result(reply)


class SentWrites[W: WaitingWrite]:
    """The future for the reply to one request in flight, which carries these ``writes``. When the
    request ends, ``on_end`` is called with this object and the reply or exception. ``on_end`` has
    to empty ``writes``, which marks the future as done."""

    ticket = 0  # the number of the request, which its sender sets on submitting it

    def __init__(self, writes: list[W], began: float, on_end: Callable[[Any, Any], None]) -> None:
        self.writes = writes
        self.began = began
        self._on_end = on_end
        for write in writes:
            write.sent = self

    def done(self) -> bool:
        return not self.writes

    def set_result(self, result: Any, /) -> None:
        self._on_end(self, result)

    set_exception = set_result


class WriteWaits[W: WaitingWrite]:
    """The writes that wait in one ``PutOrder`` or ``WriteOrder``. When a write is refused, ``fail``
    is called with the write and the refusal."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        state: ProcessState,
        fail: Callable[[W, m.Failed], None],
    ) -> None:
        self._loop = loop
        self._state = state
        self._now = state.clock.monotonic
        self._fail = fail
        self._count = self._bytes = 0
        self._arrivals: list[tuple[W, float]] = []  # those of this round

    def admit(self, write: W, now: float) -> bool:
        """Begin the wait of a new call. Returns False if it was refused."""
        bytes_max = limits.CALLS_WAITING_BYTES * self._state.settings.queue_scale
        if self._count >= limits.CALLS_WAITING_MAX or self._bytes > bytes_max:
            self._refuse(write, _TOO_MANY)
            return False
        self.begin(write)
        if not self._arrivals:
            self._loop.call_soon(self._end_round)
        self._arrivals.append((write, now))
        return True

    def begin(self, write: W) -> None:
        """Let a write wait until its deadline."""
        due = self._loop.time() + max(0.0, write.deadline - self._now())
        write.timer = self._loop.call_at(due, partial(self._refuse, write, _TOO_LATE))
        self._count += 1
        self._bytes += write.size_bytes

    def end(self, write: W) -> None:
        """End the wait of a write, if it waits."""
        if write.timer is not None:
            write.timer.cancel()
            write.timer = None
            self._count -= 1
            self._bytes -= write.size_bytes

    def refuse_if_late(self, write: W, now: float, needed_seconds: float) -> bool:
        """Refuse a write that has less time left than a request needs, and less than half of its
        timeout. If such a write were sent and then timed out, its caller would not know whether it
        was applied."""
        always_enough_seconds = write.request.budget_ms / 1000 * SHARE_LEFT
        if is_late := write.deadline - now < min(needed_seconds, always_enough_seconds):
            self._refuse(write, _TOO_LATE)
        return bool(is_late)

    def _end_round(self) -> None:
        """Extend the deadline of each new write by the time for which the loop has been busy since
        that write arrived."""
        arrivals = self._arrivals
        self._arrivals = []
        now = self._now()
        for write, since in arrivals:
            if write.timer is not None and now - since > LONG_ROUND_SECONDS:
                self.end(write)
                write.deadline += now - since
                self.begin(write)

    def _refuse(self, write: W, refusal: Refusal) -> None:
        self.end(write)
        self._fail(write, m.Failed.because(write.ticket, *self._state.overloaded(refusal)))
