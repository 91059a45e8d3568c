"""Sessions: the link between an API object and its running member or client.

A session is opened once, closed once, and refused after a fork. ``request`` and ``requests`` are
for the runtime's event loop; ``call`` and ``call_all`` are for other threads. ``ViewSession``
serves ``kv.blocking``: it lets threads use the session of an asyncio handle, and opens nothing
itself.
"""

from __future__ import annotations

import abc
import asyncio
import atexit
import contextlib
import os
from collections.abc import Callable, Coroutine
from functools import partial
from itertools import compress
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar, cast

from dynamokv.api.replies import error_without_answer
from dynamokv.api.sessions.application_loop import ApplicationLoop, LoopStopped, running_loop
from dynamokv.api.sessions.scheduler import LoopScheduler, Scheduler
from dynamokv.errors import (
    ClosedDuringWrite,
    ClosedError,
    DynamoKVError,
    ForkedError,
    ReadFailed,
    UsageError,
)
from dynamokv.protocol.coordinator.batch import group
from dynamokv.runtime import switch_interval
from dynamokv.runtime.direct import DirectRuntime, Unfinished
from dynamokv.runtime.loop import Runtime
from dynamokv.runtime.owners import Process
from dynamokv.runtime.thread import CLOSED, LoopThread, ThreadFuture
from dynamokv.threads import check_may_wait
from dynamokv.wire import messages as m
from dynamokv.wire.schema import is_repeated_write, is_write

if TYPE_CHECKING:
    from dynamokv.runtime.startup.joining import Joining

T = TypeVar("T")

ANSWER_GRACE_SECONDS = 2.0
"""The loop answers every request by its deadline. A waiting thread allows this much more, and
then reports that the loop is blocked."""

VIEW_SECONDS = 5.0
"""The same for status, metrics and ring, which the loop answers at once."""

STUCK = "this process's event loop did not answer: is other code blocking it, or holding the GIL?"


_pid = os.getpid()
"""The process id, cached because each call checks it, and ``os.getpid`` is a system call."""


def _note_fork() -> None:
    global _pid
    _pid = os.getpid()


os.register_at_fork(after_in_child=_note_fork)


class Feed(Protocol):
    """A watch or a subscription."""

    def _stop(self) -> None:
        """Give the callers that wait a ``ClosedError``. Any thread may call."""


class Access(abc.ABC):
    """Access of the API classes to their process. ``Session`` runs it on an event loop, the
    simulator (``testing``) in virtual time."""

    @property
    @abc.abstractmethod
    def opened(self) -> bool:
        """Whether the process is open."""

    @property
    def connection(self) -> object:
        """The session that serves this access. Handles that share it take turns in their atomic
        updates."""
        return self

    @abc.abstractmethod
    def running(self) -> Process:
        """The running process. Raises a ``HandleError`` if it is not open."""

    @abc.abstractmethod
    def scheduler(self) -> Scheduler:
        """What runs the leases of the process. Raises as ``running`` does."""

    def parts(self) -> dict[type[Any], Any]:
        """``Scheduler.parts``, for any thread; none while the process is not open."""
        return self.scheduler().parts

    def read_here(self, name: bytes) -> bytes | None:
        """The record in this process's own replica, ``b""`` for none. ``None`` if this process does
        not own the key, or cannot read it. Any thread may call."""
        return self.running().state.read_here(name)

    def group(self, names: list[bytes], sizes: list[int], *, writes: bool) -> list[list[int]]:
        """The positions of the names, grouped by the members that can serve them together. Any
        thread may call."""
        return group(self.running().state, names, sizes, writes=writes)

    async def request(self, message: Any) -> Any:
        """Run one request. If it is cancelled, its reply is dropped."""
        return (await self.requests([message]))[0]

    async def requests(self, messages: list[Any]) -> list[Any]:
        """Run requests concurrently. When all are done, the first error is raised."""
        raise NotImplementedError("this session is blocking, and cannot be awaited")

    async def connect(self) -> None:
        """Open the process for a task, if a call may do that. Raises as ``running`` does."""
        self.running()

    def tie(self, feed: Feed) -> None:  # noqa: B027
        """Stop a feed when this handle closes, even if its connection stays open. Raises
        ``ClosedError`` if that has happened."""

    def for_threads(self) -> Access:
        """The access of the blocking view of an asyncio handle."""
        raise NotImplementedError("only asyncio handles have a blocking view")

    def call(self, message: Any) -> Any:
        """Run one request and wait for it."""
        return self.call_all([message])[0]

    @abc.abstractmethod
    def call_all(self, messages: list[Any]) -> list[Any]:
        """Run requests concurrently, and wait for all of them."""


