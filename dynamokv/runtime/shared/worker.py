"""The runtime of a worker: a process that sends its calls to the member that its host shares.

A handle with ``shared`` calls ``open_shared``. The worker's ``Host`` runs the member in this
process whenever no other process does. The worker's own protocol *core* stores nothing: it sends
calls to the member, and sees them through when another process takes the member over.

A single blocking call is *direct*: it bypasses the worker's protocol core. In the process that runs
the member, the call goes to the member on the event loop. In other processes it uses a connection
of its own (see ``pool``), on which the calling thread waits.

Rules for direct calls:
    - Only the plain case is handled here: the worker is connected to a member, and that member
      answers. In any other case the core (``protocol.worker``) gets the request, and is told
      whether a member may have applied it.
    - A direct call must not overtake a request that its caller no longer waits for, such as an
      interrupted write. Until the member has read that request, later calls go through the core,
      which sends them after it.
    - Greenlets make no direct calls over connections. They share a thread with the event loop, so
      they would save little. And with thousands of greenlets, it is faster to let the core combine
      their calls into fewer requests.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from dynamokv import limits
from dynamokv.config import NodeConfig
from dynamokv.errors import ClosedError, DataDirLocked, JoinTimeout, Unavailable
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.lost_write import is_lost_put
from dynamokv.protocol.worker import MEMBER, LostRequest, WorkerNode
from dynamokv.runtime.calls.pending import UNDER_WAY
from dynamokv.runtime.inspection.reporter import CallReporter
from dynamokv.runtime.process.direct import DirectRuntime, Unfinished
from dynamokv.runtime.process.loop import NO_HOOKS, Hooks
from dynamokv.runtime.shared.directory import SharedDirectory
from dynamokv.runtime.shared.host import POLL_SECONDS, Host
from dynamokv.runtime.shared.leaving import SharedExit
from dynamokv.runtime.shared.pool import NO_REPLY, NOT_SENT, UnixPool
from dynamokv.runtime.shared.settings import differences, is_fixed, refuse_lower_durability
from dynamokv.runtime.shared.table_link import TableLink
from dynamokv.runtime.shared.unix_stream import REQUESTS
from dynamokv.runtime.shutdown import hand_over
from dynamokv.runtime.startup.client import worker_state
from dynamokv.runtime.startup.member import compare
from dynamokv.runtime.system import forked
from dynamokv.runtime.threads.blocking_jobs import in_thread
from dynamokv.runtime.threads.greenlets import is_patched
from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.transport import links
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.types import NodeId, RateLimit
from dynamokv.util import resources
from dynamokv.util.interrupts import ignoring
from dynamokv.util.logs import get_logger
from dynamokv.util.real_time import monotonic
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes

log = get_logger("dynamokv.runtime")

ASK_MS: Final = 2000
"""Timeout of a request for the member's status."""

REPORT_SECONDS: Final = 1.0
"""Interval at which the member's status is fetched for a handle whose ``status()`` must not
wait."""

HAND_OVER_POLL_SECONDS: Final = 0.05
"""Interval of the polls whether the member has moved to its fixed address."""

ABSENT_SECONDS: Final = 15
"""A worker gives a hand-over up when the member has been gone for this long."""

REQUEST_BYTES_MAX: Final = 64 * limits.KiB
"""A larger request might not fit into the buffer of a connection at once."""

LOCAL: Final = -1
"""The *ticket*, or number, of a call that has gone straight to the member in this process, past the
core."""


@dataclass(slots=True)
class Unanswered(Unfinished):
    """A request that a member may have applied. It was sent at ``began`` by the monotonic clock,
    and at ``began_ms`` by the wall clock."""

    began: float = 0.0
    began_ms: int = 0


