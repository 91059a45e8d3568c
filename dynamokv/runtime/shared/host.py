"""A member that several processes of a host share: one of them runs it, and all are its workers.

Rules:
    - Each process is a worker, also the one that runs the member. So nothing changes for its calls
      when another process takes over.
    - Whenever no process runs the member, the first process that notices starts it, under the same
      identity, with the same data. A process that attaches never does: its calls wait for another
      one.
    - A process that closes lets the member answer what it has begun, and closes it completely
      before another one may open it.
    - A process that opens waits for as long as the member copies its share, and otherwise no longer
      than its timeout. The error says what it found.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Any, Final

from dynamokv.config import NodeConfig
from dynamokv.errors import DataDirLocked, DynamoKVError, JoinTimeout, StorageError
from dynamokv.protocol.membership.phase import Phase
from dynamokv.protocol.worker import MEMBER, WorkerNode
from dynamokv.runtime.inspection.reporter import CallReporter
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.process.readiness import arrived
from dynamokv.runtime.shared.direct_worker import DirectWorker
from dynamokv.runtime.shared.directory import DATA_DIR_BYTES_MAX, SOCKET, SharedDirectory, Start
from dynamokv.runtime.shared.leaving import SharedExit, SharedStop
from dynamokv.runtime.shared.server import Workers
from dynamokv.runtime.shared.settings import differences, is_fixed
from dynamokv.runtime.shutdown import hand_over, leaving, stopping
from dynamokv.runtime.startup.client import client_state
from dynamokv.runtime.startup.member import compare, open_node
from dynamokv.runtime.system import forked
from dynamokv.runtime.threads.thread import in_thread
from dynamokv.transport.links import LOCAL
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.types import NodeId, RateLimit
from dynamokv.util import resources
from dynamokv.util.beats import next_beat
from dynamokv.util.logs import get_logger
from dynamokv.wire import codec
from dynamokv.wire import messages as m

log = get_logger("dynamokv.runtime")

POLL_SECONDS: Final = 0.25
"""Interval of the polls whether another process still runs the member."""

ASK_MS: Final = 2000
"""Timeout of a request for the member's status."""

REPORT_SECONDS: Final = 1.0
"""Interval at which a process whose ``status()`` cannot wait fetches the member's."""

HAND_OVER_POLL_SECONDS: Final = 0.05
"""Interval of the polls whether the member has moved to its fixed address."""

PAUSE_SECONDS: Final = 1.0
"""Time between two attempts to run the member after one has failed."""

ABSENT_SECONDS: Final = 15
"""A worker gives a hand-over up when the member has been gone for this long."""


