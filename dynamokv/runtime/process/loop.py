"""What every runtime does: it runs a protocol core on an asyncio loop, from its start to its close.

The *core* decides, and does no I/O: it takes events, and returns *effects* such as "send this
message". The *executor* feeds it, and carries the effects out. Events have three sources:

- the application's requests, which ``api`` passes to ``calls.submit``;
- the transport, which reports frames, and *links* (connections to peers) that work or break;
- a timer, which ticks at the core's next deadline.

Messages and writes are only queued, so that they leave in batches. So each method that has passed
an event to the core ends with ``flush``. All methods run on the loop's thread, unless they say
otherwise.

There are three subclasses. ``MemberRuntime`` stores data. ``ClientRuntime`` stores none, and calls
the members. ``WorkerRuntime`` calls the one member that the processes of its host share. Each gets
its parts in its constructor, and no other code assigns its fields.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, Protocol, Self

from dynamokv import limits
from dynamokv.errors import JoinError
from dynamokv.ports import CopyReader
from dynamokv.protocol.base import effects as e
from dynamokv.runtime.calls.batcher import LOAD_CALLS
from dynamokv.runtime.calls.observer import CallObserver
from dynamokv.runtime.calls.pending import Calls
from dynamokv.runtime.executor import Executor
from dynamokv.runtime.latency import COUNT_SECONDS
from dynamokv.runtime.process.key_files import ProcessKeys
from dynamokv.runtime.process.link_check import LinkCheck
from dynamokv.runtime.process.long_rounds import ServedInLongRounds
from dynamokv.runtime.process.readiness import Starting, Startup, on_start
from dynamokv.runtime.process.seeds import SeedLookUps
from dynamokv.runtime.threads.blocking_jobs import in_thread
from dynamokv.runtime.threads.timers import Background, DeadlineTimer
from dynamokv.runtime.threads.watchdog import BEAT_SECONDS
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple
from dynamokv.util.logs import get_logger

if TYPE_CHECKING:  # a client does not load the store
    from dynamokv.runtime.commits.commit_queue import CommitQueue

log = get_logger("dynamokv.runtime")

HOLD_SECONDS: Final = 0.01
LONG_HOLDS_SHARE: Final = 1 / 20
"""Under load, ``after_io`` holds messages back until the end of the loop's round, so that they
share frames. The application may compute for long in that round, and the peers then wait. So after
a hold of over ``HOLD_SECONDS``, holding is switched off for twenty times as long as that hold
took."""


class Hooks(NamedTuple):
    """The calls from a runtime up to the handle that opens it.

    Attributes:
        on_ring_lost: the ring was founded again, so the handle's locks and cached values are void.
        local_copies: returns the handle's cache for ``max_stale``, or None, to count its hits.
    """

    on_ring_lost: Callable[[], None] = lambda: None
    local_copies: Callable[[], object] = lambda: None


NO_HOOKS = Hooks()


class BeforeClose(Protocol):
    """The hand-over at a process's end: its member gives its data and its vote to the others."""

    def takes_long(self) -> bool:
        """Whether the close may exceed its time limit for a hand-over. Any thread may ask."""

    async def run(self) -> None:
        """Hand the member's data and vote over, if the application is ending."""


