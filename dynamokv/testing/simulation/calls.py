"""Calls of a simulated application. They use the production code for queueing and batching
(``runtime.calls``), in virtual time.

Knows: how a process schedules callbacks. Must not know: requests, the call queue, the batches.

Rules:
    - Each moment of virtual time is one round of the event loop. It ends after all calls that the
      application makes in it, in any order with the other events of that moment.
    - Requests that a simulation passes directly to the core (``Process.request``) do not count as
      calls, and have lower tickets.
"""

from __future__ import annotations

from asyncio import AbstractEventLoop
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from dynamokv.runtime.calls.pending import Calls
from dynamokv.wire.messages import ManageRequest, Message

if TYPE_CHECKING:
    from dynamokv.testing.simulation.process import Process

TICKETS: Final = 1 << 32
"""Tickets of calls are above this number."""


class SimulatedCalls(Calls):
    """The calls of one process. ``answer`` gets the reply of each call that was not cancelled."""

    def __init__(self, process: Process, answer: Callable[[int, Message], None]) -> None:
        loop = cast(AbstractEventLoop, _Loop(process))
        super().__init__(
            loop, process.state, process.executor, lambda: self.end_round(), self._end_soon
        )
        self._ticket = TICKETS
        self._process = process
        self._ends = False
        self._hand_over = answer

    def begin(self, request: Message) -> int:
        """Submit a call. Returns its ticket."""
        ticket = self._ticket + 1

        def submit() -> None:
            waiter = _Waiter(partial(self._hand_over, ticket))
            if type(request) is ManageRequest:
                self.manage(request, waiter)
            else:
                self.submit(request, waiter)

        self._process.do(submit)
        return ticket

    def _end_soon(self) -> None:
        if not self._ends:
            self._ends = True
            self._process.later(0, self._end)

    def _end(self) -> None:
        self._ends = False
        self.end_round()


class _Waiter:
    """A ``runtime.calls.Waiter`` that passes its reply on."""

    def __init__(self, answer: Callable[[Message], None]) -> None:
        self.set_result = answer

    def done(self) -> bool:
        return False

    def set_exception(self, exception: Exception) -> None:
        raise exception


class _Loop:
    """The part of an event loop that calls need."""

    def __init__(self, process: Process) -> None:
        self.time = process.clock.monotonic
        self.call_soon = partial(process.later, 0)
        self._process = process

    def call_at(self, at: float, action: Callable[[], None]) -> _Timer:
        process, timer = self._process, _Timer(action)
        process.later(process.clock.due_ns(at) - process.world.schedule.now_ns, timer.fire)
        return timer


class _Timer:
    def __init__(self, action: Callable[[], None]) -> None:
        self._action: Callable[[], None] | None = action

    def fire(self) -> None:
        if self._action is not None:
            self._action()

    def cancel(self) -> None:
        self._action = None
