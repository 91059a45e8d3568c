"""Access: what the API classes need of their process, be it real or simulated."""

from __future__ import annotations

import abc
from collections.abc import Callable, Coroutine
from typing import Any, Protocol, TypeVar

from dynamokv.api.sessions.opener import Opener
from dynamokv.api.sessions.scheduler import Scheduler
from dynamokv.protocol.coordinator.batch import group
from dynamokv.runtime.latency import Latencies
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.process.management import manage
from dynamokv.runtime.reports.owners import RunningProcess

T = TypeVar("T")


class Stoppable(Protocol):
    """A watch or a subscription."""

    def _stop(self) -> None:
        """Give the callers that wait a ``ClosedError``. Any thread may call."""


class Access(abc.ABC):
    """Access of the API classes to their process. ``ProcessSession`` runs it on an event loop, the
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
    def running(self) -> RunningProcess:
        """The running process. Raises a ``HandleError`` if it is not open."""

    @abc.abstractmethod
    def scheduler(self) -> Scheduler:
        """What runs the leases of the process. Raises as ``running`` does."""

    def parts(self) -> dict[type[Any], Any]:
        """``Scheduler.parts``, for any thread; none while the process is not open."""
        return self.scheduler().parts

    def own_latencies(self) -> Latencies | None:
        """Those of the process, for any thread; None while it is not open."""
        return self.running().latencies

    def read_here(self, name: bytes) -> bytes | None:
        """The record in this process's own replica, ``b""`` for none. ``None`` if this process does
        not own the key, or cannot read it. Any thread may call."""
        process = self.running()
        now = process.state.clock.monotonic
        began = now()
        if (record := process.state.read_here(name)) is not None:
            process.latencies.reads.add(now() - began)
        return record

    def copy_of(self, name: bytes) -> bytes | None:
        """The copy of a key under read leases (``wire.read_leases``). ``None`` if the caller has to
        make a request, which also raises if the handle cannot be used."""
        return None

    def reads_locally_at(self, level: int) -> bool:
        """Whether this regional or sloppy level is known to allow local reads in this ring."""
        return self.opened and self.running().state.reads_locally_at(level)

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

    def open_soon(self) -> Opener:
        """Begin to ``connect`` in the background. Any thread may call, and none waits."""
        raise NotImplementedError("this session is open from its start")

    def tie(self, feed: Stoppable) -> None:  # noqa: B027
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

    def open_now(self) -> None:
        """Open the process now, as the application has asked."""
        self.running()

    @abc.abstractmethod
    def view(self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function with the runtime on its loop, and wait for the result."""

    @abc.abstractmethod
    def run(self, function: Callable[[Runtime], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine function with the runtime on its loop, and wait for the result."""

    def manage(self, *change: Any, **options: Any) -> dict[str, Any]:
        """Change the membership, and wait for it. The arguments are those of ``manage``."""
        return self.run(lambda runtime: manage(runtime, *change, **options))