class Runtime(ServedInLongRounds):
    """A running core.

    Args:
        make_observer: makes the part that notes slow calls, and samples keys for ``top``.
        keys: the keys that encrypt the links, if any.
        table: the records that callers may read in their own threads, without a request.
        writes: where the core's writes go, if it makes any.

    Attributes:
        before_close: the handle runs it before ``close``, while this process still serves.
        peers_link_back: the start also waits until each peer has connected to this process.
        checks_links: calls wait for a test of the links after this process has been suspended.
    """

    peers_link_back = False
    checks_links = True

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        core: Starting,
        transport: ZeroMQTransport,
        hooks: Hooks,
        make_observer: Callable[[Self], CallObserver],
        keys: ProcessKeys | None = None,
        table: CopyReader | None = None,
        writes: CommitQueue | None = None,
    ) -> None:
        super().__init__(loop)
        self.core = core
        self.transport = transport
        self.hooks = hooks
        self.keys = keys
        self.table = table
        self.state = core.state
        self.closed = False
        self._held_since: float | None = None  # since when ``after_io`` holds messages back
        self._no_holds_until = -math.inf
        self.before_close: BeforeClose | None = None
        self._link_check: LinkCheck | None = None
        self.background = Background(loop)
        self.timer = DeadlineTimer(loop, self._tick)
        self.startup = Startup(loop, core, transport, member=self.peers_link_back)
        self.executor = Executor(core, transport, writes, self)
        # The executor calls ``tick_at`` if the core has a deadline before the timer's ``tick_due``.
        self.executor.tick_due = math.inf
        self.executor.tick_at = self._tick_at
        self.flush = self.executor.flush
        self.latencies = self.executor.latencies
        self.calls = Calls(loop, self.state, self.executor, self.flush, self._flush_soon)
        # These three are attributes instead of methods, which saves a function call for each reply
        # and frame.
        self.on_reply = self.calls.on_reply
        # Frames reach the core even during the close. The core then refuses requests, so that their
        # senders do not wait.
        self.on_frame = self.executor.on_frame
        self.on_drained: Callable[[], None] = self.after_io  # a socket has no more frames
        transport.listener = self
        # Overload protection asks this whether received frames are still unread.
        self.state.load.queue_delay.more_waits = transport.has_frames
        self.observer = make_observer(self)
        if keys is not None:
            # Read the key files again periodically, and give changed keys to the transport.
            keys.follow(self.background, transport, lambda: self.closed)

    # --- what a handle may ask of any runtime -----------------------------------------------------

    @property
    def address(self) -> str:
        """The address that peers use."""
        return self.state.settings.address

    @property
    def node_id(self) -> NodeId:
        return self.state.node_id

    def describe(self) -> bytes:
        """A member's status and metrics, encoded. Other processes have none of their own."""
        return b""

    def stored_copy(self, name: bytes) -> bytes | None:
        """Read a record that ``table`` lacks from this process's own store, if that store may
        answer without asking other members. Otherwise return None."""

    def last_report(self, part: str) -> dict[str, Any] | None:
        """The last "status" or "metrics" that a worker has fetched from its member."""

    def is_about_to_serve(self) -> bool:
        """Whether the start waits for nothing but a connection on this host. Any thread may
        call."""
        return False

    async def catch_up(self) -> None:
        """Fetch the topology, if this process may have missed a change. A member misses none."""

    # --- starting ---------------------------------------------------------------------------------

    async def start(self, timeout: float, progress: Callable[[], object] | None = None) -> None:
        """Run until the core can serve. If that fails, this runtime is closed. A function given as
        ``progress`` replaces ``self.progress``.

        Raises:
            JoinTimeout: there was no progress for ``timeout`` seconds.
            JoinError: a member refused this process, and said why.
        """
        try:
            on_start.get()(self)  # lets the handle report this runtime's status while it joins
            self.begin()
            await self.startup.wait(timeout, progress or self.progress)
            await self._finish_start(timeout)
        except BaseException as error:
            try:
                if isinstance(error, JoinError | asyncio.CancelledError):
                    await self._after_failed_start(error)
            finally:
                await self.close()
            raise

    def begin(self) -> None:
        """``start``, without the wait."""
        self.on_drained = self._on_drained_at_start
        self.background.watch_lag()  # measures ``loop_lag``, which each ``Tick`` carries
        self.background.every("latencies", COUNT_SECONDS, self.latencies.count)
        self.executor.perform(self.core.start())
        self.flush()
        SeedLookUps(self.state, self.transport.names, self._on_seed).start(self.background)

    def progress(self) -> object:
        """A value that changes whenever the start makes progress. Each change restarts the start's
        timeout."""

    async def _finish_start(self, timeout: float) -> None:
        """What a subclass checks once the core is ready."""

    async def _after_failed_start(self, error: BaseException) -> None:
        """What a subclass undoes in the ring, while its sockets are still open."""

    # --- closing ----------------------------------------------------------------------------------

    async def close(self) -> None:
        """Stop within ``CLOSE_SECONDS_MAX``, whatever the peers and the disk do."""
        if not self.closed:
            self.closed = True
            self.observer.close()
            self._leave_table()
            self.calls.close()
            # The last quarter of the time is left for the waits that follow this shutdown.
            await self._shut_down(self.loop.time() + limits.CLOSE_SECONDS_MAX * 0.75)

    async def _shut_down(self, deadline: float) -> None:
        """End timers, sockets and threads, but wait no longer than until the deadline."""
        self._stop_timers()
        self.startup.abort()
        self.transport.close_sockets()
        try:
            async with asyncio.timeout(max(0.1, deadline - self.loop.time())):
                await in_thread("dynamokv-close", self._end_threads)
        except TimeoutError:
            log.warning("closing continues in the background: the disk or a peer is slow")

    async def abandon(self) -> None:
        """Close what is left if the event loop ended first: ``asyncio.run`` was over before
        ``aclose``. It runs on another loop."""
        self.closed = True
        self._leave_table()
        self.calls.drop()
        self.transport.close_sockets()
        await in_thread("dynamokv-close", self._end_threads)

    def _leave_table(self) -> None:
        """From now on, each read is a request."""
        self.table = None

    def _stop_timers(self) -> None:
        self.background.stop()
        self.timer.cancel()

    def _end_threads(self) -> None:
        """End this runtime's threads. That may block, so this method runs on a thread of its
        own."""
        if self._link_check is not None:
            self._link_check.watchdog.stop()
        self.transport.end()

    # --- what the executor and the transport report -----------------------------------------------

    def on_ready(self) -> None:
        """The core can serve. It may say so more than once."""
        if self.checks_links and not (self.startup.done or self.closed):
            self._link_check = self._link_check or LinkCheck(self)
            self.background.every("link_check", BEAT_SECONDS, self._link_check.beat)
        # From now on, calls in a long round of the application's loop may run ``handle_due``.
        self._let_calls_serve()
        self.startup.succeed()

    def on_new_ring(self) -> None:
        """The ring was founded again, and this process follows the new one."""
        self.hooks.on_ring_lost()

    def on_join_failed(self, reason: int, text: str) -> None:
        """The ring refused this process."""
        self.startup.fail(reason, text)

    def _on_drained_at_start(self) -> None:
        self.startup.recheck()  # a frame may be the greeting that the start waits for
        if self.startup.over:
            self.on_drained = self.after_io
        self.flush()

    def on_link(self, peer: bytes, up: bool) -> None:
        """A link works, or broke."""
        if not self.closed:
            self.observer.on_link(peer)
            self.executor.step(e.PeerUp(peer) if up else e.PeerDown(peer))
            self.startup.recheck()
            self.flush()

    def _on_seed(self, event: e.SeedResolved) -> None:
        """DNS has new addresses for a seed."""
        if not self.closed:
            self.executor.step(event)
            self.flush()

    # --- rounds and ticks -------------------------------------------------------------------------

    def after_io(self) -> None:
        """Send what has followed from received frames, or from a finished write.

        Under load, the messages are held back until the callers that were just answered have made
        their next calls. So each peer gets one frame for the whole round.
        """
        if self._held_since is not None:
            return
        if (
            len(self.calls.unanswered) < LOAD_CALLS
            or (now := self.loop.time()) < self._no_holds_until
        ):
            self.flush()
        else:
            self._held_since = now
            self._flush_soon()

    def handle_due(self) -> None:
        """Do now what the loop would do for the ring in its next round. The base class runs this
        within an application's call, if the present round has lasted long."""
        if self.closed:
            return
        self._poll()  # first, so that no request times out whose answer has arrived
        if self.executor.tick_due <= self.state.clock.monotonic():
            self._tick()
        self.calls.admit_in_round()  # start the queued calls for which there is room now
        self._end_round()

    def _poll(self) -> None:
        """Handle the input that the loop would report in its next round."""
        self.transport.poll()

    def _runs_here(self) -> bool:
        """Whether the caller runs on the event loop. Only then may it run ``handle_due``."""
        return self.calls.runs_here()

    def _flush_soon(self) -> None:
        """Flush once after all callbacks that are ready, so that their calls share frames."""
        if not self.calls.round_ends:  # whether ``_end_round`` is scheduled already
            self.calls.round_ends = True
            self.loop.call_soon(self._end_round)

    def _end_round(self) -> None:
        """Send what was batched or held in this round. After a long hold, pause the holding."""
        if self._held_since is not None:
            now = self.loop.time()
            if (held := now - self._held_since) > HOLD_SECONDS:
                self._no_holds_until = now + held / LONG_HOLDS_SHARE
        self.calls.round_ends = False
        self._held_since = None
        self.calls.end_round()  # passes the batched calls to the core
        self.flush()

    def _tick(self) -> None:
        self.executor.tick_due = math.inf
        due = self.core.next_deadline()
        if due > self.state.clock.monotonic():
            # The deadline that the timer was set for no longer applies, because its request was
            # answered in time.
            self._tick_at(due)
            return
        self.executor.step(e.Tick(self.background.loop_lag))
        self.flush()

    def _tick_at(self, due: float) -> None:
        """Set the timer, unless it is set for an earlier time."""
        if due < self.executor.tick_due and not self.closed:
            self.executor.tick_due = due
            self.timer.within(due - self.state.clock.monotonic())
