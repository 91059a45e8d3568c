"""Clients and workers whose tasks run the public asyncio API, as events of the simulation.

So their calls overlap with each other and with the operator's blocking calls, a seed determines the
order, and a process can be paused or killed between any two requests.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator
from contextvars import Context, ContextVar
from functools import partial
from random import Random
from typing import Any, Final

from dynamokv.api.plumbing.turns import ForTurn
from dynamokv.testing import SimulatedClient, SimulatedNode

STUTTER_SECONDS_MAX: Final = 0.05

_present: Final = ContextVar["Program"]("program")


class _Signal:
    """A future without an event loop. Its first result counts."""

    def __init__(self) -> None:
        self._is_done, self._result = False, None
        self.wake: Callable[[], None] = lambda: None

    def done(self) -> bool:
        return self._is_done

    def set_result(self, result: Any = None, /) -> None:
        if not self._is_done:
            self._is_done, self._result = True, result
            self.wake()

    set_exception = set_result

    def __await__(self) -> Generator[_Signal, None, Any]:
        if not self._is_done:
            yield self
        if isinstance(self._result, BaseException):
            raise self._result
        return self._result


class Program:
    """One process.

    Args:
        stutter_share: of its requests, those that are late, as in a busy process.
        member: for a worker, the member that it shares.

    Attributes:
        kv: its asyncio handle.
        network_address: from which its requests reach the other hosts.
        tasks: those that have not ended.
        errors: what has ended a task.
        is_stopping: its tasks are asked to end.
    """

    def __init__(
        self,
        client: SimulatedClient,
        random: Random,
        stutter_share: float,
        member: SimulatedNode | None = None,
    ) -> None:
        self.member = member
        self.name, self.kv = client.name, client.asynchronous
        self.network_address = (member or client).address
        self.process, self._scheduler = client.session.process, client.session.scheduler()
        self.tasks: dict[Coroutine, Context] = {}
        self.errors: list[Exception] = []
        self.is_stopping = False
        self._random, self._stutter_share = random, stutter_share
        client.session.requests = self._requests
        self._scheduler.new_future, self._scheduler.wait_async = _Signal, self._wait

    def start(self, task: Coroutine) -> None:
        self.tasks[task] = Context()
        self.tasks[task].run(_present.set, self)
        self._resume_soon(task)

    def discard_tasks(self) -> None:
        """For a process that is dead, so that their cleanup reaches nobody."""
        while self.tasks:
            task, context = self.tasks.popitem()
            context.run(task.close)

    async def sleep(self, seconds: float, signal: _Signal | None = None) -> None:
        signal = signal or _Signal()
        timer = self._scheduler.call_later(seconds, signal.set_result)
        await signal
        timer.cancel()

    def _resume_soon(self, task: Coroutine) -> None:
        self.process.later(0, partial(self._resume, task))

    def _resume(self, task: Coroutine) -> None:
        try:
            self.tasks[task].run(task.send, None).wake = partial(self._resume_soon, task)
        except StopIteration:
            del self.tasks[task]
        except Exception as error:
            del self.tasks[task]
            self.errors.append(error)

    async def _requests(self, messages: list) -> list:
        signals = [_Signal() for _ in messages]
        for message, signal in zip(messages, signals, strict=True):
            send = partial(self._scheduler.submit, message, signal)
            if self._random.random() < self._stutter_share:
                self._scheduler.call_later(self._random.random() * STUTTER_SECONDS_MAX, send)
            else:
                send()
        return [await it for it in signals]

    async def _wait(self, signal: _Signal, seconds: float | None) -> Any:
        if seconds is not None:
            self._scheduler.call_later(seconds, partial(signal.set_exception, TimeoutError()))
        return await signal


class VirtualForTurn(ForTurn):
    """Replaces ``ForTurn``, the wait behind a process's other writes, which takes real time."""

    def __init__(self, turn, place, seconds: float) -> None:
        super().__init__(turn, place, seconds)
        self._seconds = seconds

    async def wait_async(self) -> None:
        woken = _Signal()
        self._turn.wake = woken.set_result
        if self._turn.place == self._place:
            await _present.get().sleep(self._seconds, woken)