class Host:
    """Runs the shared member in this process whenever no other process does.

    Attributes:
        member: the member, while this process runs it.
        workers: its local server.
        failure: why this process could not run it, at its last attempt.
    """

    def __init__(self, directory: SharedDirectory, timeout: float) -> None:
        self.member: Runtime | None = None
        self._directory = directory
        self._timeout = timeout
        self.workers: Workers | None = None
        self.failure: DynamoKVError | None = None
        self._progress = ""
        self._stop: SharedStop | None = None
        # When a member that has handed over starts again, if its host has not stopped by then.
        self._returns_at: float | None = None
        self._wake = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._ending: asyncio.Task[None] | None = None
        self._stepping_aside: asyncio.Task[bool] | None = None
        # While the member is opened or closed.
        self._changing = asyncio.Lock()

    def wake(self) -> None:
        """The member may be gone: poll at once."""
        self._wake.set()

    def follow(self) -> None:
        """Keep polling until ``close``."""
        self._task = asyncio.create_task(self._follow())

    async def run_if_free(self) -> bool:
        """Run the member, unless another process does. Returns whether this process runs it.

        Raises:
            DynamoKVError: it cannot be opened.
        """
        directory = self._directory
        async with self._changing:
            if self.member is not None:
                return True
            if not directory.take():
                return False
            try:
                await self._run_member(directory)
            except BaseException:
                directory.give_back()
                raise
        return True

    async def _run_member(self, directory: SharedDirectory) -> None:
        directory.publish(Start("", "it is opening its store"))
        follows_kill = directory.has_socket()
        if not directory.is_open():
            with suppress(OSError):
                directory.socket.unlink()
        member = await open_node(
            directory.config,
            self._timeout,
            in_memory=directory.in_memory,
            follows_kill=follows_kill,
            on_built=self._on_built,
        )
        try:
            directory.find_socket()
            self.workers = Workers(member, directory)
        except BaseException:
            await member.close()
            raise
        directory.publish(None)
        member.when_place_is_lost(self._on_place_lost)
        self.member = member
        if directory.drained.is_stop_due() and not directory.config.leave_on_exit:
            self._stepping_aside = asyncio.create_task(hand_over.hand_over(member, for_good=False))

    def _on_built(self, member: Runtime) -> None:
        self._publish_progress(member)
        life = member.member.life
        stored = life.stored_topology
        directory, self._returns_at = self._directory, None
        if directory.may_hand_over:
            self._stop = SharedStop(member, directory)
        if stored is None or stored.member(member.node_id):
            return
        mark = directory.drained
        if seconds := mark.seconds if self._is_stop_due() else mark.seconds_left():
            self._returns_at = time.monotonic() + seconds
        if seconds or directory.has_left():
            life.phase = Phase.LEFT
            member.on_ready()

    def _is_stop_due(self) -> bool:
        return leaving.is_stop_due(self._directory.program)

    def _note_leaving(self) -> None:
        """Pass on the knowledge that the member has left or is drained, from process to process."""
        directory, workers = self._directory, self.workers
        if workers is not None:
            workers.announce_topology()
        if workers is not None and workers.hand_overs:
            self._returns_at = time.monotonic() + directory.drained.seconds
            workers.hand_overs = [answer for answer in workers.hand_overs if not answer.done()]
            if workers.hand_overs:
                directory.drained.renew()
        has_left = self.member is not None and self.member.member.life.phase is Phase.LEFT
        if has_left and self._stop is not None and self._stop.returns_at is not None:
            self._returns_at = self._stop.returns_at
        with suppress(StorageError):  # its directory may be deleted by then
            directory.has_left(knows=has_left and self._returns_at is None)

    def _publish_progress(self, member: Runtime) -> None:
        """Publish the progress to the other processes whenever the start polls it."""
        copied = member.startup.progress
        last, changed_at = copied(), ""

        def progress() -> object:
            nonlocal last, changed_at
            if last != (last := copied()):
                changed_at = str(time.monotonic_ns())
            self._directory.publish(Start(changed_at, member.core.why_not_ready()))
            return last

        member.startup.progress = progress

    def progress(self) -> str:
        """Differs whenever the member has copied more of its share, in whichever process."""
        start = self._directory.start()
        if start is not None and start.progress:
            self._progress = start.progress
        return self._progress

    def is_served(self) -> bool:
        """Whether some process runs the member, and has finished its start."""
        directory = self._directory
        return directory.is_taken() and directory.start() is None and directory.has_socket()

    def why_absent(self) -> str:
        """Why no member answers, and what to do about it."""
        directory = self._directory
        member = f"the shared member {directory}"
        if not directory.is_taken():
            if directory.attaches:
                return (
                    f"no process runs {member}: start the application that opens it with "
                    "shared=True, or 'python -m dynamokv member --shared'. With shared='attach', "
                    "this process never runs it"
                )
            return f"no process runs {member}: {self.failure or 'another one is taking over'}"
        if (start := directory.start()) is not None:
            before = f"; the last attempt failed: {self.failure}" if self.failure else ""
            return f"{member} is still starting: {start.waits_for}{before}"
        if directory.has_socket():
            return (
                f"{member} does not answer at {directory.socket}: the process that runs it has "
                "only just started it, is stopping, is frozen, or is on another host. If the "
                "directory was replaced by a copy, restart that process"
            )
        text = f"a process runs {member}, and this one cannot see its socket {directory.socket}"
        if directory.socket.name == SOCKET:
            return text
        return (
            f"{text}: give both the same /tmp (no PrivateTmp), or use a data_dir of at most "
            f"{DATA_DIR_BYTES_MAX} bytes, which then holds the socket"
        )

    async def _follow(self) -> None:
        stopping.is_retried.set(lambda: True)
        while True:
            pause = POLL_SECONDS
            try:
                await self._poll()
                self.failure = None
            except DynamoKVError as error:
                pause, self.failure = PAUSE_SECONDS, error
                log.warning("the shared member cannot be opened, and will be retried: %s", error)
            except Exception:  # an internal error must not end the watch
                pause = PAUSE_SECONDS
                log.exception("internal error at the shared member; please report it")
            self._wake.clear()
            with suppress(TimeoutError):
                now = asyncio.get_running_loop().time()
                async with asyncio.timeout_at(next_beat(now + pause / 2, pause)):
                    await self._wake.wait()

    async def _poll(self) -> None:
        directory = self._directory
        self._note_leaving()
        directory.note_stop(is_due=(is_stop_due := self._is_stop_due()))
        if not directory.renew_locks():
            return
        if self.member is None:
            if await directory.is_vacant() and await self.run_if_free():
                log.info("this process runs the shared member now")
        elif directory.must_yield() and not self.member.lost_directory:
            log.info("a server, or a process with a fixed address, takes over the shared member")
            await self._give_up()
        elif self._returns_at and time.monotonic() > self._returns_at and not is_stop_due:
            log.warning(leaving.RETURNS)
            directory.drained.clear()
            await self._give_up()
        elif self.workers and not self._changing.locked():
            if not directory.has_socket():
                directory.find_socket()  # a cleaner of /tmp has deleted it, and perhaps its folder
                self.workers.bind_again()
            if not self.workers.direct.is_visible():
                self.workers.direct.bind_again()

    async def _give_up(self) -> None:
        self._ending = asyncio.create_task(self._end_and_give_back(wipe=False))
        await asyncio.shield(self._ending)

    def _on_place_lost(self) -> None:
        """The member has lost its place or its directory. The next one joins under a new id."""
        wipe = self._directory.in_memory
        self._ending = asyncio.create_task(self._end_and_give_back(wipe=wipe))

    async def _end_and_give_back(self, *, wipe: bool) -> None:
        async with self._changing:
            await self._end()
            if wipe:
                self._directory.wipe()
            self._directory.give_back()
        self.wake()

    async def after_failed_start(self, error: BaseException) -> None:
        """The worker's start may have been cancelled just after the member's has succeeded."""
        if isinstance(error, asyncio.CancelledError) and self.member and self._stop:
            await self._stop.hand_over_if_it_ends()

    async def close(self) -> None:
        """Let another process run the member."""
        if self._task is not None:
            self._task.cancel()
            with suppress(asyncio.CancelledError):
                await self._task
        if self._ending is not None:
            await asyncio.wait([self._ending])
        async with self._changing:
            await self._end()
            self._directory.leave()

    async def abandon(self) -> None:
        """Close what is left after the event loop has ended."""
        if self.member is not None:
            if self.workers is not None:
                self.workers.close(0)
            await self.member.abandon()
            self.member = self.workers = None
        self._directory.leave()

    async def _end(self) -> None:
        """Close the member, if this process runs it."""
        member, workers = self.member, self.workers
        if self._stepping_aside is not None:
            self._stepping_aside.cancel()
        if member is not None:
            if self._stop is not None:
                await self._stop.finish()
            self._note_leaving()
            if workers is not None:
                await workers.hand_over()
                workers.close(0)
            if self._directory.in_memory and not self._directory.is_last():
                # It returns with its data, so it does not announce that it leaves.
                state = member.state
                state.change_settings(durable=True)
            await member.close()
            self.member = self.workers = self._stop = None