class WorkerRuntime(DirectRuntime):
    """A running worker.

    Attributes:
        host: runs the member when no other process does. Only then is ``host.workers`` set: the
            member's server for the calls of all workers.
        document: the member's last status reply.
        before_close: the handle runs this step before ``close``. The step lets the member *hand
            over*, which is to give its data to the other members, if the application ends with this
            process.
        table: the member's read table, in shared memory. ``_table_link`` fetches and sets it.
    """

    core: WorkerNode
    checks_links = False  # its core finds out by itself what became of a lost request

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        core: WorkerNode,
        transport: ZeroMQTransport,
        hooks: Hooks,
        *,
        config: NodeConfig,
        directory: SharedDirectory,
        host: Host,
    ) -> None:
        super().__init__(
            loop,
            core,
            transport,
            hooks,
            partial(CallReporter, members=lambda: [MEMBER] if core.linked else []),
        )
        self.host = host
        self._config = config
        self._directory = directory
        self.before_close = SharedExit(self, directory) if directory.may_hand_over else None
        self.document: dict[str, Any] = {}
        self._asking: asyncio.Task[None] | None = None
        self._next_report: asyncio.TimerHandle | None = None
        # Rate limits that this process has changed, by their bucket and whether they are for each
        # client. They are sent again whenever another process takes the member over.
        self._limits: dict[tuple[str, str], m.ManageRequest] = {}
        self._limit_sent: asyncio.Future[Any] | None = None  # the answer to the latest change
        self._path = path = directory.direct_socket
        self._pool = UnixPool(loop, path, self._member_feature_level)
        self._table_link = TableLink(loop, path, partial(setattr, self, "table"))
        # Interrupted calls that the core has not heard of yet.
        self._interrupted: set[ThreadFuture] = set()
        # The calls that have gone straight to the member in this process: each request, and when it
        # began by the monotonic and by the wall clock.
        self._local: dict[ThreadFuture, tuple[Any, float, int]] = {}

    @property
    def address(self) -> str:
        topology = self.state.ring.topology
        member = topology.member(self.core.member) if topology is not None else None
        return "" if member is None else member.address

    @property
    def node_id(self) -> NodeId:
        return self.core.member

    def _member_feature_level(self) -> int:
        """The member's protocol version; 0 while it is unknown."""
        return self.state.features.levels.get(MEMBER, 0)

    # --- starting ---------------------------------------------------------------------------------

    def is_about_to_serve(self) -> bool:
        """Whether some process runs the member, so that this start only has to connect to it."""
        return self.host.is_served()

    async def _finish_start(self, timeout: float) -> None:
        """Compare the settings of this process with those of the ring and of the member."""
        compare(self._config, self.state.ring.topology)
        await self.refresh()
        # ``is_fixed``: the port is not random. A process that ``attaches`` never runs the member.
        if is_fixed(self._config.address) and not self._directory.attaches:
            await _until_at_fixed_address(self, timeout)
        # The directory's settings are those with which this process would run the member.
        refuse_lower_durability(self._directory.config, self.document.get("settings", {}))
        _warn_of_differences(self._directory, self)

    async def _after_failed_start(self, error: BaseException) -> None:
        await self.host.after_failed_start(error)

    def _poll(self) -> None:
        """Also serve the member, if this process runs it: all workers of the host wait for it."""
        member = self.host.member
        workers = self.host.workers
        if member is not None and workers is not None:
            workers.drain()
            member.handle_due()
            workers.drain()  # which also sends the answers
        super()._poll()

    # --- managing the member ----------------------------------------------------------------------

    async def refresh(self) -> None:
        """Fetch the member's status and metrics."""
        future: asyncio.Future[Any] = self.loop.create_future()
        Context().run(self.calls.submit, m.StatusRequest(id=0, version=0, budget_ms=ASK_MS), future)
        reply = await future
        if type(reply) is m.StatusReply:
            self.document = codec.decode(reply.document)
        elif self.document:
            # No status came, so keep the last one, but mark it as unwell. ``ready_at`` and
            # ``healthy_at`` list the consistency levels at which the member is ready, or healthy.
            lost = {"healthy": False, "ready": False, "not_ready_because": reply.detail}
            status = {**self.document["status"], **lost, "ready_at": []}
            self.document = {**self.document, "status": status, "healthy_at": []}

    async def catch_up(self, *, waits: bool = True) -> None:
        """Fetch the topology now, because the member announces changes only at its next poll. With
        ``waits``, also wait for a member that is moving to another process."""
        if self.core.linked:  # a new link fetches it anyway
            self.executor.perform([self.core.ask_topology()])
        with suppress(TimeoutError):
            brief_seconds = POLL_SECONDS if self.core.linked else 0
            async with asyncio.timeout(None if waits else brief_seconds):
                await self.refresh()  # answered after the request for the topology

    def needs_hand_over(self, *, permanently: bool) -> bool:
        """Whether ``drain`` has something to do, as far as this process knows."""
        return hand_over.is_needed(self.host.member or self, permanently=permanently)

    async def drain(
        self, *, permanently: bool, is_guess: hand_over.IsGuess = lambda: False
    ) -> bool:
        """Let the member give its data to the others, in whichever process it runs. Returns whether
        the ring can go on without it. ``permanently``: the member leaves, and does not only step
        aside. ``is_guess`` says whether the application may go on after all; by default, no."""
        await self.catch_up()
        call = asyncio.create_task(
            hand_over.hand_over(self, permanently=permanently, is_guess=is_guess)
        )
        absent_seconds = 0
        try:
            while absent_seconds < ABSENT_SECONDS:
                await asyncio.wait([call], timeout=1)
                if call.done():
                    return call.result()
                absent_seconds = 0 if self.core.linked else absent_seconds + 1
            log.warning("the member cannot hand over: %s", self.host.why_absent())
            return False
        finally:
            call.cancel()

    def change_limit(self, limit: RateLimit | None, bucket: str | None, each_client: bool) -> None:
        """Let the member change a rate limit."""
        scope = bucket or "", "each" if each_client else ""
        # For this action, the field ``members`` carries three texts: the limit, the bucket, and
        # whether the limit is for each client. An empty text stands for None or False.
        change = [str(limit or ""), *scope]
        request = m.ManageRequest(
            id=0, version=0, budget_ms=ASK_MS, action=m.Management.LIMIT, members=change
        )
        self._limits[scope] = request
        self._send_limit(request)

    def _send_limit(self, request: m.ManageRequest) -> None:
        # A hit in the read table would bypass the new limit. So stop using the table until the
        # member has answered.
        self._leave_table()
        self._limit_sent = sent = self.loop.create_future()
        sent.add_done_callback(self._on_limit_answered)
        self.calls.manage(request, sent)

    def _on_limit_answered(self, sent: asyncio.Future[Any]) -> None:
        if sent is self._limit_sent:
            self.fetch_table()

    def last_report(self, part: str) -> dict[str, Any] | None:
        """The "status" or "metrics" in the member's last reply, for a handle that cannot wait.
        This also begins to fetch a newer one."""
        self._refresh_soon()
        if not self.document:
            raise Unavailable(
                needed=1, got=0, detail="this host's member has not reported its status yet"
            )
        report: dict[str, Any] = self.document[part]
        return report

    def keep_reports_current(self) -> None:
        """Refresh from now on, so that ``last_report`` is recent also after an idle time."""
        if not self.closed:
            self._refresh_soon()
            self._next_report = self.loop.call_later(REPORT_SECONDS, self.keep_reports_current)

    def _refresh_soon(self) -> None:
        if self._asking is None or self._asking.done():
            self._asking = self.loop.create_task(self.refresh(), context=Context())

    # --- closing ----------------------------------------------------------------------------------

    async def close(self) -> None:
        """Close the worker first, so that its last calls are answered."""
        if not self.closed:
            for pending in (self._asking, self._next_report):
                if pending is not None:
                    pending.cancel()
            self._end_direct_calls()
            await super().close()
            await self.host.close()

    async def abandon(self) -> None:
        """Close what is left after the event loop has ended."""
        self._end_direct_calls()
        await super().abandon()
        await self.host.abandon()

    def _end_direct_calls(self) -> None:
        self._pool.close()
        while self._local:
            future, _ = self._local.popitem()
            future.set_exception(ClosedError(UNDER_WAY))

    # --- direct calls, on the calling thread ------------------------------------------------------

    def call_directly(self, request: Any) -> Any:
        """Try a blocking call on its own thread. Returns the reply, or an ``Unfinished``, which the
        handle passes to ``resume`` on the loop."""
        if (
            self.host.workers is not None  # the member runs in this process
            or type(request) not in REQUESTS
            or self._interrupted
            or not self.core.may_be_bypassed  # see the rules above
            or message_bytes(request) > REQUEST_BYTES_MAX
            or is_patched()  # threads are greenlets
        ):
            return Unfinished(request)
        started = monotonic()
        began_ms = self.state.clock.wall_ms()
        reply = self._pool.exchange(request, started + request.budget_ms / 1000)
        if reply is NOT_SENT:
            return Unfinished(request)
        if reply is NO_REPLY:
            return _unanswered(request, started, began_ms)
        if is_refusal(reply):
            return _refused(request, started)
        # If the reply to a put is lost, the core reads the key's record to see whether the put was
        # applied. It needs the receipts of answered puts to tell those from the lost one.
        # ``is_lost_put`` is true if the put's coordinator shut down before it answered.
        if type(reply) is m.PutDone:
            self.core.note_receipt(reply)
        elif type(reply) is m.Failed and is_lost_put(request, reply):
            return _unanswered(request, started, began_ms)
        if getattr(reply, "epoch", 0) > self.state.ring.epoch:
            with ignoring(RuntimeError):  # the loop is closed
                self.loop.call_soon_threadsafe(self._ask_topology, context=Context())
        return reply

    def note_interrupt(self, futures: list[ThreadFuture]) -> None:
        """A signal has ended a thread's wait for these calls. Until ``forget`` has told the core of
        that, no new call uses the pool, because it could overtake the interrupted ones."""
        self._interrupted.update(futures)

    # --- direct calls, on the loop ----------------------------------------------------------------

    def resume(self, unfinished: Unfinished, future: ThreadFuture) -> None:
        """Continue a request that ``call_directly`` has not finished; ``future`` gets its reply.
        The request goes straight to the member if the member runs in this process and the core may
        be bypassed. Otherwise it goes through the core."""
        request = unfinished.request
        if isinstance(unfinished, Unanswered):
            self._give_lost(unfinished, future)
        elif self.closed or type(request) not in REQUESTS or not self.core.may_be_bypassed:
            super().resume(unfinished, future)
        elif (server := self.host.workers) is not None:
            self._local[future] = (request, monotonic(), self.state.clock.wall_ms())
            future.ticket = LOCAL
            server.serve(request, partial(self._on_local_reply, future))
        else:
            super().resume(unfinished, future)
            if not is_patched():
                self._pool.grow()  # opens a connection, so that a later call can go directly

    def forget(self, futures: list[ThreadFuture]) -> None:
        super().forget(futures)
        for future in futures:
            self._local.pop(future, None)
        self._interrupted.difference_update(futures)

    def on_link(self, peer: bytes, up: bool) -> None:
        """The connection to the member has come up or gone down. The member behind a new connection
        may belong to another ring."""
        if up:
            self.executor.forget_ring()  # drops the ring's tag, which frames carry
        super().on_link(peer, up)
        if self.closed:
            return
        self._pool.close()
        self._pool = UnixPool(self.loop, self._path, self._member_feature_level)
        if up:
            self.fetch_table()
            for request in self._limits.values():
                self._send_limit(request)
        else:
            self._table_link.stop()
            lost = self._local
            self._local = {}
            for future, call in lost.items():
                self._give_lost(_unanswered(*call), future)

    def fetch_table(self) -> None:
        """Get the read table of the present member. Until then, reads go to the member."""
        self._leave_table()
        if not self.closed:
            self._table_link.fetch()

    def _leave_table(self) -> None:
        super()._leave_table()
        self._table_link.stop()

    def _on_local_reply(self, future: ThreadFuture, reply: Any) -> None:
        """Handle a reply of the member in this process, as ``call_directly`` handles the reply of a
        member in another process."""
        call = self._local.pop(future, None)
        if call is None:
            return
        if is_refusal(reply):
            request, started, _ = call
            super().resume(_refused(request, started), future)
            return
        if type(reply) is m.PutDone:
            self.core.note_receipt(reply)
        elif type(reply) is m.Failed and is_lost_put(call[0], reply):
            self._give_lost(_unanswered(*call), future)
            return
        future.set_result(reply)
        if getattr(reply, "epoch", 0) > self.state.ring.epoch:
            self._ask_topology()

    def _give_lost(self, unanswered: Unanswered, future: ThreadFuture) -> None:
        """Let the core find out what became of a request that may have been applied."""
        # ``expect`` registers the future without a request. After the close it fails the future,
        # and returns 0.
        if ticket := self.calls.expect(future):
            future.ticket = ticket
            lost = LostRequest(unanswered.request, unanswered.began, unanswered.began_ms)
            self.executor.step(e.Request(ticket, lost))
            self.flush()

    def _ask_topology(self) -> None:
        if not self.closed:
            self.executor.perform([self.core.ask_topology()])
            self.flush()


