"""The connection: it opens a member or a client, runs the requests of handles, and closes it.

A *handle* is what the application holds, such as a ``Node`` or a bucket. The *runtime* is the
running member or client, which lives on one event loop. A connection owns one runtime. It is opened
once, closed once, and refused in a forked child.

                    blocking handle        asyncio handle
    event loop      on a thread of ours    the application's
    open, close     ``start``, ``end``     ``open``, ``close``
    run requests    ``call_all``           ``requests``

A *view* is the other API of a handle: ``kv.blocking`` lets threads use the connection of an asyncio
handle, and ``kv.asyncio`` lets tasks of any loop use the connection of a blocking handle.

The runtime's sockets and timers outlive a web request, so they must not keep the context variables
of the caller that happened to create them. So every way into the runtime, from its opening to the
start of a request, runs in an empty ``Context``.

Many reads need no request. The runtime's *read table* holds copies of records that read leases keep
current, and any thread may look into it. The methods for such hits repeat the first test of
``running`` inline, because a further function call would be a large part of their time.

Reads of the table never wait, so a task that keeps reading would starve the member on its event
loop. After a *streak* of ``HITS_IN_A_ROW`` reads, the task therefore makes a request, and
``must_yield`` tells the other tasks to let the loop run first. The streaks are counted for each
*round* of the loop, one pass through its ready callbacks.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
from collections.abc import Callable, Coroutine
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from dynamokv.api.plumbing.calls import Copies
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.sessions.application_loop import ApplicationLoop, running_loop
from dynamokv.api.plumbing.sessions.lifecycle import SETUP_ERRORS, ConnectionState, Life
from dynamokv.api.plumbing.sessions.scheduler import LoopScheduler, Scheduler
from dynamokv.api.plumbing.sessions.turnstile import Turnstile
from dynamokv.api.plumbing.sessions.waiters import (
    STUCK,
    VIEW_SECONDS,
    before_sending,
    block_thread,
    suspend_task,
)
from dynamokv.errors import ClosedError, DynamoKVError, ForkedError, ReadFailed, UsageError
from dynamokv.runtime.latency import Latencies
from dynamokv.runtime.process import readiness
from dynamokv.runtime.process.loop import Hooks, Runtime
from dynamokv.runtime.process.management import manage
from dynamokv.runtime.servers import granian, uvicorn
from dynamokv.runtime.servers.detection import at_exit, is_web_server
from dynamokv.runtime.shutdown import stopping
from dynamokv.runtime.system import switch_interval
from dynamokv.runtime.threads.greenlets import is_patched
from dynamokv.runtime.threads.thread import CLOSED, LoopThread
from dynamokv.util import forks
from dynamokv.util.busy_poll import busy_poll
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.util.real_time import monotonic
from dynamokv.util.threads import check_may_wait

if TYPE_CHECKING:  # a client does not load the store
    from dynamokv.runtime.process.member import MemberRuntime


HITS_IN_A_ROW: Final = 32
"""After this many reads of the read table, a task or a greenlet lets the others run. One of them
may be the member, which has to renew its leases, and to confirm the writes of others."""

QUIET_STREAKS_MAX: Final = 16
"""How many streaks of ``HITS_IN_A_ROW`` reads may run in one round of the event loop, while nothing
arrives from the network. If messages do arrive, all tasks share a single streak, because the peers
that sent them get no answer before the round ends."""

POLLS_MAX: Final = 2 * HITS_IN_A_ROW
"""The most times that local reads may busy-wait for the disk in one round of the event loop. A read
of a key that is not in memory needs about two such polls."""

LARGE_COPY_BYTES: Final = 4096
"""A larger record from the store counts as two reads."""

OPEN_SECONDS: Final = 5.0
"""If a web server's worker is stopped while its connection is still opening, it waits until the
opening has had this long. That worker may have replaced the only other worker of its host. It is
then the last process that can hand the data of the host's member over to the other members."""

NO_LOOP: Final = (
    "this client has no event loop yet: run 'await kv.start()' in the application's start-up "
    "code. Without asyncio, use dynamokv.connect() or dynamokv.from_url()"
)