class WorkerRuntime(DirectWorker):
    """The runtime of a worker, and of the member if this process runs it.

    Attributes:
        host: runs the member when no other process does.
        document: the member's last status reply.
        limits: rate limits that this process has changed. The next member gets them, too.
    """

    host: Host
    document: dict[str, Any]
    limits: dict[tuple[str, str], m.ManageRequest]

    @property
    def address(self) -> str:
        topology = self.state.ring.topology
        member = topology.member(self.core.member) if topology is not None else None
        return "" if member is None else member.address

    @property
    def node_id(self) -> NodeId:
        return self.core.member

    def local_server(self) -> Workers | None:
        return self.host.workers

    def is_about_to_serve(self) -> bool:
        return self.host.is_served()

    async def refresh(self) -> None:
        """Fetch the member's status and metrics."""
        future: asyncio.Future[Any] = self.loop.create_future()
        self.calls.submit(m.StatusRequest(0, 0, ASK_MS), future)
        reply = await future
        if type(reply) is m.StatusReply:
            self.document = codec.decode(reply.document)
        elif self.document:
            lost = {"healthy": False, "ready": False, "not_ready_because": reply.detail}
            status = {**self.document["status"], **lost, "ready_at": []}
            self.document = {**self.document, "status": status, "healthy_at": []}

    async def catch_up(self, *, waits: bool = True) -> None:
        """Fetch the topology, whose changes are announced only at the member's next poll.
        ``waits``: also for a member that is changing its process."""
        if self.core.linked:  # a new link fetches it anyway
            self.executor.perform([self.core.ask_topology()])
        with suppress(TimeoutError):
            async with asyncio.timeout(None if waits else POLL_SECONDS * self.core.linked):
                await self.refresh()  # the member answers in order

    def needs_hand_over(self, *, for_good: bool) -> bool:
        """Whether ``drain`` has something to do, as far as this process knows."""
        return hand_over.is_needed(self.host.member or self, for_good=for_good)

    async def drain(self, *, for_good: bool, is_guess: hand_over.IsGuess = bool) -> bool:
        """``hand_over``, in whichever process the member runs."""
        await self.catch_up()
        call = asyncio.create_task(hand_over.hand_over(self, for_good=for_good, is_guess=is_guess))
        absent = 0
        try:
            while absent < ABSENT_SECONDS:
                await asyncio.wait([call], timeout=1)
                if call.done():
                    return call.result()
                absent = 0 if self.core.linked else absent + 1
            log.warning("the member cannot hand over: %s", self.host.why_absent())
            return False
        finally:
            call.cancel()

    def change_limit(self, limit: RateLimit | None, bucket: str | None, each_client: bool) -> None:
        """Let the member change a rate limit."""
        change = [str(limit or ""), bucket or "", "each" if each_client else ""]
        request = m.ManageRequest(0, 0, ASK_MS, m.Management.LIMIT, change)
        self.limits[change[1], change[2]] = request
        self._send_limit(request)

    def _send_limit(self, request: m.ManageRequest) -> None:
        # No read may overtake the change by way of the table.
        self._leave_table()
        self._limit_sent = sent = self.loop.create_future()
        sent.add_done_callback(self._on_limit_answered)
        self.calls.manage(request, sent)

    def _on_limit_answered(self, sent: asyncio.Future[Any]) -> None:
        if sent is self._limit_sent:
            self.fetch_table()

    _limit_sent: asyncio.Future[Any] | None = None

    def on_link(self, peer: bytes, up: bool) -> None:
        """A member runs, or is gone. The next one may belong to another ring."""
        if up:
            self.executor.forget_ring()
        super().on_link(peer, up)
        if up:
            for request in self.limits.values():
                self._send_limit(request)

    def last_report(self, part: str) -> dict[str, Any] | None:
        """The last answer. The next call gets a newer one."""
        self._refresh_soon()
        found: dict[str, Any] = self.document[part]
        return found

    def keep_reports_current(self) -> None:
        """Refresh from now on, so that ``last_report`` is recent also after an idle time."""
        if not self.closed:
            self._refresh_soon()
            self._next_report = self.loop.call_later(REPORT_SECONDS, self.keep_reports_current)

    def _refresh_soon(self) -> None:
        if self._asking is None or self._asking.done():
            self._asking = self.loop.create_task(self.refresh())

    _asking: asyncio.Task[None] | None = None
    _next_report: asyncio.TimerHandle | None = None

    async def close(self) -> None:
        """Close the worker first, so that its last calls are answered."""
        if not self.closed:
            for pending in (self._asking, self._next_report):
                if pending is not None:
                    pending.cancel()
            await super().close()
            await self.host.close()

    async def abandon(self) -> None:
        """Close what is left after the event loop has ended."""
        await super().abandon()
        await self.host.abandon()


