"""A member that several processes of a host share: one of them runs it, and all are its workers.

Rules:
    - Each process is a worker, also the one that runs the member. So nothing changes for its calls
      when another process takes over.
    - Whenever no process runs the member, the first one that notices does: under the same identity,
      with the same data. A process that attaches never does: its calls wait for another one.
    - A process that closes lets the member answer what it has begun, and closes it completely
      before another one may open it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import count
from typing import Any, Final

from dynamokv import resources
from dynamokv.config import NodeConfig
from dynamokv.errors import DataDirLocked, DynamoKVError
from dynamokv.logs import get_logger
from dynamokv.protocol.worker import WorkerNode
from dynamokv.runtime import forked
from dynamokv.runtime.client import client_state
from dynamokv.runtime.loop import Runtime
from dynamokv.runtime.open import compare, open_node
from dynamokv.runtime.place import Place
from dynamokv.runtime.startup import arrived
from dynamokv.runtime.workers import Workers
from dynamokv.transport.links import LOCAL
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.types import NodeId, RateLimit
from dynamokv.wire import codec
from dynamokv.wire import messages as m

log = get_logger("dynamokv.runtime")

LOOK_SECONDS: Final = 0.25
"""Time between two looks whether another process still runs the member, if nothing was heard."""

ASK_MS: Final = 2000
"""Time for the member to tell about itself."""

PAUSE_SECONDS: Final = 1.0
"""Time between two attempts to run the member after one has failed."""


class Host:
    """Runs the shared member in this process whenever no other process does.

    Attributes:
        member: the member, while this process runs it.
    """

    def __init__(self, place: Place, timeout: float) -> None:
        self.member: Runtime | None = None
        self._place = place
        self._timeout = timeout
        self._workers: Workers | None = None
        self._is_elsewhere = False
        self._wake = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._beginning_anew: asyncio.Task[None] | None = None
        # While the member is opened or closed.
        self._changing = asyncio.Lock()

    def look(self) -> None:
        """The member may be gone: look at once."""
        self._wake.set()

    def follow(self) -> None:
        """Go on looking, until ``close``."""
        self._task = asyncio.create_task(self._follow())

    async def run_if_free(self) -> bool:
        """Run the member, unless another process does. Returns whether this process runs it.

        Raises:
            DynamoKVError: it cannot be opened.
        """
        place = self._place
        async with self._changing:
            if self.member is not None:
                return True
            self._is_elsewhere = not place.take()
            if self._is_elsewhere:
                return False
            try:
                await self._run_member(place)
            except BaseException:
                place.give_back()
                raise
        return True

    async def _run_member(self, place: Place) -> None:
        with suppress(OSError):
            place.socket.unlink()  # left by a process that was killed
        member = await open_node(place.config, self._timeout, in_memory=place.in_memory)
        try:
            self._workers = Workers(member, place.socket, place.config)
        except BaseException:
            await member.close()
            raise
        if place.in_memory:
            member.on_place_lost = self._on_place_lost
        self.member = member

    @property
    def starts_elsewhere(self) -> bool:
        """Whether another process is starting the member."""
        place = self._place
        return self._is_elsewhere and not place.attaches and not place.socket.exists()

    async def _follow(self) -> None:
        while True:
            pause = LOOK_SECONDS
            if self.member is None:
                try:
                    if await self.run_if_free():
                        log.info("this process runs the shared member now")
                except DynamoKVError as error:
                    pause = PAUSE_SECONDS
                    log.warning("the shared member cannot be opened, and is tried again: %s", error)
                except Exception:  # an internal error must not end the watch
                    pause = PAUSE_SECONDS
                    log.exception("internal error at the shared member; please report it")
            self._wake.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._wake.wait()

    def _on_place_lost(self) -> None:
        """The ring has given up a member in memory. It joins again as a new one."""
        self._beginning_anew = asyncio.create_task(self._begin_anew())

    async def _begin_anew(self) -> None:
        async with self._changing:
            await self._end()
            self._place.wipe()
            self._place.give_back()
        self.look()

    async def close(self) -> None:
        """Let another process run the member."""
        for task in (self._task, self._beginning_anew):
            if task is not None:
                task.cancel()
                with suppress(asyncio.CancelledError):
                    await task
        async with self._changing:
            await self._end()
            self._place.leave()

    async def abandon(self) -> None:
        """Close what is left after the event loop has ended."""
        if self.member is not None:
            if self._workers is not None:
                self._workers.close(0)
            await self.member.abandon()
            self.member = self._workers = None
        self._place.leave()

    async def _end(self) -> None:
        """Close the member, if this process runs it."""
        member, workers = self.member, self._workers
        if member is not None:
            if workers is not None:
                await workers.hand_over()
                workers.close(0)
            if self._place.in_memory and not self._place.is_last():
                # It returns with its data, so it does not take leave of the ring.
                state = member.state
                state.settings = state.settings._replace(durable=True)
            await member.close()
            self.member = self._workers = None


class WorkerRuntime(Runtime):
    """The runtime of a worker, and of the member if this process runs it.

    Attributes:
        host: runs the member when no other process does.
        document: what the member last told about itself.
        limits: rate limits that this process has changed. The next member gets them, too.
    """

    core: WorkerNode
    host: Host
    document: dict[str, Any]
    limits: dict[tuple[str, str], m.ManageRequest]

    @property
    def address(self) -> str:
        """The address of the member."""
        topology = self.state.topology
        member = topology.member(self.core.member) if topology is not None else None
        return "" if member is None else member.address

    @property
    def node_id(self) -> NodeId:
        """The id of the member."""
        return self.core.member

    async def refresh(self) -> None:
        """Ask the member about itself."""
        future: asyncio.Future[Any] = self.loop.create_future()
        self.calls.submit(m.StatusRequest(0, 0, ASK_MS), future)
        reply = await future
        if type(reply) is m.StatusReply:
            self.document = codec.decode(reply.document)
        elif self.document:
            lost = {"healthy": False, "ready": False, "not_ready_because": reply.detail}
            self.document = {**self.document, "status": {**self.document["status"], **lost}}

    def change_limit(self, limit: RateLimit | None, bucket: str | None, each_client: bool) -> None:
        """Let the member change a rate limit."""
        told = [str(limit or ""), bucket or "", "each" if each_client else ""]
        request = m.ManageRequest(0, 0, ASK_MS, m.Management.LIMIT, told)
        self.limits[told[1], told[2]] = request
        self.calls.manage(request, self.loop.create_future())

    def on_link(self, peer: bytes, up: bool) -> None:
        """A member runs, or is gone. The next one may belong to another ring."""
        if up:
            self.executor.forget_ring()
        super().on_link(peer, up)
        if up:
            for request in self.limits.values():
                self.calls.manage(request, self.loop.create_future())

    def told(self, part: str) -> dict[str, Any] | None:
        """The last answer. The next call gets a newer one."""
        if self._asking is None or self._asking.done():
            self._asking = self.loop.create_task(self.refresh())
        found: dict[str, Any] = self.document[part]
        return found

    _asking: asyncio.Task[None] | None = None

    async def close(self) -> None:
        """Close the worker first, so that its last calls are answered."""
        if not self.closed:
            if self._asking is not None:
                self._asking.cancel()
            await super().close()
            await self.host.close()

    async def abandon(self) -> None:
        """The same, after the event loop has ended."""
        await super().abandon()
        await self.host.abandon()


async def open_shared(config: NodeConfig, timeout: float) -> Runtime:
    """A worker of the shared member, which this process runs if no other one does.

    Raises:
        JoinError, StorageError, ConfigError: as for ``open_node``.
    """
    place = await asyncio.to_thread(Place, config)
    host = Host(place, timeout)
    try:
        with resources.explained():
            resources.require(resources.START - resources.LOOP)
            with suppress(DataDirLocked):
                await host.run_if_free()
            worker = _worker(config, place, host)
            await arrived(worker, timeout)
            try:
                compare(config, worker.state.topology)
                await worker.refresh()
            except BaseException:
                await worker.close()
                raise
            return worker
    except BaseException:
        await host.close()
        raise


def _worker(config: NodeConfig, place: Place, host: Host) -> WorkerRuntime:
    loop = asyncio.get_running_loop()
    core = WorkerNode(client_state(config), f"{LOCAL}{place.socket}", host.look)
    core.absence = f"no process runs the shared member {place}: " + (
        "start the application that opens it with shared=True, or 'python -m dynamokv member "
        "--shared'. With shared='attach', this process never runs it"
        if place.attaches
        else "see the log of the first one that was started"
    )
    transport = ZeroMQTransport(loop)
    forked.watch(transport)
    runtime = WorkerRuntime(loop, core, transport, None, lambda _: b"")
    runtime.host, runtime.document, runtime.limits = host, {}, {}
    host.follow()
    looks = count()
    # As long as another process copies the member's share of the data, this one waits.
    runtime.startup.progress = lambda: next(looks) if host.starts_elsewhere else None
    return runtime
