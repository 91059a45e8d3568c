"""The interface of a session: all that the calls of a handle need to reach the ring.

A *handle* is what the application holds: a member, a client or a bucket. Its *session* carries its
requests to the *process*, which here means the member or client that runs behind the handle. There
are four kinds of session:

- a ``RingConnection`` owns a real process, and runs it on an event loop;
- a ``LazySession`` passes each call to a connection that it opens on demand;
- a ``ViewSession`` lets threads use an asyncio handle, or tasks use a blocking handle;
- a ``SimulatedSession`` runs its process in virtual time, for tests.

A *name* is a key with the prefix of its bucket.
"""

from __future__ import annotations

import abc
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

from dynamokv.api.plumbing.sessions.lifecycle import ConnectionState
from dynamokv.api.plumbing.sessions.scheduler import Scheduler
from dynamokv.api.plumbing.sessions.turnstile import Turnstile
from dynamokv.errors import UsageError
from dynamokv.protocol.coordinator.batch import group
from dynamokv.runtime.latency import Latencies
from dynamokv.runtime.reports.owners import RunningProcess


class Stoppable(Protocol):
    """A watch or a subscription."""

    def _stop(self) -> None:
        """Give the callers that wait a ``ClosedError``. Any thread may call."""


class Access(abc.ABC):
    """A session. The default implementations of the methods suit a session that is open from its
    start.

    Attributes:
        must_yield: a task has to let the event loop run before its next read. Local reads never
            wait, and too many of them in one round of the loop would starve the member.
        turnstile: the queue of tasks that wait for the session to open. No write may overtake them.
    """

    must_yield = False
    turnstile: Turnstile

    @property
    @abc.abstractmethod
    def opened(self) -> bool:
        """Whether the process is open."""

    @property
    def connection(self) -> object:
        """The identity of the connection. Handles with the same connection run their atomic updates
        of a key one after the other."""
        return self

    @abc.abstractmethod
    def running(self) -> RunningProcess:
        """The running process. Raises a ``HandleError`` if it is not open."""

    @abc.abstractmethod
    def scheduler(self, *, for_view: bool = False) -> Scheduler:
        """What runs the background work of the process, such as the renewal of locks. Raises as
        ``running`` does. An asyncio handle also raises outside its event loop; ``kv.blocking`` and
        ``kv.asyncio`` pass ``for_view`` to skip that check."""

    def parts(self) -> dict[type[Any], Any]:
        """The singletons of the process, such as its ``WatchedKeys``, by class. Empty while it is
        not open. Any thread may call."""
        return self.scheduler().parts

    def own_latencies(self) -> Latencies | None:
        """How long the calls of the process took; None while it is not open. For any thread."""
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
        """The record of a key from local memory, if a read lease guarantees that it is current.
        ``None`` if the caller has to make a request, which raises if the handle is unusable."""
        return None

    def on_yield(self) -> None:  # noqa: B027
        """Called by a task that yields because of ``must_yield``. The session may clear that flag,
        if this round of the loop can afford more local reads."""

    def reads_locally_at(self, level: int) -> bool:
        """Whether this consistency level is known to allow local reads in this ring."""
        return self.opened and self.running().state.reads_locally_at(level)

    def group(
        self, names: list[bytes], sizes: list[int], put_level: int | None = None
    ) -> list[list[int]]:
        """The positions of the names, grouped by the members that can serve them together. Each
        group fits into one message, to which each name adds its bytes in ``sizes``. ``put_level``
        is the consistency level, if the names are written. Any thread may call."""
        return group(self.running().state, names, sizes, put_level)

    def requests(self, messages: list[Any]) -> Coroutine[Any, Any, list[Any]]:
        """Run requests concurrently, for a task. If the task is cancelled, the replies are
        dropped."""
        raise UsageError("this session is blocking, and cannot be awaited")

    async def connect(self) -> None:
        """For a task: open a handle that opens at its first call. Raises as ``running`` does."""
        self.running()

    def open_soon(self) -> ConnectionState:
        """Begin to ``connect`` in the background. Any thread may call, and none waits."""
        raise UsageError("this session is open from its start")

    def tie(self, receiver: Stoppable) -> None:  # noqa: B027
        """Stop a receiver when this handle closes, even if its connection stays open. Raises
        ``ClosedError`` if the handle is closed already."""

    def call(self, message: Any) -> Any:
        """Run one request and wait for it."""
        return self.call_all([message])[0]

    @abc.abstractmethod
    def call_all(self, messages: list[Any]) -> list[Any]:
        """Run requests concurrently, and block this thread until all are answered."""

    # --- what ``kv.blocking`` and ``kv.asyncio`` ask the session of ``kv`` ------------------------

    def copy_for_view(self, name: bytes) -> bytes | None:
        """``copy_of`` for any thread or task."""
        return None

    def serves_this_thread(self) -> bool:
        """Whether this thread is known to be allowed to wait for the handle's event loop. This test
        is quick, and lets a local read skip ``admit_thread``."""
        return False

    def admit_thread(self) -> object:
        """Raise unless this thread may block until the handle's event loop answers."""
        raise UsageError("only asyncio handles have a blocking view")

    def await_on_loop[T](
        self, function: Callable[[], Coroutine[Any, Any, T]], seconds: float | None
    ) -> T:
        """Run a coroutine function of the handle, and block until it returns. Raises
        ``TimeoutError`` after ``seconds``."""
        raise UsageError("only asyncio handles have a blocking view")