async def open_shared(config: NodeConfig, timeout: float) -> Runtime:
    """A worker of the shared member, which this process runs if no other one does.

    Raises:
        JoinError, StorageError, ConfigError: as for ``open_node``.
    """
    directory = await in_thread(
        "dynamokv-directory", lambda: SharedDirectory(config), SharedDirectory.leave
    )
    host = Host(directory, timeout)
    try:
        with resources.explained():
            resources.require(resources.START - resources.LOOP)
            with suppress(DataDirLocked):
                await host.run_if_free()
            worker = _worker(config, directory, host)
            await arrived(worker, timeout)
            try:
                compare(config, worker.state.ring.topology)
                await worker.refresh()
                if is_fixed(config.address) and not directory.attaches:
                    await _until_at_fixed_address(worker, timeout)
                _warn_of_differences(directory, worker)
            except BaseException as error:
                try:
                    await host.after_failed_start(error)
                finally:
                    await worker.close()
                raise
            if directory.may_hand_over:
                worker.before_close = SharedExit(worker, directory)
            return worker
    except BaseException:
        await host.close()
        raise


async def _until_at_fixed_address(worker: WorkerRuntime, timeout: float) -> None:
    """Wait until a process that runs the member at a random port has handed it over."""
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
    running = worker.document.get("settings")
    if running is None:
        # An earlier release reports no settings, but its address is known.
        is_comparable = is_fixed(config.address) and config.advertise is None
        running = {"address": worker.address} if is_comparable else {}
    if found := differences(config, running):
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
            "; ".join(found),
            cure,
        )


def _worker(config: NodeConfig, directory: SharedDirectory, host: Host) -> WorkerRuntime:
    loop = asyncio.get_running_loop()
    core = WorkerNode(
        client_state(config), f"{LOCAL}{directory.socket}", host.wake, host.why_absent
    )
    transport = ZeroMQTransport(loop)
    forked.watch(transport)
    runtime = WorkerRuntime(loop, core, transport, directory.direct_socket)
    runtime.host, runtime.document, runtime.limits = host, {}, {}
    runtime.observer = CallReporter(runtime, lambda: [MEMBER] * core.linked)
    runtime.after_failed_start = host.after_failed_start
    host.follow()
    runtime.startup.progress = host.progress
    return runtime
