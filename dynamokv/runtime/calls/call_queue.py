"""Client-side concurrency limit: a bounded queue for the calls of this process.

A limited number of calls is in flight, and the others wait for their turn. More concurrent calls do
not make a ring faster: each call takes longer, until members refuse some and others time out half
done. With half of ``CALLS_AT_ONCE`` a call costs more, because fewer calls share a frame. With
twice as many it costs no less. A call in this queue has not been sent, so it can be cancelled
without any effect.

Rules:
    - First in, first out. Large calls, of which few fit, have a queue of their own, because small
      calls would otherwise wait behind a batch. Writes of one key wait in one queue, so that they
      stay in order.
    - If no other call of this process is in flight, the next call starts, whatever its size.
    - Only this process's own calls count. Load from clients and other members slows them down, but
      never blocks them here. Admission control refuses what exceeds the node's total limit.
    - Waiting counts towards the call's ``timeout``. If a call cannot finish in time any more, it is
      refused at its turn, because it would delay a call that can. Otherwise, under lasting
      overload, every call would start too late and none would finish.
    - The duration of a call is estimated by Little's law: the time in which as many calls have
      finished as are in flight.
    - After a call has finished, the queue continues once the present event is handled, because the
      work that follows from that answer comes first.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Collection
from heapq import heappop, heappush
from typing import Any, Final

from dynamokv import limits
from dynamokv.classes import NamedTuple
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.protocol.process_state import ProcessState
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes

LARGE_BYTES: Final = limits.CALLS_AT_ONCE_BYTES // limits.CALLS_AT_ONCE
"""Weight of a large call. If no call weighs more, ``CALLS_AT_ONCE`` of them fit into the byte
limit."""

UNSEEN_BYTES: Final = limits.CALLS_AT_ONCE_BYTES // 8
"""While fewer bytes are in flight, calls are not weighed. 128 usual calls stay far below it."""

SHARE_LEFT: Final = 1 / 2
"""A call that has this share of its time left is always started: the estimated duration may be
outdated."""

_IN_ORDER: Final = (m.PutRequest, m.Publish)
"""Calls that keep their order for each name."""


class Waiting(NamedTuple):
    """A queued call. ``until``: when its caller's ``timeout`` ends, in the clock's monotonic
    seconds."""

    request: Any
    weight: int
    until: float


class CallQueue:
    """The queued calls of one process.

    Args:
        state: the clock, the admission control and the counters of this process.
        calls: tickets of all unanswered calls, the queued ones among them.
        begin: starts a call.
        refuse: answers a call that will not be started.
        soon: schedules ``admit`` for when the present event is handled.
        within: schedules ``admit`` within this many seconds.

    Attributes:
        room: calls that may be in flight before the next one has to enter the queue. It is 0 while
            calls are queued, so that no later call overtakes them.
        bytes: total weight of the queued calls.
    """

    def __init__(
        self,
        state: ProcessState,
        calls: Collection[int],
        begin: Callable[[int, Any], None],
        refuse: Callable[[int, m.Message], None],
        soon: Callable[[], object],
        within: Callable[[float], object],
    ) -> None:
        self._at_once = min(limits.CALLS_AT_ONCE, state.settings.in_flight_max)
        self.room = self._at_once
        self.bytes = 0
        self._state = state
        self._calls = calls
        self._begin = begin
        self._refuse = refuse
        self._soon = soon
        self._within = within
        self._large: OrderedDict[int, Waiting] = OrderedDict()
        self._small: OrderedDict[int, Waiting] = OrderedDict()
        # Keys with queued writes: their queue, and the number of writes.
        self._written: dict[bytes, tuple[OrderedDict[int, Waiting], int]] = {}
        self._deadlines: list[tuple[float, int]] = []
        self._scheduled = False
        self._begun: dict[int, int] = {}
        self._ended = 0
        self._counted_from = 0.0
        self._call_seconds = 0.0

    def __len__(self) -> int:
        return len(self._large) + len(self._small)

    def add(self, ticket: int, request: Any) -> None:
        """Start a call, or queue it until its turn."""
        now, budget = self._state.clock.monotonic(), request.budget_ms / 1000
        call = Waiting(request, _weight_of(request), now + budget)
        lane = self._lane_for(call)
        waiting = len(self)
        if not lane and self._may_start(call, len(self._calls) - waiting - 1):
            self._start(ticket, call, request)
            return
        full = self.bytes + call.weight > limits.CALLS_WAITING_BYTES
        if waiting >= limits.CALLS_WAITING_MAX or (waiting and full):
            text = f"{waiting:,} calls wait for their turn in this process, in {self.bytes:,} bytes"
            self._give_up(ticket, Refusal("overloaded_calls", text))
            return
        if not waiting:
            self.room = self._ended = 0
            self._counted_from = now
        lane[ticket] = call
        self.bytes += call.weight
        if type(request) in _IN_ORDER:
            for name in request.names:
                _, count = self._written.get(name, (lane, 0))
                self._written[name] = (lane, count + 1)
        heappush(self._deadlines, (call.until, ticket))
        self._within(budget)

    def remove(self, ticket: int) -> bool:
        """Drop a cancelled call. Returns False if it was started already."""
        call = self._large.pop(ticket, None) or self._small.pop(ticket, None)
        if call is None:
            return False
        self._left(call)
        return True

    def call_ended(self) -> None:
        """A call in flight has finished while others are queued."""
        self._ended += 1
        if not self._scheduled:
            self._scheduled = True
            self._soon()

    def admit(self) -> None:
        """Refuse the calls whose time is over, and start as many others as the limits allow."""
        self._scheduled = False
        now, deadlines = self._state.clock.monotonic(), self._deadlines
        if self._ended >= len(self._calls) - len(self):
            self._call_seconds = now - self._counted_from
            self._ended, self._counted_from = 0, now
        while deadlines and deadlines[0][0] <= now:
            ticket = heappop(deadlines)[1]
            if self.remove(ticket):
                self._too_late(ticket)
        for lane in (self._large, self._small):
            while lane and self._may_start(next(iter(lane.values())), len(self._calls) - len(self)):
                ticket, call = lane.popitem(last=False)
                self._left(call)
                left, budget = call.until - now, call.request.budget_ms / 1000
                if left < min(self._call_seconds, budget * SHARE_LEFT):
                    self._too_late(ticket)
                    continue
                self._start(ticket, call, call.request._replace(budget_ms=_coarse_ms(left)))
        if deadlines:
            self._within(deadlines[0][0] - now)

    def clear(self) -> None:
        """Drop all calls when the process closes. Their callers have their errors already."""
        for ticket in [*self._large, *self._small]:
            self.remove(ticket)

    def _may_start(self, call: Waiting, under_way: int) -> bool:
        """Whether starting this call now stays within the limits."""
        if not 0 < under_way < self._at_once:
            return not under_way
        if call.weight > LARGE_BYTES:
            begun = self._begun = {id: it for id, it in self._begun.items() if id in self._calls}
            if sum(begun.values()) + call.weight > limits.CALLS_AT_ONCE_BYTES:
                return False
        # Only admission control can estimate the size of the answers to reads.
        admission, reads = self._state.load.admission, type(call.request) is m.GetRequest
        return admission.can_give_way or not admission.refusal(call.weight, reads=reads)

    def _start(self, ticket: int, call: Waiting, request: Any) -> None:
        if call.weight > LARGE_BYTES:
            self._begun[ticket] = call.weight
        self._begin(ticket, request)

    def _lane_for(self, call: Waiting) -> OrderedDict[int, Waiting]:
        if self._written and type(call.request) in _IN_ORDER:
            for name in call.request.names:
                if name in self._written:
                    return self._written[name][0]
        return self._large if call.weight > LARGE_BYTES else self._small

    def _left(self, call: Waiting) -> None:
        self.bytes -= call.weight
        if type(call.request) in _IN_ORDER:
            for name in call.request.names:
                lane, count = self._written.pop(name)
                if count > 1:
                    self._written[name] = (lane, count - 1)
        if not self._large and not self._small:
            self.room = self._at_once
            self._deadlines.clear()

    def _too_late(self, ticket: int) -> None:
        text = (
            f"the call was not sent: its time was over before its turn, and {len(self):,} other "
            "calls still wait"
        )
        self._give_up(ticket, Refusal("overloaded_waiting", text))

    def _give_up(self, ticket: int, refusal: Refusal) -> None:
        code, text = self._state.overloaded(refusal)
        self._refuse(ticket, m.Failed.because(ticket, code, text))


def _coarse_ms(seconds: float) -> int:
    """Milliseconds, rounded down by a sixteenth at most. Calls that were queued together then have
    equal budgets, so that they can share a batch."""
    exact = max(1, int(seconds * 1000))
    step = max(0, exact.bit_length() - 5)
    return exact >> step << step


def _weight_of(request: Any) -> int:
    """The size of a request, and the processing cost of its keys when there are many."""
    weight = message_bytes(request)
    if type(request) is m.StatusRequest or len(request.names) == 1:
        return weight
    return weight + len(request.names) * limits.BACKGROUND_ROW_BYTES