class ViewAccess(Access):
    """Access of the blocking view of an asyncio handle. It refuses calls on the event loop."""

    @abc.abstractmethod
    def await_on_loop(
        self, function: Callable[[], Coroutine[Any, Any, T]], seconds: float | None
    ) -> T:
        """Run a coroutine function of the handle, and wait for its result. Raises ``TimeoutError``
        after ``seconds``."""


class BlockingAccess(Access):
    """Access of a blocking handle to a real process, whose event loop runs on another thread."""

    @abc.abstractmethod
    def running(self) -> Runtime:
        """The runtime. Raises a ``HandleError`` if it cannot be used."""

    @abc.abstractmethod
    def view(self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function with the runtime on its loop, and wait for the result."""

    @abc.abstractmethod
    def run(self, function: Callable[[Runtime], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine function with the runtime on its loop, and wait for the result."""


class Session(BlockingAccess):
    """The session of a real process.

    Args:
        opener: opens the process.
        hint: what to do if it was not opened.
        again: opens it again after it has lost its place in the ring. None: it stays as it is.
        switch_interval: Python's switch interval is lowered to this while the session is open.

    Attributes:
        thread: runs the event loop for the blocking API; None for the asyncio API.
        join: the join that ``open_soon`` has begun, also after its end.
        startup_wait: seconds after which ``start`` leaves the join to the background; None: never.
        loop: the event loop that it is opened on; None while that is not known.
        opens_at_first_call: whether a call of the blocking view opens it.
    """

    def __init__(
        self,
        opener: Callable[[], Coroutine[Any, Any, Runtime]],
        hint: str,
        again: Callable[[Runtime], Coroutine[Any, Any, Runtime]] | None = None,
        *,
        switch_interval: float | None = None,
    ) -> None:
        self.thread: LoopThread | None = None
        self.join: Joining | None = None
        self.startup_wait: float | None = None
        self._switch_interval = switch_interval
        self.loop: ApplicationLoop | None = None
        self.opens_at_first_call = False
        self._opener = opener
        self.hint = hint
        self._again = again
        self._rejoining: asyncio.Task[None] | None = None
        self._pid = _pid
        self._runtime: Runtime | None = None
        self._scheduler: LoopScheduler | None = None
        self._opening: asyncio.Lock | None = None
        self._opener_task: asyncio.Task[Runtime] | None = None
        self._closing_task: asyncio.Task[None] | None = None
        self._closed = False

    # --- life -------------------------------------------------------------------------------------

    def __del__(self) -> None:
        switch_interval.restore(self)  # an asyncio handle may be dropped without being closed

    @property
    def opened(self) -> bool:
        return self._runtime is not None

    @property
    def is_closed(self) -> bool:
        return self._closed

    @property
    def is_of_parent(self) -> bool:
        """Whether it was opened, or began to join, before a fork."""
        return _pid != self._pid and (self._runtime is not None or self._is_joining)

    @property
    def _is_joining(self) -> bool:
        return self.join is not None and self._runtime is None and not self._closed

    @property
    def joining(self) -> Joining | None:
        """The background join of this process, unless it has succeeded or was closed."""
        return self.join if self._is_joining and _pid == self._pid else None

    def start(self, thread_name: str) -> None:
        """Open on a thread of its own, for the blocking API."""
        self.thread = thread = LoopThread(thread_name)
        try:
            wait = self.startup_wait
            thread.run(self.open if wait is None else partial(self.open_soon, wait))
            _started.add(self)
        except BaseException:
            # If a signal handler interrupted the call at its end, the session may be open.
            thread.end(self.close)
            raise

    def end(self) -> None:
        """Close what ``start`` has opened. A forked child has nothing to close."""
        thread = self.thread
        if thread is not None and thread.alive:
            thread.end(self.close)
        if thread is None or not thread.alive:
            # Otherwise it is still closing, and the end of the interpreter waits for that.
            _started.discard(self)

    def running(self) -> Runtime:
        """The runtime. Raises ``ForkedError`` or ``ClosedError`` if it cannot be used, and
        ``Unavailable`` during a background join."""
        runtime = self._runtime  # read once, because the loop's thread may close it
        if runtime is not None and _pid == self._pid:
            return runtime
        if self.is_of_parent:
            raise ForkedError(
                "this handle was opened before fork(), and threads and sockets do not survive a "
                "fork: open a new one in the child (with gunicorn --preload: in post_fork; with "
                "multiprocessing: use 'spawn', or open it there)"
            )
        if self.join is not None and not self._closed:
            raise self.join.refusal()
        raise ClosedError(CLOSED if self._closed else self.hint)

    def scheduler(self) -> Scheduler:
        # The usual case is tested inline: this is all that a hit of a local copy asks its handle.
        runtime = self._runtime
        if runtime is None or _pid != self._pid or not (self.thread or runtime.calls.runs_here()):
            _ = self.here() if self.thread is None else self.running()
        assert self._scheduler is not None
        return self._scheduler

    def parts(self) -> dict[type[Any], Any]:
        return {} if self._scheduler is None else self._scheduler.parts

    def serves_this_thread(self) -> bool:
        """Whether it is open, and its event loop runs on another thread. This takes no system call,
        so it is quick enough for a hit of a local copy."""
        runtime = self._runtime
        if runtime is None or _pid != self._pid:
            return False
        return runtime.loop.is_running() and not runtime.calls.runs_here()

    def scheduler_for_threads(self) -> Scheduler:
        """``scheduler`` for a caller that is not on the event loop."""
        self.running()
        assert self._scheduler is not None
        return self._scheduler

    def for_threads(self) -> ViewAccess:
        if self.opens_at_first_call and (self.loop is None or not self.loop.alive):
            self.note_loop()
        return ViewSession(self)

    def note_loop(self) -> None:
        """Take the running loop for the one that will open this session, unless that is open."""
        if self._runtime is None and (loop := running_loop()) is not None:
            self.loop = ApplicationLoop(loop)

    def note_exit(self) -> None:
        """The interpreter is ending: locks that are still held end without ``on_lost``."""
        if self._scheduler is not None:
            self._scheduler.exiting = True

    async def open(self) -> Runtime:
        """Open the runtime on the running loop, unless it is open. Raises ``ClosedError`` if the
        session is closed meanwhile."""
        if self._closed or self._runtime is not None:
            return self.running()
        if self._opening is None or _pid != self._pid:
            # A handle that was created but not opened before a fork belongs to the child as well.
            self._opening, self._pid = asyncio.Lock(), _pid
        async with self._opening:
            if self._runtime is None and not self._closed:
                self.note_loop()
                await self._run(self._opener())
        return self.running()

    async def open_soon(self, seconds: float | None) -> None:
        """Begin to open the runtime, and wait at most ``seconds``. Raises errors of that time."""
        from dynamokv.runtime.startup.joining import (
            Joining,  # a client need not load a member's modules
        )

        self.note_loop()
        self.join, self._pid = Joining(self.open), _pid
        try:
            await self.join.wait(seconds)
        except BaseException:
            await self.close()
            raise

    async def _run(self, opener: Coroutine[Any, Any, Runtime]) -> None:
        """Take the runtime that this opens, unless the session is closed meanwhile."""
        self._opener_task = asyncio.create_task(opener)
        try:
            runtime = await self._opener_task
        except asyncio.CancelledError:
            opened = self._opener_task
            if opened.done() and not opened.cancelled() and opened.exception() is None:
                # It was open already when the call was cancelled.
                await opened.result().close()
            if not self._closed:
                raise
        else:
            switch_interval.lower(self, self._switch_interval)
            self._scheduler = self._scheduler or LoopScheduler(runtime, self.thread)
            self._scheduler.runtime = runtime
            self._runtime = runtime  # after the scheduler, because other threads read it
            if self._again is not None:
                self._runtime.on_place_lost = self._on_place_lost
        finally:
            self._opener_task = None

    def _on_place_lost(self) -> None:
        self._rejoining = asyncio.create_task(self._rejoin())

    async def _rejoin(self) -> None:
        assert self._opening is not None
        assert self._again is not None
        async with self._opening:
            if self._runtime is not None and not self._closed:
                await self._run(self._again(self._runtime))

    async def close(self) -> None:
        """Close, even if the session is just being opened. Every call returns when all is closed. A
        forked child has nothing to close."""
        if self.is_of_parent:
            return
        joining, self._closed = self.joining, True
        if joining is not None:
            await joining.stop()
        if self._opener_task is not None and not self._opener_task.cancelling():
            # Cancel only once: a second time would interrupt its clean-up.
            self._opener_task.cancel()
        if self._opening is not None and self._opening.locked():
            async with self._opening:
                pass
        runtime, self._runtime = self._runtime, None
        if runtime is not None:
            if runtime.loop.is_closed():
                switch_interval.restore(self)
                await runtime.abandon()
                return
            if runtime.loop is not asyncio.get_running_loop():
                self._runtime, self._closed = runtime, False
                raise UsageError(
                    "this store was opened on another event loop: close it on that loop"
                )
            self._closing_task = asyncio.create_task(self._close(runtime))
        if self._closing_task is not None and not self._closing_task.done():
            # If this call is cancelled, the closing continues.
            await asyncio.shield(self._closing_task)

    async def _close(self, runtime: Runtime) -> None:
        try:
            if self._scheduler is not None:
                await self._scheduler.drain()
        finally:
            switch_interval.restore(self)
            await runtime.close()

    # --- on the loop ------------------------------------------------------------------------------

    async def request(self, message: Any) -> Any:
        runtime = self._runtime
        if runtime is None or _pid != self._pid or not runtime.calls.runs_here():
            try:
                runtime = self.here()
            except ClosedError as error:
                raise closed_error(error, [message], []) from None
        future: asyncio.Future[m.Message] = runtime.loop.create_future()
        ticket = runtime.calls.submit(message, future)
        try:
            return await future
        except asyncio.CancelledError:
            runtime.calls.forget(ticket)
            raise
        except ClosedError as error:
            raise closed_error(error, [message], [ticket]) from None

    async def requests(self, messages: list[Any]) -> list[Any]:
        try:
            runtime = self.here()
        except ClosedError as error:
            raise closed_error(error, messages, []) from None
        futures: list[asyncio.Future[m.Message]] = [runtime.loop.create_future() for _ in messages]
        tickets = [runtime.calls.submit(*pair) for pair in zip(messages, futures, strict=True)]
        try:
            replies = await asyncio.gather(*futures, return_exceptions=True)
        except asyncio.CancelledError:
            for ticket in tickets:
                runtime.calls.forget(ticket)
            raise
        for reply in replies:
            if isinstance(reply, ClosedError):
                raise closed_error(reply, messages, tickets)
            if isinstance(reply, BaseException):
                raise reply
        return replies

    def here(self) -> Runtime:
        """The runtime, for a coroutine of its own event loop."""
        runtime = self.running()
        if asyncio.get_running_loop() is not runtime.loop:
            raise UsageError(
                "this store was opened on another event loop: open a separate store on each loop"
            )
        return runtime

    # --- from another thread ----------------------------------------------------------------------

    def call_all(self, messages: list[Any]) -> list[Any]:
        try:
            runtime, thread = self.running(), self.thread
        except ClosedError as error:
            raise closed_error(error, messages, []) from None
        assert thread is not None, "only blocking handles call from other threads"
        check_may_wait()
        return call_all_on(thread, runtime, messages)

    def view(self, function: Callable[..., T], *arguments: Any) -> T:
        runtime, thread = self.running(), self.thread
        assert thread is not None, "only blocking handles call from other threads"
        try:
            return thread.call(function, runtime, *arguments, seconds=VIEW_SECONDS)
        except TimeoutError:
            raise ReadFailed(1, 0, (), STUCK) from None

    def view_join(self, function: Callable[..., T], *arguments: Any) -> T | None:
        """``view`` with the background join in place of the runtime. None if there is none."""
        if self.joining is None or self.thread is None:
            return None

        def look() -> T | None:
            return None if self.joining is None else function(self.joining, *arguments)

        try:
            return self.thread.call(look, seconds=VIEW_SECONDS)
        except TimeoutError:
            raise ReadFailed(1, 0, (), STUCK) from None

    def run(self, function: Callable[[Runtime], Coroutine[Any, Any, T]]) -> T:
        runtime, thread = self.running(), self.thread
        assert thread is not None, "only blocking handles call from other threads"
        return thread.run(partial(function, runtime))


_started: set[Session] = set()
"""Closed at the end of the interpreter, so that the stores of members record a clean shutdown. The
set also keeps members alive whose handle the application has dropped: a process may run a member
and nothing else."""


@atexit.register
def _end_started() -> None:
    for session in list(_started):
        session.note_exit()
        # A session that fails to close must not keep the others open.
        with contextlib.suppress(DynamoKVError):
            session.end()


def call_all_on(
    loop: LoopThread | ApplicationLoop, runtime: Runtime, messages: list[Any]
) -> list[Any]:
    """Run requests for a thread other than the loop's, and wait for all of them. A single request
    takes the runtime's direct way, if there is one, as far as that leads."""
    unfinished = None
    if isinstance(runtime, DirectRuntime) and len(messages) == 1:
        reply = runtime.call_directly(messages[0])
        if not isinstance(reply, Unfinished):
            return [reply]
        unfinished, messages = reply, [reply.request]
    thread_futures = [ThreadFuture() for _ in messages]
    try:
        if unfinished is None:
            loop.post(_submit_all, runtime, messages, thread_futures)
        else:
            loop.post(cast("DirectRuntime", runtime).resume, unfinished, thread_futures[0])
        return [
            loop.wait(thread_future, message.budget_ms / 1000 + ANSWER_GRACE_SECONDS)
            for message, thread_future in zip(messages, thread_futures, strict=True)
        ]
    except BaseException as error:
        # If the session was closed meanwhile, there is nothing to forget.
        with contextlib.suppress(ClosedError):
            if isinstance(runtime, DirectRuntime):
                runtime.note_interrupt(thread_futures)
                loop.post(runtime.forget, thread_futures)
            else:
                loop.post(_forget_all, runtime, thread_futures)
        if isinstance(error, ClosedError):
            is_sent = unfinished is not None and unfinished.is_sent
            started = [is_sent or it.ticket for it in thread_futures]
            raise closed_error(error, messages, started) from None
        if type(error) is TimeoutError:
            raise error_without_answer(messages, STUCK) from None
        raise


def closed_error(error: ClosedError, messages: list[Any], tickets: list[int]) -> ClosedError:
    """The error for requests whose handle was closed. Only those with a ticket were started,
    but a stopped loop may start the others later."""
    started = messages if isinstance(error, LoopStopped) else compress(messages, tickets)
    if any(map(is_write, started)) or any(map(is_repeated_write, messages)):
        return ClosedDuringWrite(1, 0, (), str(error))
    return error


def _submit_all(runtime: Runtime, messages: list[Any], thread_futures: list[ThreadFuture]) -> None:
    for message, thread_future in zip(messages, thread_futures, strict=True):
        thread_future.ticket = runtime.calls.submit(message, thread_future)


def _forget_all(runtime: Runtime, thread_futures: list[ThreadFuture]) -> None:
    for thread_future in thread_futures:
        runtime.calls.forget(thread_future.ticket)


NO_LOOP: Final = (
    "this client has no event loop yet: run 'await kv.start()' in the application's start-up "
    "code. Without asyncio, use dynamokv.connect() or dynamokv.from_url()"
)


class ViewSession(ViewAccess):
    """Access to the session of an asyncio handle, for threads other than that of its loop."""

    def __init__(self, session: Session) -> None:
        self._session = session

    @property
    def opened(self) -> bool:
        return self._session.opened

    @property
    def connection(self) -> object:
        """That of the handle, so that atomic updates of threads and tasks take turns."""
        return self._session

    def running(self) -> Runtime:
        """The runtime. Raises ``UsageError`` on its loop, and a ``HandleError`` if the handle is
        closed or the loop has stopped."""
        self._loop()
        return self._session.running()

    def scheduler(self) -> Scheduler:
        if not self._session.serves_this_thread():
            self._loop()
        return self._session.scheduler_for_threads()

    def call_all(self, messages: list[Any]) -> list[Any]:
        try:
            loop, runtime = self._loop(), self._session.running()
        except ClosedError as error:
            raise closed_error(error, messages, []) from None
        check_may_wait()
        return call_all_on(loop, runtime, messages)

    def await_on_loop(
        self, function: Callable[[], Coroutine[Any, Any, T]], seconds: float | None
    ) -> T:
        return self._loop().run(function, seconds)

    def _loop(self) -> ApplicationLoop:
        """The loop, once it is known that this thread can wait for it. A client connects first."""
        session = self._session
        if session.is_closed or session.is_of_parent:
            session.running()  # raises the reason
        loop = session.loop
        if loop is None:
            raise UsageError(NO_LOOP) if session.opens_at_first_call else ClosedError(session.hint)
        loop.check()
        if session.opens_at_first_call and not session.opened:
            loop.run(session.open, None)
        return loop
