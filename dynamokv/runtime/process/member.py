"""The runtime of a member: a process that stores a share of the ring's data.

``startup/member.py`` opens the parts, and builds it. To the sockets and timers of every ``Runtime``
it adds a store, and handles three events in a member's life:

- It closes. It first finishes its requests, and marks its store as shut down cleanly.
- It loses its place in the ring. It then asks for a *successor*: a new member in the same process.
- It leaves the ring while its application goes on. It then forwards all local calls to a client.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, Protocol

from dynamokv.errors import DynamoKVError
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.node import MemberNode
from dynamokv.runtime.calls.observer import CallObserver
from dynamokv.runtime.cold_reads.read_pool import ReadPool
from dynamokv.runtime.commits.commit_queue import lacks_space
from dynamokv.runtime.commits.committer import Committer
from dynamokv.runtime.commits.snapshots import Snapshots
from dynamokv.runtime.process.key_files import ProcessKeys
from dynamokv.runtime.process.loop import BeforeClose, Hooks, Runtime, log
from dynamokv.runtime.read_table.files import MemberReadTable
from dynamokv.runtime.waiting.line import WaitingLine
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.util import real_time
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire import messages as m

DRAIN_POLLS: Final = 200
DRAIN_POLL_SECONDS: Final = 0.005
"""On close, poll for unfinished requests this many times, at this interval."""


class StopPolicy(BeforeClose, Protocol):
    """Decides whether a member that stops gives its data and its vote to the others."""

    async def after_failed_start(self, error: BaseException) -> None:
        """The join has failed or was cancelled, but the ring may count on this member already."""


class MemberRuntime(Runtime):
    """A running member. A part that needs the runtime itself is passed as a function of it.

    ``core`` is the protocol, which does no I/O. The base class has the ``executor``, which passes
    events to the core and carries out the *effects* that the core returns. Messages and writes are
    only queued until ``flush``.

    Args:
        committer: writes to the store, on a thread of its own.
        read_pool: the threads that read rows from the disk.
        member_table: holds the *read table*, where the core puts the records that callers may read
            without a request. Its ``table`` is None if this member holds no read leases.
        describe: encodes the status and the metrics.
        make_stop: makes its ``StopPolicy``; None if it has nothing to give to the others.
        make_client: starts a client of the same ring, for the calls after it has left.

    Attributes:
        needs_successor: done once this member cannot go on. Whoever opened it waits for that,
            closes it, and opens a new one.
    """

    core: MemberNode
    peers_link_back = True  # the start also waits until each peer has connected to this process

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        core: MemberNode,
        transport: ZeroMQTransport,
        hooks: Hooks,
        *,
        keys: ProcessKeys | None,
        committer: Committer,
        read_pool: ReadPool,
        member_table: MemberReadTable,
        describe: Callable[[MemberRuntime], bytes],
        make_observer: Callable[[MemberRuntime], CallObserver],
        make_stop: Callable[[MemberRuntime], StopPolicy | None],
        make_client: Callable[[MemberRuntime], Runtime],
    ) -> None:
        table = member_table.table and member_table.table.reader()
        super().__init__(loop, core, transport, hooks, make_observer, keys, table, committer)
        self.committer = committer
        self._read_pool = read_pool
        self.member_table = member_table
        self._describe = describe
        self._make_client = make_client
        self._client: Runtime | None = None
        self._has_ended = False
        self.needs_successor: asyncio.Future[None] = loop.create_future()
        # A finished write releases the answers that waited for it, and updates the Merkle trees.
        committer.release = self.executor.release
        committer.on_job_done = self._after_job
        # ``flush`` sends those answers before the trees are updated.
        committer.answers_first = True
        committer.change_listener = core.state.trees
        committer.watched = core.state.store.watched  # keys whose writes it reports to watches
        core.state.peers.link_has_failed = transport.has_failed
        core.fault_reports.runtime_fault = self._own_fault
        # After it has left the ring, the core returns this process's calls as ``Forward`` effects.
        core.forwards = True
        self.executor.handle(e.Forward, self._forward)
        self.line = WaitingLine(core.state, self.executor, self._later)
        self.snapshots = Snapshots(core.state, committer, self.executor.answer, self._later)
        self.before_close = self._stop = make_stop(self)

    def _later(self, seconds: float, action: Callable[[], None]) -> None:
        def run() -> None:
            if not self.closed:
                action()
                self.flush()

        self.loop.call_later(seconds, run)

    def _after_job(self) -> None:
        """A job of the committer has ended. ``after_io`` sends what has followed from it. Under
        load, it holds that back until the end of the loop's round, and sets ``_held_since``."""
        self.after_io()
        if self._held_since is not None:
            self.committer.commit()  # The Merkle trees must be current before the next event.

    def _poll(self) -> None:
        """Handle the finished writes, reads and frames that the loop would report in its next
        round."""
        self.committer.poll()
        self._read_pool.poll()
        super()._poll()

    def describe(self) -> bytes:
        return self._describe(self)

    def stored_copy(self, name: bytes) -> bytes | None:
        """A record that the read table lacks, from the store, if read leases guarantee that it is
        current. None if the caller has to make a request."""
        table = self.member_table.table
        # Under a rate limit each read has to be a request, so that it is counted.
        if table is None or table.is_limited:
            return None
        try:
            return self.core.read_leases.local.stored_copy(name)
        except Exception as error:  # a foreign engine may raise anything; the request reports it
            raise_interrupt(error)
            return None

    @property
    def lost_directory(self) -> str:
        """Why the data directory is not this member's any more; empty while it is."""
        return "" if self.committer.guard is None else self.committer.guard.loss

    def _own_fault(self) -> str:
        """The fault to report to the other members; empty if there is none. They hear of a lack of
        space in other ways."""
        if (error := self.lost_directory or self.committer.last_error) and not lacks_space(error):
            return "has a disk error"
        return "" if self.background.healthy else "has a background job that fails"

    # --- joining, and losing its place ------------------------------------------------------------

    def progress(self) -> object:
        """The rows that it has fetched, the partitions that it owns, and its transfers' steps. Each
        change of these restarts the timeout of the start."""
        owned = sum(self.node_id in owners for owners in self.state.ring.owners)
        fetched = self.state.counters["repaired_by_exchange_fetched"]
        return fetched, owned, self.core.life.transfers.steps

    async def _after_failed_start(self, error: BaseException) -> None:
        if self._stop is not None:
            await self._stop.after_failed_start(error)

    def on_join_failed(self, reason: int, text: str) -> None:
        # The ring has removed it while it was away, and its settings let it join again.
        if reason == m.JoinReason.REPLACED and self.core.life.rejoins:
            self.ask_for_successor()
            if self.startup.done:
                return  # nobody waits for the start any more, and the successor joins anew
        super().on_join_failed(reason, text)

    def ask_for_successor(self) -> None:
        """Give this member up, so that a new one replaces it. That happens if it has lost its place
        in the ring or its directory. It also happens if it has left the ring because its host was
        about to stop, and the host has kept running."""
        if not self.needs_successor.done():
            self.before_close = None  # it has nothing left to give to the others
            self.needs_successor.set_result(None)

    # --- after it has left ------------------------------------------------------------------------

    def _forward(self, call: e.Forward) -> None:
        """Pass a call to this process's client. The client is created at the first such call,
        because most members never need it."""
        reply: asyncio.Future[Any] = self.loop.create_future()
        reply.add_done_callback(partial(self._on_forwarded, call.ticket))
        try:
            client = self._client = self._client or self._make_client(self)
        except DynamoKVError as error:
            reply.set_result(m.Failed.because(0, m.FailedCode.UNAVAILABLE, str(error)))
            return
        # ``expect`` numbers the call, so that its answer finds ``reply``. It returns 0 if the
        # client is closed.
        if ticket := client.calls.expect(reply):
            client.executor.request(ticket, call.request)
            client.flush()

    def _on_forwarded(self, ticket: int, reply: asyncio.Future[Any]) -> None:
        """Pass the client's reply to the call with this number."""
        if reply.exception() is not None or self.closed:
            return  # the close has failed this call already
        theirs = self._client.state.ring.topology if self._client else None
        ours = self.state.ring.topology
        # Only the client hears of changes now, but callers group their keys by this member's
        # topology. So copy a newer topology from the client.
        if theirs and ours and theirs.epoch > ours.epoch and theirs.cluster_id == ours.cluster_id:
            self.core.state.adopt(theirs)
        self.on_reply(ticket, reply.result()._replace(id=ticket))
        self.flush()

    # --- closing ----------------------------------------------------------------------------------

    async def _shut_down(self, deadline: float) -> None:
        self.snapshots.close()
        if self._client is not None:
            await self._client.close()
        if not self.startup.done:  # it has never served, so it has nothing to finish
            return await super()._shut_down(deadline)
        # Refuse new requests, and give those under way a moment to finish.
        self.executor.perform(self.core.request_drain.begin())
        self.flush()
        for _ in range(DRAIN_POLLS):
            if self.core.request_drain.poll_done() or self.loop.time() > deadline:
                break
            await real_time.sleep(DRAIN_POLL_SECONDS)
        # ``Stop`` writes the mark of a clean shutdown. No timer may write rows after that mark.
        self._stop_timers()
        self.executor.step(e.Stop())
        self.flush()
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                await self.committer.wait_idle()
        await super()._shut_down(deadline)
        log.info("this member, %s (id %.8s), has closed", self.address, self.node_id.hex())

    async def abandon(self) -> None:
        """Close sockets and threads from another loop, because its own ended before ``close``."""
        await super().abandon()
        if self._client is not None:
            await self._client.abandon()

    def _leave_table(self) -> None:
        """Close the read table, so that each further read is a request."""
        super()._leave_table()
        self.member_table.close()

    def _end_threads(self) -> None:
        try:
            self._read_pool.close()
            super()._end_threads()
            self.committer.close()
        finally:
            self._has_ended = True

    @property
    def is_closing(self) -> bool:
        """Whether ``close`` was called, and the store is still open. On a slow disk, that lasts
        longer than the call."""
        return self.closed and not self._has_ended
