"""Sessions of simulated processes: calls, locks and management calls that wait in virtual time.

A *session* is what a handle of the API, such as a ``Node``, uses to send requests and to wait for
their replies. A real session waits for an event loop. In a simulation nothing runs by itself, so
the waiting caller runs the simulation's events, until its reply is there. The calls, their checks
and their errors are those of production, and only the waiting differs.

Rules:
    - Time passes only while a caller waits, and only one thread at a time lets it pass. Other
      threads are served in no deterministic order, so a repeatable test uses one thread.
    - A call ends at its timeout at the latest. The *core*, the protocol's state machine, answers
      every request by then, unless its process is paused.
    - The timers that renew a lock's lease belong to its process. They wait while it is paused, and
      end with it.
    - A lock's callback ``on_lost`` runs between two events of the simulation, so it may make calls
      of its own.
    - A caller that waits for a lock lets other threads and tasks run, which may release the lock.
"""

from __future__ import annotations

import asyncio
import math
import threading
import time
from collections.abc import Callable, Coroutine, Generator, Sequence
from contextlib import closing
from typing import Any, Final

from dynamokv.api.plumbing.drivers import Future
from dynamokv.api.plumbing.replies import error_without_answer
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.sessions.application_loop import ON_THE_LOOP, running_loop
from dynamokv.api.plumbing.sessions.scheduler import Action, Scheduler, Task
from dynamokv.api.plumbing.sessions.turnstile import Turnstile
from dynamokv.api.plumbing.sessions.waiters import ANSWER_GRACE_SECONDS
from dynamokv.api.plumbing.tracing import traced_call
from dynamokv.errors import (
    ClosedDuringWrite,
    ClosedError,
    DynamoKVError,
    JoinRefused,
    JoinTimeout,
    UsageError,
)
from dynamokv.protocol.membership.agreeing.progress import changes
from dynamokv.ring.record import named
from dynamokv.runtime.calls.reply_future import ReplyFuture
from dynamokv.runtime.process import management
from dynamokv.runtime.process.rate_limits import changed, limit_core
from dynamokv.runtime.process.readiness import LINKS_GRACE_SECONDS, all_linked
from dynamokv.runtime.reports import status
from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.testing.locked_cluster import LockedCluster
from dynamokv.testing.simulation.process import Process, SimulatedTimer
from dynamokv.testing.simulation.schedule import SECOND, nanoseconds
from dynamokv.wire import messages as m
from dynamokv.wire.schema import is_write

WAIT_SECONDS_MAX: Final = 3600.0
"""Virtual time after which a wait without a timeout fails, so that a test with a deadlock ends."""


class SimulatedScheduler(Scheduler):
    """Runs the API's background work for one process, such as the renewal of its locks, until that
    process ends."""

    def __init__(self, run: LockedCluster, process: Process) -> None:
        super().__init__(process.machine.random)
        self._run = run
        self._process = process
        self._posted: list[Action] = []
        process.on_ring_lost = self.lose_ring  # ends all leases and local copies

    def post(self, action: Action) -> None:
        """Run an action in the process, after those that were posted before."""
        with self._run.lock:
            self._posted.append(action)
            self._process.later(0, lambda: self._posted.pop(0)())

    def call_later(self, seconds: float, action: Action) -> SimulatedTimer:
        """Run an action in the process after a delay on its own clock."""
        clock = self._process.clock
        timer = SimulatedTimer(action)
        due_ns = clock.due_ns(clock.monotonic() + seconds)
        self._process.later(due_ns - self._run.cluster.now_ns, timer.fire)
        return timer

    def submit(self, request: m.Message, task: Task) -> None:
        """Send a request, whose reply resumes the task."""
        # A worker or a client may answer a read from its own cache, without sending it.
        if reply := self._process.read_table(request):
            self._process.later(0, lambda: task.set_result(reply))
        else:
            self._process.calls.submit(request, task)

    def poll(self, request: m.Poll, waiter: ReplyFuture) -> None:
        """Send a long poll, whose answer goes to the waiter."""
        self._process.calls.poll(request, waiter)

    def call_application(self, action: Action, *, blocks: bool) -> None:
        """Run a callback as the next event of the simulation."""
        self._run.cluster.schedule.after(0, action)

    def wait(self, future: ThreadFuture, seconds: float | None) -> Any:
        """Let virtual time pass until the future is set."""
        end_ns = self._end_ns(seconds)
        while self._step(future, end_ns, seconds):
            if threading.active_count() > 1:
                time.sleep(0)  # another thread may be about to release the awaited lock
        return future.wait()

    async def wait_async(self, future: asyncio.Future[Any], seconds: float | None) -> Any:
        """Let virtual time pass until the future is set. Other tasks run meanwhile."""
        end_ns = self._end_ns(seconds)
        while self._step(future, end_ns, seconds):  # noqa: ASYNC110
            await asyncio.sleep(0)
        return future.result()

    def _end_ns(self, seconds: float | None) -> int:
        # Wait at least 1 ns. If a tiny wait were rounded to zero, no time would pass, and a caller
        # that waits in a loop would never reach its deadline.
        return self._run.cluster.now_ns + max(1, nanoseconds(seconds or WAIT_SECONDS_MAX))

    def _step(self, future: Future, end_ns: int, seconds: float | None) -> bool:
        """Run one event. Returns False if the future is set."""
        with self._run.lock:
            if not self._process.alive:
                self.close()
            if future.done():
                return False
            if self._run.cluster.now_ns < end_ns:
                self._run.step(end_ns)
                return True
        if seconds is not None:
            raise TimeoutError
        raise UsageError(
            f"{self._process.name} has waited for a lock or a change for {WAIT_SECONDS_MAX:.0f} s "
            "of virtual time: release the lock, write the key or heal the ring first, or pass a "
            "timeout"
        )


