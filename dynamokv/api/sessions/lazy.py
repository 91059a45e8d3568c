"""Lazy initialisation: a session that opens at its first use, and again in a forked child.

With ``gunicorn --preload``, the application is imported once, and its workers are forked from that
process. Frameworks also make new backends for each thread or request. So lazy sessions with
equal keys share one connection in each process, and count references to it.

Rules:
    - A failed opening is forgotten, so the next call makes a new one.
    - The lock is reentrant because of signal handlers. It is held only until the thread of a new
      connection runs, and a forked child gets a new one.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Coroutine, Hashable
from typing import Any, Final, TypeVar
from weakref import WeakValueDictionary

from dynamokv.api.sessions.access import BlockingAccess, Stoppable
from dynamokv.api.sessions.opener import Life, Opener
from dynamokv.api.sessions.requests import before_sending
from dynamokv.api.sessions.scheduler import Scheduler
from dynamokv.api.sessions.session import ProcessSession
from dynamokv.errors import ClosedError, DynamoKVError
from dynamokv.runtime.latency import Latencies
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.servers import uwsgi
from dynamokv.runtime.threads.thread import CLOSED, LoopThread
from dynamokv.util import forks
from dynamokv.util.interrupts import ignoring
from dynamokv.util.threads import check_may_wait

T = TypeVar("T")

FORK_SECONDS: Final = 3.0
"""A fork waits until a connection is open, or has been opening for this long. By then the opening
only waits for peers, and holds no lock that the child would inherit."""


class _Connection:
    """A session, and the number of lazy sessions that have used it and are not closed."""

    def __init__(self, session: ProcessSession) -> None:
        self.session, self.opener, self.users = session, session.opener, 0


_connections: dict[Hashable, _Connection] = {}
_lock = threading.RLock()


@forks.before_fork
def _let_openings_settle() -> None:
    for opener in [connection.opener for connection in list(_connections.values())]:
        if opener.error is None:
            with ignoring(DynamoKVError):
                opener.wait(max(0.0, opener.made_at + FORK_SECONDS - time.monotonic()))


@forks.in_child
def _forget_parent() -> None:
    global _lock
    _lock = threading.RLock()
    while _connections:
        _connections.popitem()[1].opener.has_started = False


def _close_connections() -> None:
    """Their handles stay usable, and open new ones."""
    while _connections:
        connection = _connections.popitem()[1]
        connection.session.end()
        connection.opener.has_started = False


class LazySession(BlockingAccess):
    """The session of one blocking handle.

    Args:
        make: returns a session that is not open yet.
        thread_name: names the thread of the connection.
        key: equal for all that share a connection. Default: it shares with no other.
    """

    def __init__(
        self, make: Callable[[], ProcessSession], thread_name: str, key: Hashable = None
    ) -> None:
        self._make = make
        self._key = object() if key is None else key
        self._thread_name = thread_name
        self._connection: _Connection | None = None
        self._closed = self._persists = False
        self._feeds: WeakValueDictionary[int, Stoppable] = WeakValueDictionary()

    # --- life -------------------------------------------------------------------------------------

    def open(self) -> None:
        """Open the connection of this process. If that fails, the handle is closed."""
        try:
            self._session()
        except BaseException:
            self.end()
            raise

    def keep_open(self) -> None:
        """``open_soon``, and retry until that succeeds, even if no call needs the connection."""
        self._persists = True
        uwsgi.in_workers(self.open_soon)

    def open_soon(self) -> Opener:
        forks.origin()  # a child that has not run its fork hooks does so now
        with _lock:
            if self._closed:
                raise ClosedError(CLOSED)
            connection = _connections.get(self._key)
            if connection is None or connection.opener.is_over:
                connection = self._new_connection()
            connection.opener.persists |= self._persists
            if connection is not self._connection:
                connection.users += 1
                self._connection = connection
            return connection.opener

    def _new_connection(self) -> _Connection:
        if uwsgi.is_preloading():
            uwsgi.when_loaded(_close_connections)
        _connections.pop(self._key, None)
        ours = _Connection(self._make())
        ours.opener.persists = self._persists
        try:
            ours.session.begin(self._thread_name)
            return _connections.setdefault(self._key, ours)
        finally:
            if _connections.get(self._key) is not ours:  # a signal handler has raised, or called
                ours.session.end()

    def wait_until_open(self, seconds: float | None = None) -> bool:
        """Whether the connection opens within this time. Raises the error of the opening."""
        check_may_wait()
        opener, connection = self.open_soon(), self._connection
        try:
            return opener.wait(seconds)
        finally:
            if connection is not None and connection.opener.is_over:
                connection.session.end()  # waits for its thread

    async def connect(self) -> None:
        await self.open_soon().wait_async()

    def end(self) -> None:
        """Refuse further calls, and close the connection unless another handle has used it."""
        with _lock:
            connection, self._connection, self._closed = self._connection, None, True
            if connection is None:
                return
            connection.users -= 1
            if is_last := not connection.users and _connections.get(self._key) is connection:
                del _connections[self._key]
        if is_last:
            connection.session.end()
            return
        for reference in self._feeds.valuerefs():
            if (feed := reference()) is not None:
                feed._stop()

    def tie(self, feed: Stoppable) -> None:
        self._feeds[id(feed)] = feed  # first, so that either ``end`` or this check sees the other
        if self._closed:
            feed._stop()
            raise ClosedError(CLOSED)

    def peek(self) -> tuple[Life, Runtime | None]:
        """``ProcessSession.peek``. A connection that the next call would replace counts as none."""
        connection = self._connection
        if connection is not None and connection is _connections.get(self._key):
            return connection.session.peek()
        return Life.CLOSED if self._closed else Life.NEW, None

    def _session(self) -> ProcessSession:
        """The open session of this process."""
        while (connection := self._connection) is None or not connection.opener.has_started:
            self.wait_until_open()
        return connection.session

    # --- calls ------------------------------------------------------------------------------------

    @property
    def opened(self) -> bool:
        connection = self._connection
        return connection is not None and connection.opener.has_started

    @property
    def joining(self) -> Opener | None:
        return self._session().joining if self.opened else None

    @property
    def thread(self) -> LoopThread | None:
        return self._session().thread

    @property
    def connection(self) -> object:
        return self._session()

    def running(self) -> Runtime:
        """The runtime of this process. Raises ``ClosedError``, or the error of the opening."""
        return self._session().running()

    def scheduler(self) -> Scheduler:
        return self._session().scheduler()

    def own_latencies(self) -> Latencies | None:
        return runtime.latencies if (runtime := self.peek()[1]) else None

    def parts(self) -> dict[type[Any], Any]:
        with ignoring(ClosedError):
            return self._session().parts() if self.opened else {}
        return {}

    def read_here(self, name: bytes) -> bytes | None:
        return self._session().read_here(name)

    def copy_of(self, name: bytes) -> bytes | None:
        connection = self._connection
        return connection.session.copy_of(name) if connection else None

    def call_all(self, messages: list[Any]) -> list[Any]:
        return before_sending(messages, self._session).call_all(messages)

    def view(self, function: Callable[..., T], *arguments: Any) -> T:
        return self._session().view(function, *arguments)

    def view_join(self, function: Callable[..., T], *arguments: Any) -> T | None:
        return self._session().view_join(function, *arguments)

    def run(self, function: Callable[[Runtime], Coroutine[Any, Any, T]]) -> T:
        return self._session().run(function)
