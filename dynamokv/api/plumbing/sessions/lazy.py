"""The session of a blocking handle that opens at its first call, and again in a forked child.

``from_url``, shared members and the adapters make such handles. The session carries a handle's
calls, but owns no *connection* (a running member or client). It asks its *policy* to ``choose`` a
connection for each call, which blocks until the connection is open. The session then passes the
call on. Methods that must not open anything test ``opened`` first, or look at the policy's
``current`` connection.

Three reads send no request. ``read_here`` reads this process's own replica. ``copy_of`` returns a
record in local memory that a read lease proves current, and ``copy_for_view`` does so for any
thread or task.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any
from weakref import WeakValueDictionary

from dynamokv.api.plumbing.sessions.access import Access, Stoppable
from dynamokv.api.plumbing.sessions.lifecycle import ConnectionState, Life
from dynamokv.api.plumbing.sessions.policy import SharingPolicy
from dynamokv.api.plumbing.sessions.scheduler import Scheduler
from dynamokv.api.plumbing.sessions.waiters import before_sending
from dynamokv.errors import ClosedError
from dynamokv.runtime.latency import Latencies
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.threads.thread import CLOSED, LoopThread
from dynamokv.util.interrupts import ignoring


class LazySession(Access):
    """Passes each call to the connection that its policy chooses."""

    def __init__(self, policy: SharingPolicy) -> None:
        self.policy = policy
        # The queue of the tasks that wait for the connection to open. No write may overtake them.
        self.turnstile = policy.turnstile
        self._receivers: WeakValueDictionary[int, Stoppable] = WeakValueDictionary()

    def open_now(self) -> None:
        self.policy.open_now()

    def open_soon(self) -> ConnectionState:
        return self.policy.open_soon()

    async def connect(self) -> None:
        await self.policy.connect()

    def end(self) -> None:
        """Close the handle, and stop its watches and subscriptions."""
        stays_open = self.policy.release()  # the connection stays open if other handles use it
        if not stays_open:
            return  # the watches and subscriptions have ended with the connection
        for reference in self._receivers.valuerefs():
            if (receiver := reference()) is not None:
                receiver._stop()

    def tie(self, receiver: Stoppable) -> None:
        """Let ``end`` stop this watch or subscription."""
        # Register first, and check then. So a concurrent ``end`` either finds the receiver, or has
        # closed the policy before the check.
        self._receivers[id(receiver)] = receiver
        if self.policy.is_closed:
            receiver._stop()
            raise ClosedError(CLOSED)

    def peek(self) -> tuple[Life, Runtime | None]:
        """The state of the connection, and its runtime if it has one. This opens nothing."""
        return self.policy.peek()

    # --- calls ------------------------------------------------------------------------------------

    @property
    def opened(self) -> bool:
        # The usual case is tested here, which saves a function call in each local read.
        connection = self.policy.current
        return (connection is not None and connection.lifecycle.has_started) or self.policy.opened

    @property
    def joining(self) -> ConnectionState | None:
        """The state of an opening in the background that is under way or has failed; else None."""
        return self.policy.choose().joining if self.opened else None

    @property
    def thread(self) -> LoopThread | None:
        return self.policy.choose().thread

    @property
    def connection(self) -> object:
        return self.policy.choose()

    def running(self) -> Runtime:
        """The runtime of this process. Raises ``ClosedError``, or the error of the opening."""
        return self.policy.choose().running()

    def scheduler(self, *, for_view: bool = False) -> Scheduler:
        # ``for_view`` skips a check that only asyncio handles make, so it does not matter here.
        return self.policy.choose().scheduler()

    def own_latencies(self) -> Latencies | None:
        return runtime.latencies if (runtime := self.peek()[1]) else None

    def parts(self) -> dict[type[Any], Any]:
        """The connection's singletons, such as its ``WatchedKeys``, by class; empty unless open."""
        with ignoring(ClosedError):
            return self.policy.choose().parts() if self.opened else {}
        return {}

    def read_here(self, name: bytes) -> bytes | None:
        return self.policy.choose().read_here(name)

    def copy_of(self, name: bytes) -> bytes | None:
        policy = self.policy
        # ``interim`` is a second policy, which serves until ``policy`` has a connection of its own.
        connection = policy.current or (policy.interim and policy.interim.current)
        return connection.copy_of(name) if connection else None

    def copy_for_view(self, name: bytes) -> bytes | None:
        return self.policy.choose().copy_for_view(name) if self.opened else None

    def call_all(self, messages: list[Any]) -> list[Any]:
        # If ``choose`` finds the handle closed, the error says whether a write may have applied.
        return before_sending(messages, self.policy.choose).call_all(messages)

    def view[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function with the runtime on its loop, for a report such as ``status``."""
        return self.policy.choose().view(function, *arguments)

    def view_join[T](self, function: Callable[..., T], *arguments: Any) -> T | None:
        """Like ``view``, but the function gets ``joining``. Returns None if that is None."""
        return self.policy.choose().view_join(function, *arguments)

    def run[T](self, function: Callable[[Runtime], Coroutine[Any, Any, T]]) -> T:
        return self.policy.choose().run(function)

    def manage(self, *change: Any, **options: Any) -> dict[str, Any]:
        return self.policy.choose().manage(*change, **options)