class SimulatedSession(Access):
    """The session of one machine, whose process may be restarted.

    Attributes:
        run: the simulation. ``run.step`` runs its next event, ``run.lock`` admits one thread at a
            time, and ``run.note`` adds a line to its log.
        process: its current process, or the last one.
        config: the settings of a member.
        turnstile: a queue for tasks that wait for a handle to open, so that they continue in order.
    """

    def __init__(self, run: LockedCluster, process: Process) -> None:
        self.run = run
        self.name = process.name
        self.machine = process.machine
        self.process = process
        self._scheduler = SimulatedScheduler(run, process)
        self.config: Any = None
        self.turnstile = Turnstile()

    @property
    def opened(self) -> bool:
        """Always True, even if the process is down. Calls then fail in ``running``."""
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

    def scheduler(self, *, for_view: bool = False) -> SimulatedScheduler:
        """The scheduler of the process's background work, such as renewing locks. Raises as
        ``running`` does."""
        self.running()
        return self._scheduler

    def view[T](self, function: Callable[[Process], T]) -> T:
        """Call a function with the process. Raises as ``running`` does."""
        return function(self.running())

    async def manage_async(self, *change: Any, **options: Any) -> dict[str, Any]:
        """Change the membership, and let virtual time pass until that is done."""
        lock = self.run.lock
        events = SimulatedCaller(self).manage(*change, **options)
        try:
            while True:
                with lock:
                    next(events)
                await asyncio.sleep(0)
        except StopIteration as done:
            return dict(done.value)
        finally:
            with lock:
                events.close()

    def manage(self, *change: Any, **options: Any) -> dict[str, Any]:
        """Change the membership, and let virtual time pass until that is done."""
        with self.run.lock, closing(SimulatedCaller(self).manage(*change, **options)) as events:
            try:
                while True:
                    next(events)
            except StopIteration as done:
                return dict(done.value)

    def limit_rate(self, limit: Any, bucket: str | None, each_client: bool) -> None:
        """Change a rate limit in the member's settings, where it survives restarts."""
        self.config = changed(self.config, limit, bucket, each_client)
        self.apply_limits()

    def apply_limits(self) -> None:
        """Give the member's process the rate limits of its settings."""
        process = self.running()
        # ``watched`` is the core, in the wrapper that reports its steps to the simulation.
        limit_core(process.executor, process.watched, self.config)

    def admit_thread(self) -> None:
        """Refuse a call of ``kv.blocking`` on a thread that runs an event loop. Production refuses
        it on the handle's own loop, and a test should fail there too. A simulated process has no
        loop of its own, so every loop is refused."""
        if running_loop() is not None:
            raise UsageError(ON_THE_LOOP)

    def await_on_loop[T](
        self, function: Callable[[], Coroutine[Any, Any, T]], seconds: float | None
    ) -> T:
        """Run a coroutine function of the handle on a loop of its own. ``seconds`` is ignored,
        because the calls within time out in virtual time."""
        self.admit_thread()
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            return runner.run(function())

    def end_leases(self) -> None:
        """The process has ended, so its locks are lost."""
        self._scheduler.close()

    @property
    def linked(self) -> bool:
        """Whether the process is ready and reaches all of its peers."""
        process = self.process
        # Check only this process's links to its peers. Each peer's session checks the other
        # direction.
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
        self.apply_limits()
        self.run.note(self.name, "started")

    def serve(self, seconds: float) -> None:
        """Wait until the process can serve.

        Raises:
            JoinTimeout: it is not ready after ``seconds`` of virtual time.
            JoinRefused: the ring refused it.
        """
        process = self.process
        if not self.run.until(lambda: process.ready or not process.alive, seconds):
            self.stop()
            raise JoinTimeout(f"{self.name} found no ring within {seconds} s of virtual time")
        if not process.alive:
            raise JoinRefused(f"the ring refused {self.name}: {'; '.join(process.refused)}")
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
        if messages and (call := traced_call.get()):
            call.note_wait()  # tells the call's tracing span that it had to wait
        with self.run.lock:
            return RequestsInFlight(self, self.running(), messages)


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
        # With ``together``, concurrent calls share batches, as those of an application do.
        self._tickets = [process.request(message, together=True) for message in messages]

    @property
    def over(self) -> bool:
        """Whether the wait is over: all requests are answered, the process is down, or the time has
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
        run = self._session.run
        name = self._session.name
        for message, reply in zip(self._messages, found, strict=True):
            run.note(name, f"{_shown(message)}: {_outcome(reply)}")
        if self._messages:  # counted as one call, of the first request's kind
            self._process.latencies.add(self._messages[0], run.seconds - self._began)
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
            detail = f"{name} did not answer: it was paused during the request"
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
    """``bucket/key``, from a name as it is sent: the bucket's length, the bucket, and the key."""
    length = name[0] % 128  # The highest bit only marks an atomic key.
    bucket = name[1 : 1 + length]
    key = name[1 + length :]
    text = (bucket + b"/" + key if bucket else key).decode(errors="replace")
    return repr(text if len(text) <= 40 else text[:37] + "...")