def is_refusal(reply: Any) -> bool:
    """Whether the member has done nothing, because it closes, or the keys have other owners."""
    kind = type(reply)
    return kind is m.Refused or (kind is m.Failed and reply.code == m.FailedCode.REGROUP)


def _refused(request: Any, started: float) -> Unfinished:
    return Unfinished(request._replace(budget_ms=max(1, _left_ms(request, started))))


def _unanswered(request: Any, started: float, began_ms: int) -> Unanswered:
    left = request._replace(budget_ms=_left_ms(request, started))
    return Unanswered(left, is_sent=True, began=started, began_ms=began_ms)


def _left_ms(request: Any, started: float) -> int:
    budget_ms: int = request.budget_ms
    return max(0, budget_ms - round((monotonic() - started) * 1000))


async def open_shared(config: NodeConfig, timeout: float, hooks: Hooks = NO_HOOKS) -> WorkerRuntime:
    """A worker of the shared member, which this process runs if no other one does.

    Raises:
        JoinError, StorageError, ConfigError: as for ``open_node``.
    """
    directory = await in_thread(
        "dynamokv-directory", lambda: SharedDirectory(config), SharedDirectory.leave
    )
    loop = asyncio.get_running_loop()
    host = Host(directory, timeout)
    try:
        with resources.explained():
            # Fail early if too few file descriptors are free. The event loop already has its own.
            resources.require(resources.START - resources.LOOP)
            with suppress(DataDirLocked):
                await host.run_if_free()
            core = WorkerNode(
                worker_state(config), f"{links.LOCAL}{directory.socket}", host.wake, host.why_absent
            )
            transport = ZeroMQTransport(loop)
            forked.watch(transport)  # forked children drop its sockets
            worker = WorkerRuntime(
                loop, core, transport, hooks, config=config, directory=directory, host=host
            )
            host.follow()  # keeps polling whether this process has to run the member
            await worker.start(timeout, host.progress)
            return worker
    except BaseException:
        await host.close()
        raise


async def _until_at_fixed_address(worker: WorkerRuntime, timeout: float) -> None:
    """Wait until the member listens at a fixed address. A process that runs it at a random port
    gives it up to a process whose settings name a fixed address, such as this one."""
    deadline = worker.loop.time() + timeout
    while "settings" in worker.document and not is_fixed(worker.document["settings"]["address"]):
        if worker.host.failure is not None:
            raise worker.host.failure
        if worker.loop.time() > deadline:
            raise JoinTimeout(
                f"this process was not ready within {timeout} s: {worker.host.why_absent()}"
            )
        await asyncio.sleep(HAND_OVER_POLL_SECONDS)
        await worker.refresh()


def _warn_of_differences(directory: SharedDirectory, worker: WorkerRuntime) -> None:
    config = directory.config
    running = worker.document.get("settings", {})  # absent if the member has not answered
    if differing := differences(config, running):
        cure = (
            "The member's settings apply, except that each process uses its own serializer"
            if directory.attaches
            else (
                "This process's settings apply once it runs the member. If it never should, like "
                "a shell or a cron job, pass shared='attach'"
            )
        )
        log.warning(
            "the shared member %s runs with other settings than those of this process: %s. %s",
            directory,
            "; ".join(differing),
            cure,
        )
