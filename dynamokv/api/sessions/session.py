"""Sessions: the link between an API object and its running member or client.

A session is opened once, closed once, and refused after a fork. ``request`` and ``requests`` are
for the runtime's event loop; ``call`` and ``call_all`` are for other threads. ``ViewSession``
serves ``kv.blocking``: it lets threads use the session of an asyncio handle.

Reads are answered from the member's table of copies where that is possible, in the calling thread.
Each request is looked up there first. ``copy_of`` is a shorter way for the most frequent calls.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
from collections.abc import Callable, Coroutine
from functools import partial
from time import monotonic
from typing import Any, Final, TypeVar

from dynamokv.api.calls import Copies
from dynamokv.api.sessions.access import BlockingAccess, ViewAccess
from dynamokv.api.sessions.application_loop import ApplicationLoop, running_loop
from dynamokv.api.sessions.opener import SETUP_ERRORS, Life, Opener
from dynamokv.api.sessions.requests import (
    STUCK,
    VIEW_SECONDS,
    before_sending,
    call_all_on,
    closed_error,
    local_replies,
    local_reply,
    note_end,
)
from dynamokv.api.sessions.scheduler import LoopScheduler, Scheduler
from dynamokv.errors import ClosedError, DynamoKVError, ForkedError, ReadFailed, UsageError
from dynamokv.runtime.calls.observer import SLOW_SECONDS
from dynamokv.runtime.latency import Latencies
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.process.management import manage
from dynamokv.runtime.servers.detection import at_exit, is_web_server
from dynamokv.runtime.shutdown import stopping
from dynamokv.runtime.system import switch_interval
from dynamokv.runtime.threads.greenlets import is_patched
from dynamokv.runtime.threads.thread import CLOSED, LoopThread
from dynamokv.util import forks
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.util.threads import check_may_wait
from dynamokv.wire import messages as m

T = TypeVar("T")

HITS_IN_A_ROW: Final = 32
"""After this many reads of the table, a task or a greenlet lets the others run. One of them may
be the member, which has to renew its leases."""

STORE_READS_IN_A_ROW: Final = 16
"""Reads of the store between two requests. The rest of a batch is requested, in bounded steps."""

OPEN_SECONDS: Final = 5.0
"""A worker that is stopped while it boots lets an opening last this long. It may have replaced the
only other worker, and so be the last one that can hand the member over."""


class ProcessSession(BlockingAccess):
    """The session of a real process.

    Args:
        open_runtime: opens the process.
        hint: what to do if it was not opened.
        again: opens it again after it has lost its place in the ring. None: it stays as it is.
        switch_interval: Python's switch interval is lowered to this while the session is open.
        hands_over: it is of a member that may have to hand over when its server stops.

    Attributes:
        thread: runs the event loop for the blocking API; None for the asyncio API.
        opener: opens it in the background, after ``begin`` or ``start_in_background``.
        loop: the event loop that it is opened on; None while that is not known.
        opens_at_first_call: whether a call of the blocking view opens it.
    """

    def __init__(
        self,
        open_runtime: Callable[[], Coroutine[Any, Any, Runtime]],
        hint: str,
        again: Callable[[Runtime], Coroutine[Any, Any, Runtime]] | None = None,
        *,
        switch_interval: float | None = None,
        hands_over: bool = False,
    ) -> None:
        self._hands_over = hands_over
        self.thread: LoopThread | None = None
        self.opener = Opener()
        self._switch_interval = switch_interval
        self.loop: ApplicationLoop | None = None
        self.opens_at_first_call = False
        self._open_runtime = open_runtime
        self.hint = hint
        self._again = again
        self._rejoining: asyncio.Task[None] | None = None
        self._origin = forks.origin()
        self._runtime: Runtime | None = None
        self._scheduler: LoopScheduler | None = None
        self._opening: asyncio.Lock | None = None
        self._opener_task: asyncio.Task[Runtime] | None = None
        self._closing_task: asyncio.Task[None] | None = None
        self._closed = False
        self._shares_thread = True
        self._hits, self._store_reads = 0, STORE_READS_IN_A_ROW

    # --- life -------------------------------------------------------------------------------------

    def __del__(self) -> None:
        switch_interval.restore(self)  # an asyncio handle may be dropped without being closed

    @property
    def opened(self) -> bool:
        return self._runtime is not None

    @property
    def life(self) -> Life:
        """Its state. One that has not begun to open before a fork belongs to the child as well."""
        if self._closed:
            return Life.CLOSED
        life = self.opener.life if self._runtime is None else Life.OPEN
        return Life.INHERITED if self._origin.is_parent and life is not Life.NEW else life

    @property
    def joining(self) -> Opener | None:
        """The opener, from its beginning until it has succeeded or the session is closed."""
        return self.opener if self.life in (Life.OPENING, Life.JOINING, Life.FAILED) else None

    def peek(self) -> tuple[Life, Runtime | None]:
        """Its state, and its runtime if it has one. This opens nothing, and never waits."""
        return self.life, self._runtime

    def begin(self, thread_name: str) -> None:
        """Begin to open on a thread of its own, for the blocking API. The caller has to ``end`` the
        session if this raises."""
        self._prepare_for_stop()
        self.thread = LoopThread(thread_name)
        self._shares_thread = is_patched()
        _started.add(self)
        try:
            self.thread.post(self.opener.begin, self.open, self._on_failed)
        except ClosedError:
            # An opening that fails at once has ended the thread, and the opener has the reason.
            if self.opener.error is None:
                raise

    def _prepare_for_stop(self) -> None:
        """Before the join, because a stop may come in the middle of it."""
        if self._hands_over:
            at_exit(_end_started)

    def _on_failed(self) -> None:
        """End the thread, because there may be no caller that waits."""
        self.end()
        _started.discard(self)

    def start(self, thread_name: str) -> None:
        """``begin``, and wait for the opener."""
        check_may_wait()
        try:
            self.begin(thread_name)
            self.opener.wait()
        except BaseException:
            # If a signal handler interrupted the call at its end, the session may be open.
            self.end()
            raise

    async def start_in_background(self) -> None:
        """``start`` on the running loop."""
        self.note_loop()
        self._origin = forks.origin()
        self.opener.begin(self.open, on_failed=None)
        try:
            await self.opener.wait_async()
        except BaseException:
            await self.close()
            raise

    def end(self) -> None:
        """Close what ``begin`` has opened. A forked child has nothing to close."""
        thread = self.thread
        if thread is not None and thread.alive:
            first = runtime.before_close if (runtime := self._runtime) else None

            def takes_long() -> bool:
                return stopping.has_begun(thread.loop) or bool(first and first.takes_long())

            thread.end(self.close, patient=takes_long)
        if thread is None or not thread.alive:
            # Otherwise it is still closing, and the end of the interpreter waits for that.
            _started.discard(self)

    def running(self) -> Runtime:
        """The runtime. Raises ``ForkedError`` or ``ClosedError`` if it cannot be used, and
        ``Unavailable`` during a background join."""
        runtime = self._runtime  # read once, because the loop's thread may close it
        if runtime is not None and not self._origin.is_parent:
            return runtime
        if self.life is Life.INHERITED:
            raise ForkedError(
                "this handle was opened before fork(), and threads and sockets do not survive a "
                "fork: open a new one in the child (with gunicorn --preload: in post_fork; with "
                "uWSGI: add --lazy-apps; with multiprocessing: use 'spawn', or open it there)"
            )
        if self.joining is not None and running_loop() is None:
            self.opener.wait_if_attaching()
        if (runtime := self._runtime) is not None:
            return runtime
        if self.joining is not None:
            raise self.opener.refusal()
        raise ClosedError(CLOSED if self._closed else self.hint)

    def scheduler(self) -> Scheduler:
        # The usual case is tested inline: this is all that a hit of a local copy asks its handle.
        runtime = self._runtime
        if (
            runtime is None
            or self._origin.is_parent
            or not (self.thread or runtime.calls.runs_here())
        ):
            _ = self.here() if self.thread is None else self.running()
        assert self._scheduler is not None
        return self._scheduler

    def own_latencies(self) -> Latencies | None:
        return runtime.latencies if (runtime := self._runtime) else None

    def parts(self) -> dict[type[Any], Any]:
        return {} if self._scheduler is None else self._scheduler.parts

    def reads_locally_at(self, level: int) -> bool:
        runtime = self._runtime
        return runtime is not None and runtime.state.reads_locally_at(level)

    def read_here(self, name: bytes) -> bytes | None:
        runtime = self._runtime
        if runtime is None or self._origin.is_parent:
            runtime = self.running()
        began = monotonic()
        if (record := runtime.state.read_here(name)) is not None:
            runtime.latencies.reads.add(monotonic() - began)
        return record

    def copy_of(self, name: bytes) -> bytes | None:
        runtime = self._runtime
        if runtime is None or (table := runtime.table) is None or self._origin.is_parent:
            return None
        if self._shares_thread:
            self._hits = hits = (self._hits + 1) % HITS_IN_A_ROW
            if not (hits and (self.thread or runtime.calls.runs_here())):
                return None
        began = monotonic()
        if (copy := table.get(name)) is None:
            # Only a task on the member's own loop may look into its store.
            if self.thread or not self._store_reads or (copy := runtime.stored_copy(name)) is None:
                return None
            self._store_reads -= 1
        runtime.latencies.reads.add(monotonic() - began)
        return copy

    def copy_for_others(self, name: bytes) -> bytes | None:
        """``copy_of`` for the callers of a view, which may be tasks or greenlets."""
        runtime = self._runtime
        if runtime is None or (table := runtime.table) is None or self._origin.is_parent:
            return None
        self._hits = hits = (self._hits + 1) % HITS_IN_A_ROW
        began = monotonic()
        if (copy := table.get(name) if hits else None) is not None:
            runtime.latencies.reads.add(monotonic() - began)
        return copy

    def serves_this_thread(self) -> bool:
        """Whether it is open, and its event loop runs on another thread. This takes no system call,
        so it is quick enough for a hit of a local copy."""
        runtime = self._runtime
        if runtime is None or self._origin.is_parent:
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
        if self._opening is None or self._origin.is_inherited:
            self._opening, self._origin = asyncio.Lock(), forks.origin()
        async with self._opening:
            if self._runtime is None and not self._closed:
                self.note_loop()
                if self.thread is None:
                    self._prepare_for_stop()
                await self._run(self._open_runtime())
        return self.running()

    async def connect(self) -> None:
        if self.joining is not None:
            await self.opener.wait_if_attaching_async()
        _ = await self.open() if self.opens_at_first_call else self.running()

    def open_soon(self) -> Opener:
        return self.for_threads().open_soon()

    async def _run(self, opener: Coroutine[Any, Any, Runtime]) -> None:
        """Take the runtime that this opens, unless the session is closed meanwhile."""
        self._opener_task = asyncio.create_task(opener)
        try:
            runtime = await self._opener_task
        except SETUP_ERRORS as error:
            error.__traceback__ = None
            raise
        except asyncio.CancelledError:
            opened = self._opener_task
            if opened.done() and not opened.cancelled() and opened.exception() is None:
                # It was open already when the call was cancelled.
                await self._close(opened.result())
            if not self._closed:
                raise
        else:
            switch_interval.lower(self, self._switch_interval)
            self._scheduler = self._scheduler or LoopScheduler(runtime, self.thread)
            self._scheduler.runtime = runtime
            runtime.observer.local_copies = partial(self._scheduler.parts.get, Copies)
            self._runtime = runtime  # after the scheduler, because other threads read it
            if self._again is not None:
                runtime.when_place_is_lost(self._on_place_lost)
            # With a table, it has leases or loans to return.
            if runtime.before_close is not None or runtime.table is not None:
                at_exit(_end_started)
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
        if self.life is Life.INHERITED:
            return
        self._closed = True
        await self.opener.stop()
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
            if runtime.before_close is not None:
                await runtime.before_close.run()
        finally:
            switch_interval.restore(self)
            await runtime.close()

    # --- on the loop ------------------------------------------------------------------------------

    async def request(self, message: Any) -> Any:
        runtime = self._runtime
        if runtime is None or self._origin.is_parent or not runtime.calls.runs_here():
            runtime = before_sending([message], self.here)
        self._store_reads = STORE_READS_IN_A_ROW
        if runtime.table is not None and (reply := local_reply(runtime, message)) is not None:
            await asyncio.sleep(0)
            return reply
        future: asyncio.Future[m.Message] = runtime.loop.create_future()
        began = monotonic()
        ticket = runtime.calls.submit(message, future)
        try:
            return await future
        except asyncio.CancelledError:
            runtime.calls.forget(ticket)
            raise
        except ClosedError as error:
            raise closed_error(error, [message], [ticket]) from None
        finally:
            # ``note_end`` inlined, because every single call ends here.
            runtime.latencies.add(message, seconds := monotonic() - began)
            if seconds > SLOW_SECONDS:
                runtime.observer.note_slow([message], began)

    async def requests(self, messages: list[Any]) -> list[Any]:
        runtime = before_sending(messages, self.here)
        if (local := local_replies(runtime, messages)) is not None:
            await asyncio.sleep(0)
            return local
        futures: list[asyncio.Future[m.Message]] = [runtime.loop.create_future() for _ in messages]
        began = monotonic()
        tickets = [runtime.calls.submit(*pair) for pair in zip(messages, futures, strict=True)]
        try:
            replies = await asyncio.gather(*futures, return_exceptions=True)
        except asyncio.CancelledError:
            for ticket in tickets:
                runtime.calls.forget(ticket)
            raise
        finally:
            note_end(runtime, messages, began)
        for reply in replies:
            if isinstance(reply, ClosedError):
                raise closed_error(reply, messages, tickets)
            if isinstance(reply, BaseException):
                raise reply
        return replies

    async def manage_async(self, *change: Any, **options: Any) -> dict[str, Any]:
        """``manage`` for a task."""
        return await manage(self.here(), *change, **options)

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
        runtime, thread = before_sending(messages, self.running), self.thread
        assert thread is not None, "only blocking handles call from other threads"
        check_may_wait()
        return call_all_on(thread, runtime, messages)

    def view(self, function: Callable[..., T], *arguments: Any) -> T:
        return self._view(function, self.running(), *arguments)

    def view_join(self, function: Callable[..., T], *arguments: Any) -> T | None:
        """``view`` with the opener in place of the runtime. None unless the session is joining."""

        def view() -> T | None:
            return None if self.joining is None else function(self.opener, *arguments)

        return None if self.joining is None else self._view(view)

    def _view(self, function: Callable[..., T], *arguments: Any) -> T:
        if self.thread is None:  # an asyncio handle, whose callers are on the loop
            return function(*arguments)
        try:
            return self.thread.call(function, *arguments, seconds=VIEW_SECONDS)
        except TimeoutError as error:
            raise_interrupt(error)
            raise ReadFailed(1, 0, (), STUCK) from None

    def run(self, function: Callable[[Runtime], Coroutine[Any, Any, T]]) -> T:
        runtime, thread = self.running(), self.thread
        assert thread is not None, "only blocking handles call from other threads"
        return thread.run(partial(function, runtime))


_started: set[ProcessSession] = set()
"""Closed at the end of the interpreter, so that the stores of members record a clean shutdown. The
set also keeps members alive whose handle the application has dropped: a process may run a member
and nothing else."""


@atexit.register
def _end_started() -> None:
    for session in list(_started):
        is_opening = session.life in (Life.NEW, Life.OPENING) and not session._origin.is_parent
        if is_opening and session.opener.persists and is_web_server():
            with contextlib.suppress(DynamoKVError):
                left = session.opener.made_at + OPEN_SECONDS - monotonic()
                session.opener.wait(max(0.0, left))
        session.note_exit()
        # A session that fails to close must not keep the others open.
        with contextlib.suppress(DynamoKVError):
            session.end()


NO_LOOP: Final = (
    "this client has no event loop yet: run 'await kv.start()' in the application's start-up "
    "code. Without asyncio, use dynamokv.connect() or dynamokv.from_url()"
)


class ViewSession(ViewAccess):
    """Access to the session of an asyncio handle, for threads other than that of its loop."""

    def __init__(self, session: ProcessSession) -> None:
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

    def copy_of(self, name: bytes) -> bytes | None:
        session = self._session
        return session.copy_for_others(name) if session.serves_this_thread() else None

    def call_all(self, messages: list[Any]) -> list[Any]:
        loop, runtime = before_sending(messages, lambda: (self._loop(), self._session.running()))
        check_may_wait()
        return call_all_on(loop, runtime, messages)

    def await_on_loop(
        self, function: Callable[[], Coroutine[Any, Any, T]], seconds: float | None
    ) -> T:
        return self._loop().run(function, seconds)

    async def connect(self) -> None:
        await self.open_soon().wait_async()

    def open_soon(self) -> Opener:
        opener = Opener()
        self._known_loop().post(opener.begin, self._session.connect, None)
        return opener

    def _known_loop(self) -> ApplicationLoop:
        session = self._session
        if session.life in (Life.CLOSED, Life.INHERITED):
            session.running()  # raises the reason
        if session.loop is None:
            raise UsageError(NO_LOOP) if session.opens_at_first_call else ClosedError(session.hint)
        return session.loop

    def _loop(self) -> ApplicationLoop:
        """The loop, once it is known that this thread can wait for it. A client connects first."""
        loop, session = self._known_loop(), self._session
        loop.check()
        if session.opens_at_first_call and not session.opened:
            loop.run(session.open, None)
        return loop
