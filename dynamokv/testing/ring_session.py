"""The session of a simulated process: a call waits by letting virtual time pass until its answer
arrives.

Knows: ``Access``, which all API classes use, and the cluster. So the calls, their checks and their
errors are those of production, and only the waiting differs.

Rules:
    - A call ends with its time budget. The core answers every request by then, unless its process
      is paused.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from dynamokv.api.replies import error_without_answer
from dynamokv.api.sessions.application_loop import ON_THE_LOOP, running_loop
from dynamokv.api.sessions.session import ANSWER_GRACE_SECONDS, Access, ViewAccess
from dynamokv.errors import (
    ClosedDuringWrite,
    ClosedError,
    DynamoKVError,
    JoinRefused,
    JoinTimeout,
    UsageError,
)
from dynamokv.runtime.latency import Window
from dynamokv.runtime.startup.readiness import LINKS_GRACE_SECONDS, all_linked
from dynamokv.testing.ring_run import Run
from dynamokv.testing.ring_scheduler import SimulatedScheduler
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.wire import messages as m
from dynamokv.wire.schema import is_write

T = TypeVar("T")


class SimulatedSession(Access):
    """The session of one machine, whose process may be restarted.

    Attributes:
        process: its current process, or the last one.
        reads, writes: latencies of requests.
        config: the settings of a member.
        on_start: called with each new process.
    """

    def __init__(self, run: Run, process: Process) -> None:
        self.run = run
        self.name = process.name
        self.machine = process.machine
        self.process = process
        self._scheduler = SimulatedScheduler(run, process)
        self.reads = Window()
        self.writes = Window()
        self.config: Any = None
        self.on_start: Callable[[Process], None] | None = None

    @property
    def opened(self) -> bool:
        """Always True. ``running`` raises the error if the process is down."""
        return True

    def running(self) -> Process:
        """The process. Raises ``ClosedError`` if it is down, ``UsageError`` if it is paused."""
        self.run.check_open()
        if not self.process.alive:
            raise ClosedError(
                f"{self.name} is down: ring.restart({self.name!r}) or ring.heal() starts it"
            )
        if self.process.paused:
            raise UsageError(
                f"{self.name} is paused, so this call would never end: "
                f"ring.resume({self.name!r}) first"
            )
        return self.process

    def scheduler(self) -> SimulatedScheduler:
        """What runs the leases of the process. Raises as ``running`` does."""
        self.running()
        return self._scheduler

    def for_threads(self) -> ViewAccess:
        """The access of the blocking view of an asyncio handle."""
        return SimulatedView(self)

    def end_leases(self) -> None:
        """The process has ended, so its locks are lost."""
        self._scheduler.close()

    @property
    def linked(self) -> bool:
        """Whether the process is ready and reaches all of its peers."""
        process = self.process
        # Whether the peers have linked back shows in their own sessions.
        return process.ready and all_linked(process.state, member=False)

    @property
    def state(self) -> str:
        """``up``, ``paused`` or ``down``."""
        if not self.process.alive:
            return "down"
        return "paused" if self.process.paused else "up"

    def start(self) -> None:
        """Start a new process on the contents of the disk."""
        self.process = self.run.cluster.start(self.machine)
        self._scheduler = SimulatedScheduler(self.run, self.process)
        if self.on_start is not None:
            self.on_start(self.process)
        self.run.note(self.name, "started")

    def serve(self, seconds: float) -> None:
        """Wait until the process can serve.

        Raises:
            JoinTimeout: it cannot, after so many seconds of virtual time.
            JoinRefused: the ring refused it.
        """
        process = self.process
        if not self.run.until(lambda: process.ready or not process.alive, seconds):
            self.stop()
            raise JoinTimeout(f"{self.name} found no ring within {seconds} s of virtual time")
        if not process.alive:
            raise JoinRefused(f"{self.name}: {'; '.join(process.refused)}")
        # As in production, a call right after the start should find its peers.
        self.run.until(lambda: self.linked, LINKS_GRACE_SECONDS)
        self.run.note(self.name, "serves")

    def stop(self) -> None:
        """Stop the process cleanly. Has no effect if it is down."""
        with self.run.lock:
            if self.process.alive:
                self.run.note(self.name, "stopped")
                self.run.cluster.stop(self.process)
            self.end_leases()

    async def requests(self, messages: list[Any]) -> list[Any]:
        """Run requests concurrently. Other asyncio tasks continue meanwhile, and virtual time
        passes."""
        asked = self._ask(messages)
        try:
            while not asked.over:
                await asyncio.sleep(0)
                with self.run.lock:
                    if not asked.over:
                        self.run.step(asked.end_ns)
        except BaseException:
            asked.forget()
            raise
        return asked.answers()

    def call_all(self, messages: list[Any]) -> list[Any]:
        """Run requests concurrently, and wait for all of them."""
        with self.run.lock:
            asked = self._ask(messages)
            try:
                while not asked.over:
                    self.run.step(asked.end_ns)
            except BaseException:
                asked.forget()
                raise
            return asked.answers()

    def _ask(self, messages: list[Any]) -> RequestsInFlight:
        with self.run.lock:
            return RequestsInFlight(self, self.running(), messages)


class SimulatedView(ViewAccess):
    """The session of ``kv.blocking``. A simulated process belongs to no event loop, so this refuses
    calls on any loop: a test should fail where production would."""

    def __init__(self, session: SimulatedSession) -> None:
        self._session = session

    @property
    def opened(self) -> bool:
        """Always True, as for the handle."""
        return True

    @property
    def connection(self) -> object:
        """That of the handle, so that atomic updates of threads and tasks take turns."""
        return self._session

    def running(self) -> Process:
        """The process. Raises as the handle does, and ``UsageError`` on an event loop."""
        return self._off_the_loop().running()

    def scheduler(self) -> SimulatedScheduler:
        """What runs the leases of the process. Raises as ``running`` does."""
        return self._off_the_loop().scheduler()

    def call_all(self, messages: list[Any]) -> list[Any]:
        """Run requests concurrently, and wait for all of them."""
        return self._off_the_loop().call_all(messages)

    def await_on_loop(
        self, function: Callable[[], Coroutine[Any, Any, T]], seconds: float | None
    ) -> T:
        """Run a coroutine function of the handle on a loop of its own. It ends in virtual time."""
        self._off_the_loop()
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            return runner.run(function())

    def _off_the_loop(self) -> SimulatedSession:
        if running_loop() is not None:
            raise UsageError(ON_THE_LOOP)
        return self._session


class RequestsInFlight:
    """Requests in flight in one process.

    Attributes:
        end_ns: when their caller stops waiting.
    """

    def __init__(self, session: SimulatedSession, process: Process, messages: list[Any]) -> None:
        budget = max((message.budget_ms for message in messages), default=0) / 1000
        run = session.run
        self._session = session
        self._process = process
        self._messages = messages
        self._began = run.seconds
        self.end_ns = run.cluster.now_ns + round((budget + ANSWER_GRACE_SECONDS) * SECOND)
        self._tickets = [process.request(message, together=True) for message in messages]

    @property
    def over(self) -> bool:
        """Whether the wait is over: all are answered, the process is down, or the time has
        passed."""
        replies = self._process.replies
        answered = all(ticket in replies for ticket in self._tickets)
        return answered or self._is_down or self._session.run.cluster.now_ns >= self.end_ns

    @property
    def _is_down(self) -> bool:
        return not self._process.alive

    def answers(self) -> list[Any]:
        """The replies. Raises the error of a request without a reply."""
        replies = self._process.replies
        found = [replies.get(ticket) for ticket in self._tickets]
        missing = None in found
        self.forget()
        run, name = self._session.run, self._session.name
        for message, reply in zip(self._messages, found, strict=True):
            run.note(name, f"{_shown(message)}: {_outcome(reply)}")
            window = self._session.writes if is_write(message) else self._session.reads
            window.add(run.seconds - self._began)
        if missing:
            raise self._error()
        return found

    def forget(self) -> None:
        """Drop the requests and their replies."""
        for ticket in self._tickets:
            if self._process.replies.pop(ticket, None) is None and not self._is_down:
                self._process.forget(ticket)

    def _error(self) -> DynamoKVError:
        name = self._session.name
        if not self._is_down:
            detail = f"{name} did not answer: it was paused meanwhile"
            return error_without_answer(self._messages, detail)
        detail = f"{name} went down while the request was under way"
        if any(map(is_write, self._messages)):
            return ClosedDuringWrite(1, 0, (), detail)
        return ClosedError(detail)


def _shown(message: Any) -> str:
    kind = type(message).__name__.removesuffix("Request").lower()
    if kind == "put" and message.delete:
        kind = "delete"
    names = [_key(name) for name in getattr(message, "names", [])]
    return f"{kind} {', '.join(names[:3])}{', ...' if len(names) > 3 else ''}"


def _key(name: bytes) -> str:
    length = name[0] % 128  # Atomic keys have the highest bit.
    bucket, key = name[1 : 1 + length], name[1 + length :]
    text = (bucket + b"/" + key if bucket else key).decode(errors="replace")
    return repr(text if len(text) <= 40 else text[:37] + "...")


def _outcome(reply: Any) -> str:
    if type(reply) is m.Failed:
        return f"{m.FailedCode(reply.code).name} (needed {reply.needed}, got {reply.got})"
    return "no answer" if reply is None else "done"
