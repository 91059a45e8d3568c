"""The runtime of one process in the ring: core, transport, store and timers on one asyncio loop.

All methods run on the loop's thread, unless they say otherwise. ``api`` passes requests in through
``calls.submit``. The blocking API does so from other threads, with ``call_soon_threadsafe``.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from dynamokv import limits
from dynamokv.errors import JoinError
from dynamokv.ports import CopyReader
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.runtime.calls.observer import CallObserver
from dynamokv.runtime.calls.pending import Calls
from dynamokv.runtime.executor import Executor
from dynamokv.runtime.process.link_check import BEAT_SECONDS, LinkCheck
from dynamokv.runtime.process.readiness import Starting, Startup
from dynamokv.runtime.process.seeds import SeedLookUps
from dynamokv.runtime.threads.thread import in_thread
from dynamokv.runtime.threads.timers import Background, DeadlineTimer
from dynamokv.transport.tcp_probes import why_refused
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.types import NodeId
from dynamokv.util import real_time
from dynamokv.util.logs import get_logger
from dynamokv.wire.messages import JoinReason

if TYPE_CHECKING:
    from dynamokv.protocol.node import MemberNode
    from dynamokv.runtime.cold_reads.read_pool import ReadPool
    from dynamokv.runtime.commits.committer import Committer
    from dynamokv.runtime.read_table.files import MemberCopyTable

log = get_logger("dynamokv.runtime")

HANDOVER_POLLS: Final = 200
HANDOVER_POLL_SECONDS: Final = 0.005
"""On close, poll for unfinished requests this many times, at this interval."""


class BeforeClose(Protocol):
    """What a process does for its member before it closes."""

    def takes_long(self) -> bool:
        """Whether the close may exceed its time limit for a hand-over. Any thread may ask."""

    async def run(self) -> None:
        """Hand over if the application ends."""


class Runtime:
    """A running core. ``committer`` is None for a client.

    Attributes:
        member: the core, of a member only.
        table: the copies that this process's callers read in their own threads, if there are any.
        member_table: the table that the core writes, of a member only.
        has_lost_place: this member is in no ring any more, and is to join again as a new one.
        before_close: runs first when the application closes this process, while it still serves.
        after_failed_start: runs with the error or cancellation of ``start``, before the close.
        on_place_lost: called if the ring has removed this member while it was away.
        on_ring_lost: called if the ring was founded again, and this process follows the new one.
        client: runs the calls of a member that has left (``forwarding``).
        observer: notes slow calls, and samples keys for ``top``.
        keys_error: why a changed key file was rejected; empty if there is no error.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        core: Starting,
        transport: ZeroMQTransport,
        committer: Committer | None,
        describe: Callable[[Runtime], bytes],
    ) -> None:
        self.loop = loop
        self.core = core
        self.state: ProcessState = core.state
        self.committer = committer
        self.read_pool: ReadPool | None = None
        self.background = Background(loop)
        self.closed = False
        self.table: CopyReader | None = None
        self.member_table: MemberCopyTable | None = None
        self.on_place_lost: Callable[[], None] | None = None
        self.on_ring_lost: Callable[[], None] = lambda: None
        self.has_lost_place = False
        self.before_close: BeforeClose | None = None
        self.after_failed_start: Callable[[BaseException], Awaitable[None]] | None = None
        self.keys_error = ""
        self._link_check: LinkCheck | None = None
        self.observer = CallObserver()
        self.client: Runtime | None = None
        self._describe = describe
        self.startup = Startup(loop, core, member=committer is not None, refusal=self._why_refused)
        self.timer = DeadlineTimer(loop, self._tick)
        self.transport = transport
        self.executor = Executor(core, transport, committer, self)
        self.executor.tick_due, self.executor.tick_at = math.inf, self._tick_at
        self.flush, self.latencies = self.executor.flush, self.executor.latencies
        self.calls = Calls(loop, self.state, self.executor, self.flush, self._flush_soon)
        self.on_reply = self.calls.on_reply
        # This continues while the process closes, until its sockets are closed: the core then
        # refuses requests, so that their senders do not wait for an answer.
        self.on_frame = self.executor.on_frame
        self.on_drained: Callable[[], None] = self.flush
        transport.listener = self
        self.state.load.queue_delay.more_waits = transport.has_frames
        if committer is not None:
            self.member = cast("MemberNode", core)
            self.state.peers.link_has_failed = transport.has_failed
            committer.release = self.executor.release
            committer.on_job_done, committer.answers_first = self.flush, True
            committer.change_listener = self.member.state.trees
            committer.watched = self.member.state.store.watched

    @property
    def address(self) -> str:
        """The address that peers use."""
        return self.state.settings.address

    @property
    def node_id(self) -> NodeId:
        return self.state.node_id

    def stored_copy(self, name: bytes) -> bytes | None:
        """A copy that ``table`` lacks, from a member's store. Only the event loop may ask. Under a
        rate limit there is none, so that each call is counted."""
        table = self.member_table and self.member_table.table
        return self.member.read_leases.stored_copy(name) if table and not table.is_limited else None

    @property
    def lost_directory(self) -> str:
        """Why the data directory is not this member's any more; empty while it is."""
        guard = None if self.committer is None else self.committer.guard
        return "" if guard is None else guard.loss

    def is_about_to_serve(self) -> bool:
        """Whether its start waits for nothing but a connection on this host. For any thread."""
        return False

    def when_place_is_lost(self, callback: Callable[[], None]) -> None:
        """Set ``on_place_lost``, and call it if that has happened during the start."""
        self.on_place_lost = callback
        if self.has_lost_place:
            callback()

    async def catch_up(self) -> None:
        """Fetch the topology, if this process may not have heard of a change. A member has."""

    def last_report(self, part: str) -> dict[str, Any] | None:
        """The shared member's last status or metrics reply; None without a shared member."""
        return None

    # --- life -------------------------------------------------------------------------------------

    async def start(self, timeout: float) -> None:
        """Run until the core can serve.

        Raises:
            JoinTimeout: no member admitted this process within ``timeout`` seconds.
            JoinError: a member refused this process, and said why.
        """
        self.begin()
        try:
            await self.startup.wait(timeout)
        except (JoinError, asyncio.CancelledError) as error:
            if self.after_failed_start is not None:
                await self.after_failed_start(error)
            raise

    def begin(self) -> None:
        """``start``, without the wait."""
        self.on_drained = self._on_drained_at_start
        self.background.watch_lag()
        self.executor.perform(self.core.start())
        self.flush()
        SeedLookUps(self.state, self.transport.names, self._on_seed).start(self.background)

    async def close(self) -> None:
        """Stop within ``CLOSE_SECONDS_MAX``, whatever the peers and the disk do."""
        if self.closed:
            return
        self.closed = True
        self.observer.close()
        self._leave_table()
        deadline = self.loop.time() + limits.CLOSE_SECONDS_MAX * 0.75
        self.calls.close()
        if self.client is not None:
            await self.client.close()
        if self.committer is not None and self.startup.done:
            await self._hand_over(deadline)
        self.background.stop()
        # Before the core stops: a tick would write rows behind its clean-shutdown mark.
        self.timer.cancel()
        if self.committer is not None and self.startup.done:
            self.executor.step(e.Stop())
            self.flush()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    await self.committer.wait_idle()
        was_member = self.committer is not None and self.startup.done
        self.startup.abort()
        self.transport.close_sockets()
        await self._in_thread(self._end, deadline)
        if was_member:
            log.info("this member, %s (id %.8s), has closed", self.address, self.node_id.hex())

    async def _hand_over(self, deadline: float) -> None:
        """Let other members take over, for a moment at most."""
        drain = self.member.request_drain
        self.executor.perform(drain.begin())
        self.flush()
        for _ in range(HANDOVER_POLLS):
            if drain.poll_done() or self.loop.time() > deadline:
                return
            await real_time.sleep(HANDOVER_POLL_SECONDS)

    async def _in_thread(self, job: Callable[[], None], deadline: float) -> None:
        """Run a job that may block in a thread of its own, and wait for it until the deadline
        only."""
        try:
            async with asyncio.timeout(max(0.1, deadline - self.loop.time())):
                await in_thread("dynamokv-close", job)
        except TimeoutError:
            log.warning("closing continues in the background: the disk or a peer is slow")

    async def abandon(self) -> None:
        """Close what is left if the event loop ended first: ``asyncio.run`` was over before
        ``aclose``."""
        self.closed = True
        self._leave_table()
        self.calls.drop()
        if self.client is not None:
            await self.client.abandon()
        self.transport.close_sockets()
        await in_thread("dynamokv-close", self._end)

    def _leave_table(self) -> None:
        self.table = None
        if self.member_table is not None:
            self.member_table.close()

    def _end(self) -> None:
        if self.read_pool is not None:
            self.read_pool.close()
        self.transport.end()
        if self.committer is not None:
            self.committer.close()

    # --- what the executor and the transport report -----------------------------------------------

    def on_ready(self) -> None:
        if self.has_links_to_members and self._link_check is None and not self.closed:
            self._link_check = LinkCheck(self)
            self.background.every("link_check", BEAT_SECONDS, self._link_check.beat)
        self.startup.succeed()

    @property
    def has_links_to_members(self) -> bool:
        """A worker has none. It finds out by itself what became of a lost request."""
        return self.committer is not None

    def on_new_ring(self) -> None:
        self.on_ring_lost()

    def on_join_failed(self, reason: int, text: str) -> None:
        """The ring refused this process."""
        is_lost = reason == JoinReason.REPLACED and self.committer is not None
        is_lost = is_lost and self.member.life.rejoins
        was_lost, self.has_lost_place = self.has_lost_place, self.has_lost_place or is_lost
        if is_lost and self.startup.over and self.on_place_lost is not None:
            if not was_lost:
                self.on_place_lost()
        elif not (is_lost and self.startup.done):
            self.startup.fail(reason, text)

    def describe(self) -> bytes:
        """This node's status and metrics, encoded for a client."""
        return self._describe(self)

    def _on_drained_at_start(self) -> None:
        self.startup.recheck()
        if self.startup.over:
            self.on_drained = self.flush
        self.flush()

    def on_link(self, peer: bytes, up: bool) -> None:
        """A link works, or broke."""
        if self.closed:
            return
        self.observer.on_link(peer)
        self.executor.step(e.PeerUp(peer) if up else e.PeerDown(peer))
        if self._link_check is not None:
            self._link_check.on_link(peer, up)
        self.startup.recheck()
        self.flush()

    # --- inside -----------------------------------------------------------------------------------

    async def _why_refused(self) -> str:
        if self.state.ring.topology is not None:
            return ""  # a member that knows its ring may have another site at a seed
        transport = self.transport
        return await why_refused(transport.refused_links(), has_keys=transport.keyring is not None)

    def _on_seed(self, event: e.SeedResolved) -> None:
        if not self.closed:
            self.executor.step(event)
            self.flush()

    def _flush_soon(self) -> None:
        if not self.calls.round_ends:
            self.calls.round_ends = True
            self.loop.call_soon(self._end_round)

    def _end_round(self) -> None:
        self.calls.round_ends = False
        self.calls.end_round()
        self.flush()

    def _tick(self) -> None:
        self.executor.tick_due = math.inf
        due = self.core.next_deadline()
        if due > self.state.clock.monotonic():
            # The deadline that the timer was set for is over: its request was answered in time.
            self._tick_at(due)
            return
        self.executor.step(e.Tick(self.background.loop_lag))
        self.flush()

    def _tick_at(self, due: float) -> None:
        if due < self.executor.tick_due and not self.closed:
            self.executor.tick_due = due
            self.timer.within(due - self.state.clock.monotonic())