class RingConnection(Access):
    """Owns one runtime (a running member or client), and carries requests to it.

    Args:
        open_runtime: opens the runtime.
        hint: the error message for a call that comes before it is opened.
        again: opens a new runtime for a member that has lost its place in the ring. If it is None,
            such a member does not join again.
        switch_interval: Python's switch interval is lowered to this while the connection is open.
        hands_over: its member may have to pass its data to others when the web server stops.

    Attributes:
        thread: runs the event loop for the blocking API; None for the asyncio API.
        lifecycle: holds its state, and opens it in the background.
        turnstile: keeps the tasks that wait for the opening in the order of their arrival.
        users: how many lazily opened handles share it.
        loop: the event loop that it is opened on; None while that is not known.
        opens_at_first_call: whether a call opens it, as for an asyncio client.
    """

    # Whether it has a runtime. This is a plain attribute, because every call reads it, and a
    # property would be slower.
    opened = False

    def __init__(
        self,
        open_runtime: Callable[[Hooks], Coroutine[Any, Any, Runtime]],
        hint: str,
        again: Callable[[MemberRuntime], Coroutine[Any, Any, Runtime]] | None = None,
        *,
        switch_interval: float | None = None,
        hands_over: bool = False,
    ) -> None:
        if hands_over:
            granian.exit_at_sigterm()
        self._hands_over = hands_over
        self.thread: LoopThread | None = None
        self.lifecycle = ConnectionState()
        self.turnstile = Turnstile()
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
        self._opening: asyncio.Lock | None = None  # held while a runtime is being opened
        self._opening_task: asyncio.Task[Runtime] | None = None
        self._closing_task: asyncio.Task[None] | None = None
        self.users = 0
        self._shares_thread = True  # its callers are tasks or greenlets on the loop's thread
        self._hits = 0  # local reads in the present streak
        self._streaks = 0  # in this round of the loop
        self._polls = 0  # busy polls of the disk, in this round of the loop
        self._frames_seen = 0  # the count of received frames, before the last round with a streak

    # --- its state, for any thread ----------------------------------------------------------------

    def __del__(self) -> None:
        switch_interval.restore(self)  # an asyncio handle may be dropped without being closed

    @property
    def life(self) -> Life:
        """The connection's state. In a forked child it is ``INHERITED``, unless the connection was
        closed or had not begun to open at the fork. A child may open such a new connection
        itself."""
        life = self.lifecycle.life
        is_inherited = self._origin.is_known_inherited and life not in (Life.NEW, Life.CLOSED)
        return Life.INHERITED if is_inherited else life

    @property
    def joining(self) -> ConnectionState | None:
        """``lifecycle`` while an opening in the background is under way or has failed; else
        None."""
        return self.lifecycle if self.life in (Life.OPENING, Life.JOINING, Life.FAILED) else None

    def peek(self) -> tuple[Life, Runtime | None]:
        """Its state, and its runtime if it has one. This opens nothing, and never waits."""
        return self.life, self._runtime

    def running(self) -> Runtime:
        """The runtime. Raises ``ForkedError`` or ``ClosedError`` if it cannot be used, and
        ``Unavailable`` during a background join."""
        runtime = self._runtime  # read once, because the loop's thread may close it
        if runtime is not None and not self._origin.is_known_inherited:
            return runtime
        if self.life is Life.INHERITED:
            raise ForkedError(
                "this handle was opened before fork(), and threads and sockets do not survive a "
                "fork: open a new one in the child (with gunicorn --preload: in post_fork; with "
                "uWSGI: add --lazy-apps; with multiprocessing: use 'spawn', or open it there)"
            )
        if self.joining is not None and running_loop() is None:  # a task must not block
            self.lifecycle.wait_if_attaching()
        # Read before ``_runtime``, because the join may end between the two reads.
        joining = self.joining
        if (runtime := self._runtime) is not None:
            return runtime
        if joining is not None:
            raise joining.refusal()
        raise ClosedError(CLOSED if self.life is Life.CLOSED else self.hint)

    def here(self) -> Runtime:
        """The runtime, for a coroutine of its own event loop."""
        runtime = self.running()
        if asyncio.get_running_loop() is not runtime.loop:
            raise UsageError(
                "this store was opened on another event loop: open a separate store on each loop"
            )
        return runtime

    def open_now(self) -> None:
        """For ``kv.start()``. A blocking handle has opened its connection, so this only checks."""
        self.running()

    def scheduler(self, *, for_view: bool = False) -> Scheduler:
        """What runs background work, such as the renewal of locks. Raises as ``running`` does, and
        for an asyncio handle also outside its event loop, unless the caller is a view."""
        runtime = self._runtime
        if (
            runtime is None
            or self._origin.is_known_inherited
            or not (self.thread or for_view or runtime.calls.runs_here())
        ):
            _ = self.running() if self.thread or for_view else self.here()  # raises the reason
        assert self._scheduler is not None
        return self._scheduler

    def own_latencies(self) -> Latencies | None:
        return runtime.latencies if (runtime := self._runtime) else None

    def parts(self) -> dict[type[Any], Any]:
        """The singletons of the process, such as its ``WatchedKeys``, by class."""
        return {} if self._scheduler is None else self._scheduler.parts

    # --- opening and closing ----------------------------------------------------------------------

    def begin(self, thread_name: str) -> None:
        """Begin to open on a thread of its own, for the blocking API. The caller has to ``end`` the
        connection if this raises."""
        self.thread = LoopThread(thread_name)
        self._shares_thread = is_patched()
        _started.add(self)
        try:
            self.thread.post(self.lifecycle.begin, self.open, self._on_failed)
        except ClosedError:
            # An opening that fails at once has ended the thread, and ``error`` has the reason.
            if self.lifecycle.error is None:
                raise

    def _on_failed(self) -> None:
        """End the thread after a failed opening, because there may be no waiting caller to end
        it."""
        self.end()
        _started.discard(self)

    def start(self, thread_name: str) -> None:
        """``begin``, and wait until it is open, or goes on joining in the background."""
        check_may_wait()  # raises on a thread of this library, which would deadlock
        try:
            self.begin(thread_name)
            self.lifecycle.wait()
        except BaseException:
            # If a signal handler interrupted the call at its end, the connection may be open.
            self.end()
            raise

    async def start_in_background(self) -> None:
        """``start`` on the running loop."""
        self.note_loop()
        self._origin = forks.origin()
        self.lifecycle.begin(self.open, on_failed=None)
        try:
            await self.lifecycle.wait_async()
        except BaseException:
            await self.close()
            raise

    def end(self) -> None:
        """Close what ``begin`` has opened. A forked child has nothing to close."""
        thread = self.thread
        if thread is not None and thread.alive:
            hand_over = runtime.before_close if (runtime := self._runtime) else None

            # A member that hands its data over to the others may exceed the time limit of a close.
            def takes_long() -> bool:
                return stopping.has_begun(thread.loop) or bool(hand_over and hand_over.takes_long())

            thread.end(self.close, patient=takes_long)
        if thread is None or not thread.alive:
            # Otherwise it is still closing, and the end of the interpreter waits for that.
            _started.discard(self)

    def adopt_loop(self) -> None:
        """``note_loop`` for an asyncio client that has no loop yet, or whose loop has stopped."""
        if self.opens_at_first_call and (self.loop is None or not self.loop.alive):
            self.note_loop()

    def note_loop(self) -> None:
        """Note the running loop as the one on which this connection will open, unless it is
        open."""
        if self._runtime is None and (loop := running_loop()) is not None:
            self.loop = ApplicationLoop(loop)

    async def open(self) -> Runtime:
        """Open the runtime on the running loop, unless it is open. Raises ``ClosedError`` if the
        connection is closed meanwhile."""
        if self.lifecycle.life is Life.CLOSED or self._runtime is not None:
            return self.running()
        # A forked child needs its own lock.
        if self._opening is None or self._origin.is_inherited:
            self._opening, self._origin = asyncio.Lock(), forks.origin()
        async with self._opening:
            if self._runtime is None and self.life is not Life.CLOSED:
                self.note_loop()
                if self._hands_over:  # the server may stop in the middle of the join
                    at_exit(self, _end_started)
                # Hooks must not refer to ``self``, or the loop would keep a dropped handle alive.
                scheduler: LoopScheduler | None = None
                hooks = Hooks(
                    on_ring_lost=lambda: scheduler.lose_ring() if scheduler else None,
                    local_copies=lambda: scheduler and scheduler.parts.get(Copies),
                )
                await self._run(self._open_runtime(hooks))
                scheduler = self._scheduler
        return self.running()

    async def connect(self) -> None:
        """For a task: open a connection that opens at its first call; else raise as ``running``."""
        if self.joining is not None:
            await self.lifecycle.wait_if_attaching_async()
        _ = await self.open() if self.opens_at_first_call else self.running()

    def open_soon(self) -> ConnectionState:
        """Begin to ``connect`` in the background, without waiting. Returns the attempt's state."""
        self.adopt_loop()
        return self.connect_on_its_loop()

    def connect_on_its_loop(self) -> ConnectionState:
        """Begin to ``connect``, from any thread. The attempt has a state of its own, because an
        asyncio client stays ``NEW`` after a failure, and tries again at its next call."""
        attempt = ConnectionState()
        self._known_loop().post(attempt.begin, self.connect, None)
        return attempt

    async def _run(self, opener: Coroutine[Any, Any, Runtime]) -> None:
        """Run ``opener``, and keep the runtime that it returns, unless the connection is closed
        meanwhile."""
        context = Context()
        # The opening inherits only two context variables, which ``lifecycle`` sets. ``on_start`` is
        # the callback that gets the runtime before it can serve. ``is_retried`` tells whether a
        # failed attempt would be repeated.
        context.run(readiness.on_start.set, readiness.on_start.get())
        context.run(stopping.is_retried.set, stopping.is_retried.get())
        self._opening_task = asyncio.create_task(opener, context=context)
        try:
            runtime = await self._opening_task
        except SETUP_ERRORS as error:
            error.__traceback__ = None  # its message says what to change; frames would bury that
            raise
        except asyncio.CancelledError:
            opened = self._opening_task
            if opened.done() and not opened.cancelled() and opened.exception() is None:
                # The runtime was open already when the call was cancelled.
                await self._close(opened.result())
            if self.life is not Life.CLOSED:
                raise
        else:
            switch_interval.lower(self, self._switch_interval)
            self._scheduler = self._scheduler or LoopScheduler(runtime, self.thread)
            self._scheduler.runtime = runtime
            # These two come last, because other threads read them.
            self._runtime, self.opened = runtime, True
            # A member sets ``needs_successor`` when it has lost its place in the ring.
            if self._again is not None:
                cast("MemberRuntime", runtime).needs_successor.add_done_callback(
                    self._on_place_lost, context=context
                )
            # This runtime has data to hand over, or read leases to return, when the process exits.
            # Some web servers skip ``atexit``, so hook into their shutdown too.
            if runtime.before_close is not None or runtime.table is not None:
                at_exit(self, _end_started)
            self.lifecycle.enter(Life.OPEN)
        finally:
            self._opening_task = None

    def _on_place_lost(self, _: object) -> None:
        self._rejoining = asyncio.create_task(self._rejoin())

    async def _rejoin(self) -> None:
        assert self._opening is not None
        assert self._again is not None
        async with self._opening:
            if self._runtime is not None and self.life is not Life.CLOSED:
                await self._run(self._again(cast("MemberRuntime", self._runtime)))

    async def close(self) -> None:
        """Close the connection, even if it is just being opened. If several callers close it, each
        returns only when the closing is complete. A forked child has nothing to close."""
        if self.life is Life.INHERITED:
            return
        loop = self._runtime.loop if self._runtime else None
        if loop and not loop.is_closed() and loop is not asyncio.get_running_loop():
            raise UsageError("this store was opened on another event loop: close it on that loop")
        self.lifecycle.enter(Life.CLOSED)
        await self.lifecycle.stop()
        if self._opening_task is not None and not self._opening_task.cancelling():
            # Cancel only once: a second time would interrupt its clean-up.
            self._opening_task.cancel()
        if self._opening is not None and self._opening.locked():
            async with self._opening:
                pass  # the opening has cleaned up
        runtime = self._runtime
        self.opened = False
        self._runtime = None
        if runtime is not None:
            if runtime.loop.is_closed():
                switch_interval.restore(self)
                uvicorn.release(self)  # undoes ``at_exit``, which hooks into uvicorn's shutdown
                await runtime.abandon()  # closes its sockets and threads without that loop
                return
            self._closing_task = asyncio.create_task(self._close(runtime), context=Context())
        if self._closing_task is None:
            uvicorn.release(self)
        elif not self._closing_task.done():
            # If this call is cancelled, the closing continues.
            await asyncio.shield(self._closing_task)

    async def _close(self, runtime: Runtime) -> None:
        try:
            if self._scheduler is not None:
                await self._scheduler.drain()  # waits briefly for locks that are being given back
            if runtime.before_close is not None:
                await runtime.before_close.run()  # the member may hand its data to the others
        finally:
            switch_interval.restore(self)
            uvicorn.release(self)
            await runtime.close()

    # --- reads without a request ------------------------------------------------------------------

    def reads_locally_at(self, level: int) -> bool:
        runtime = self._runtime
        return runtime is not None and runtime.state.reads_locally_at(level)

    def read_here(self, name: bytes) -> bytes | None:
        """The record in this process's own replica, or ``b""`` if the key has none. None if this
        process does not own the key, or cannot read it."""
        runtime = self._runtime
        if runtime is None or self._origin.is_known_inherited:
            runtime = self.running()
        # If one round of the event loop lasts long, the calls in it handle the network messages and
        # timers that are due, so that the member stays responsive. ``serve_at`` is the time at
        # which a call next has to do that.
        if (began := monotonic()) > runtime.serve_at:
            runtime.serve_in_round()
        try:
            busy_poll.is_allowed = self._allows_poll
            record = runtime.state.read_here(name)
        finally:
            busy_poll.is_allowed = None
        if record is not None:
            runtime.latencies.reads.add(monotonic() - began)
        return record

    def copy_of(self, name: bytes) -> bytes | None:
        """The record of a key, if a read lease guarantees that it is current. None if the caller
        has to make a request. For ``serve_at``, see ``read_here``."""
        runtime = self._runtime
        if runtime is None or (table := runtime.table) is None or self._origin.is_known_inherited:
            return None
        if not (self.thread or runtime.calls.runs_here()):
            return None  # the request that follows raises for a task of the wrong loop
        if self._shares_thread and self._hits >= HITS_IN_A_ROW - 1:
            self._hits = 0
            if not (self.thread or self.must_yield):
                self._count_streaks(runtime, 1)
            return None  # the caller then makes a request, which lets others run
        if (began := monotonic()) > runtime.serve_at:
            runtime.serve_in_round()
        if (copy := table.get(name)) is None:
            # Only a task on the member's own loop may look into its store.
            if self.thread:
                return None
            try:
                busy_poll.is_allowed = self._allows_poll
                copy = runtime.stored_copy(name)
            finally:
                busy_poll.is_allowed = None
            if copy is None:
                return None
            self._hits += len(copy) > LARGE_COPY_BYTES
        self._hits += 1
        runtime.latencies.reads.add(monotonic() - began)
        return copy

    def _allows_poll(self) -> bool:
        """Whether a local read may poll the disk. The store asks this before each poll, through
        ``busy_poll.is_allowed``. After a poll, tasks yield to the loop before each further read in
        this round."""
        if self.thread or (runtime := self._runtime) is None or not runtime.calls.runs_here():
            return False
        self._count_streaks(runtime, QUIET_STREAKS_MAX)
        self._polls += 1
        return self._polls <= POLLS_MAX

    def _count_streaks(self, runtime: Runtime, count: int) -> None:
        """Count streaks against this round of the loop, and ask the tasks to yield."""
        if not self._streaks:
            runtime.loop.call_soon(self._end_round, runtime.executor.frames_received)
        self.must_yield = True
        self._streaks += count

    def on_yield(self) -> None:
        """A task is yielding because of ``must_yield``. Clear that flag for the next task, if this
        round of the loop has streaks left, and no network messages have arrived."""
        if self._streaks < QUIET_STREAKS_MAX and (runtime := self._runtime) is not None:
            self.must_yield = runtime.executor.frames_received != self._frames_seen

    def _end_round(self, frames_seen: int) -> None:
        self.must_yield = False
        self._frames_seen = frames_seen
        self._streaks = self._polls = 0

    def copy_for_view(self, name: bytes) -> bytes | None:
        """``copy_of`` for the callers of a view, which may be tasks or greenlets."""
        runtime = self._runtime
        if runtime is None or (table := runtime.table) is None or self._origin.is_known_inherited:
            return None
        self._hits = hits = (self._hits + 1) % HITS_IN_A_ROW
        began = monotonic()
        # The last read of each streak skips the table, so that its request lets others run.
        if (copy := table.get(name) if hits else None) is not None:
            runtime.latencies.reads.add(monotonic() - began)
        return copy

    # --- requests ---------------------------------------------------------------------------------

    def call_all(self, messages: list[Any]) -> list[Any]:
        """Run requests concurrently, and block this thread until all are answered."""
        runtime = self._runtime
        loop = self.thread or self.loop
        if runtime is None or self._origin.is_known_inherited:
            # If the handle is closed, the error says whether an earlier attempt of these requests
            # may have been applied.
            runtime = before_sending(messages, self.running)
        assert loop is not None
        check_may_wait()
        return block_thread(runtime, messages, loop)

    def requests(self, messages: list[Any]) -> Coroutine[Any, Any, list[Any]]:
        """Run requests concurrently, for a task of the runtime's own loop."""
        runtime = self._runtime
        if runtime is None or self._origin.is_known_inherited or not runtime.calls.runs_here():
            runtime = before_sending(messages, self.here)
        return suspend_task(runtime, messages, None)

    def requests_for_view(self, messages: list[Any]) -> Coroutine[Any, Any, list[Any]]:
        """``requests`` for a task of any loop."""
        return suspend_task(before_sending(messages, self.running), messages, self._scheduler)

    # --- threads that use an asyncio handle -------------------------------------------------------

    def serves_this_thread(self) -> bool:
        """Whether it is open, and its event loop runs on another thread. This takes no system call,
        so it is quick enough for a hit of a local copy."""
        runtime = self._runtime
        if runtime is None or self._origin.is_known_inherited:
            return False
        return runtime.loop.is_running() and not runtime.calls.runs_here()

    def admit_thread(self) -> ApplicationLoop:
        """The application's loop, if this thread can wait for it. A client connects first. Raises
        ``UsageError`` on that loop, and a ``HandleError`` if it has stopped."""
        loop = self._known_loop()
        loop.check()
        if self.opens_at_first_call and not self.opened:
            loop.run(self.open, None)
        return loop

    def await_on_loop[T](
        self, function: Callable[[], Coroutine[Any, Any, T]], seconds: float | None
    ) -> T:
        """Run a coroutine function on the application's loop, and block until it returns."""
        return self.admit_thread().run(function, seconds)

    def _known_loop(self) -> ApplicationLoop:
        if self.life in (Life.CLOSED, Life.INHERITED):
            self.running()  # raises the reason
        if self.loop is None:
            raise UsageError(NO_LOOP) if self.opens_at_first_call else ClosedError(self.hint)
        return self.loop

    # --- status and management --------------------------------------------------------------------

    def manage(self, *change: Any, **options: Any) -> dict[str, Any]:
        """Change the membership of the ring, and block until that is done."""
        return self.run(lambda runtime: manage(runtime, *change, **options))

    async def manage_async(self, *change: Any, **options: Any) -> dict[str, Any]:
        """``manage`` for a task."""
        return await manage(self.here(), *change, **options)

    def view[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function with the runtime on its loop, and wait for the result. This is for
        reports such as ``status``, and has nothing to do with ``kv.blocking``."""
        return self._view(function, self.running(), *arguments)

    def view_join[T](self, function: Callable[..., T], *arguments: Any) -> T | None:
        """Like ``view``, but the function gets ``lifecycle`` in place of the runtime. Returns None
        unless the member is still joining, or has failed to join."""

        def view() -> T | None:
            return None if self.joining is None else function(self.lifecycle, *arguments)

        return None if self.joining is None else self._view(view)

    def _view[T](self, function: Callable[..., T], *arguments: Any) -> T:
        if self.thread is None:  # an asyncio handle, whose callers are on the loop
            return Context().run(function, *arguments)
        try:
            return self.thread.call(function, *arguments, seconds=VIEW_SECONDS)
        except TimeoutError as error:
            raise_interrupt(error)  # raises only if the error came from a signal handler
            raise ReadFailed(1, 0, (), STUCK) from None

    def run[T](self, function: Callable[[Runtime], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine function with the runtime on its loop, and wait for the result."""
        runtime = self.running()
        thread = self.thread
        assert thread is not None, "only blocking handles call from other threads"
        return thread.run(partial(function, runtime))


_started: set[RingConnection] = set()
"""The connections that run on threads of their own. They are closed when the interpreter exits, so
that the stores of members record a clean shutdown. The set also keeps members alive whose handle
the application has dropped: a process may run a member and nothing else."""


@atexit.register
def _end_started() -> None:
    for connection in list(_started):
        # An opening ``persists`` if the ring needs its member: see ``OPEN_SECONDS``.
        is_opening = (
            connection.lifecycle.is_waited_for and not connection._origin.is_known_inherited
        )
        if is_opening and connection.lifecycle.persists and is_web_server():
            with contextlib.suppress(DynamoKVError):
                left = connection.lifecycle.made_at + OPEN_SECONDS - monotonic()
                connection.lifecycle.wait(max(0.0, left))
        if connection._scheduler is not None:
            # Locks that are still held end without ``on_lost``.
            connection._scheduler.exiting = True
        # A connection that fails to close must not keep the others open.
        with contextlib.suppress(DynamoKVError):
            connection.end()