def _outcome(reply: Any) -> str:
    if type(reply) is m.Failed:
        return f"{m.FailedCode(reply.code).name} (needed {reply.needed}, got {reply.got})"
    return "no answer" if reply is None else "done"


CHANGE_SECONDS: Final = 60.0
"""The default timeout of a management call, in virtual time. While a blocking call waits, the test
cannot heal the ring, so the call could wait forever."""


class SimulatedCaller:
    """Makes the management calls of a simulated process, such as ``leave``. The production code
    (``management.change``) decides what to send, and this class sends it and waits in virtual time.
    Implements ``management.Caller``."""

    def __init__(self, session: SimulatedSession) -> None:
        self._run = session.run
        self._process = session.running()
        self._core: Any = self._process.core
        self.state = self._process.state

    def time(self) -> float:
        return self._run.seconds

    def send(self, request: m.Message) -> int:
        return self._process.calls.begin(request)

    def forget(self, ticket: int) -> None:
        if self._process.replies.pop(ticket, None) is None and self._process.alive:
            self._process.forget(ticket)

    def own_view(self) -> management.RingView | None:
        """The members and changes as this process sees them; None if it has to ask a member."""
        # A process with a ``committer`` is a member, which knows the ring itself. A client has to
        # ask a member. A paused client cannot ask, so its view is empty, as when no member answers.
        if self._process.committer is not None:
            return management.RingView(status.members(self._core), changes(self._core.life))
        return management.RingView({}, {}) if self._process.paused else None

    def is_coordinating(self) -> bool:
        return bool(self._core.pending.operations)

    def manage(
        self, action: m.Management, names: Sequence[str], timeout: float | None, **options: Any
    ) -> Generator[None, None, dict[str, Any]]:
        """Run a management call. Yields after each event, so that other tasks can run.

        ``management.change`` is a generator too. It yields what to wait for, and is sent the reply.
        """
        topology = self.state.ring.topology
        members = [None if topology is None else named(topology, name) for name in names]
        shown = [
            name if member is None else member.address
            for name, member in zip(names, members, strict=True)
        ]
        text = f"{action.name.lower()} {', '.join(shown)}".rstrip()
        seconds = CHANGE_SECONDS if timeout is None else timeout
        try:
            with closing(management.change(self, action, names, seconds, **options)) as steps:
                wait = next(steps)
                while True:
                    reply = yield from self._wait(wait)
                    wait = steps.send(reply)
        except StopIteration as done:
            self._run.note(self._process.name, f"{text}: done")
            result: dict[str, Any] = done.value
            return result
        except Exception as error:
            self._run.note(self._process.name, f"{text}: {type(error).__name__}")
            raise

    def _wait(self, wait: management.TicketWait) -> Generator[None, None, m.Message | None]:
        """Run events until the request with the number ``wait.ticket`` is answered, and return the
        reply. Returns None after ``wait.seconds``, so a wait without a ticket is a pause."""
        process = self._process
        cluster = self._run.cluster
        end_ns = cluster.now_ns + math.ceil(wait.seconds * SECOND)
        while wait.ticket not in process.replies and cluster.now_ns < end_ns:
            if not process.alive:
                raise ClosedError(f"{process.name} went down while the request was under way")
            self._run.step(end_ns)
            yield
        return None if wait.ticket is None else process.replies.get(wait.ticket)
