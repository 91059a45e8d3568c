"""Lazy initialisation: a session that opens at its first use, and again in a forked child.

With ``gunicorn --preload``, the application is imported once, and its workers are forked from that
process. Frameworks also make new backends for each thread or request. So lazy sessions with
equal keys share one connection in each process, and count references to it.

Rules:
    - Callers that need a connection while it is being opened wait for that attempt, and share its
      error. With an attempt each, the last one would wait for the timeouts of all others.
    - A failed attempt is forgotten, so the next call makes a new one.
    - A signal handler that interrupts the opening, and calls in the same thread, would wait for
      itself. It is refused.
    - The lock is reentrant because of signal handlers. No thread waits while it holds the lock, and
      a forked child gets a new one.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Coroutine, Hashable
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakValueDictionary

from dynamokv.api.sessions.scheduler import Scheduler
from dynamokv.api.sessions.session import BlockingAccess, Feed, Session, closed_error
from dynamokv.errors import ClosedError, UsageError
from dynamokv.runtime.loop import Runtime
from dynamokv.runtime.thread import CLOSED, LoopThread
from dynamokv.threads import check_may_wait

if TYPE_CHECKING:
    from dynamokv.runtime.startup.joining import Joining

T = TypeVar("T")


class _Connection:
    """One attempt to open a session, and then that session.

    Attributes:
        users: the lazy sessions that have used it, and are not closed.
        is_open: whether the attempt has succeeded in this process.
        error: why it has failed; None if its thread was interrupted.
    """

    def __init__(self, session: Session) -> None:
        self.session = session
        self.users = 0
        self.is_open = False
        self.error: Exception | None = None
        self.opener = threading.get_ident()
        self.attempted = threading.Event()

    def wait(self) -> None:
        """Wait for the attempt of another caller, and raise its error."""
        if not self.attempted.is_set() and self.opener == threading.get_ident():
            raise UsageError("this thread is still opening the connection: retry once it is open")
        self.attempted.wait()
        if self.error is not None:
            raise self.error


_connections: dict[Hashable, _Connection] = {}
_lock = threading.RLock()


def _forget_parent() -> None:
    global _lock
    _lock = threading.RLock()
    for connection in _connections.values():
        connection.is_open = False
    _connections.clear()


os.register_at_fork(after_in_child=_forget_parent)


class LazySession(BlockingAccess):
    """The session of one blocking handle.

    Args:
        make: returns a session that is not open yet.
        thread_name: names the thread of the connection.
        key: equal for all that share a connection. Default: it shares with no other.
    """

    def __init__(self, make: Callable[[], Session], thread_name: str, key: Hashable = None) -> None:
        self._make = make
        self._key = object() if key is None else key
        self._thread_name = thread_name
        self._connection: _Connection | None = None
        self._closed = False
        self._feeds: WeakValueDictionary[int, Feed] = WeakValueDictionary()

    # --- life -------------------------------------------------------------------------------------

    def open(self) -> None:
        """Open the connection of this process, unless it is open."""
        self._session()

    def end(self) -> None:
        """Refuse further calls, and close the connection unless another handle has used it."""
        with _lock:
            connection, self._connection, self._closed = self._connection, None, True
            if connection is None:
                return
            connection.users -= 1
            is_last = not connection.users and self._unlist(connection)
        if is_last:
            connection.session.end()
            return
        for reference in self._feeds.valuerefs():
            if (feed := reference()) is not None:
                feed._stop()

    def tie(self, feed: Feed) -> None:
        self._feeds[id(feed)] = feed  # first, so that either ``end`` or this check sees the other
        if self._closed:
            feed._stop()
            raise ClosedError(CLOSED)

    def _session(self) -> Session:
        """The open session of this process."""
        while (connection := self._connection) is None or not connection.is_open:
            self._connect()
        return connection.session

    def _connect(self) -> None:
        """Take the connection of this process, or make an attempt to open it."""
        check_may_wait()
        ours = _Connection(self._make())
        try:
            with _lock:
                if self._closed:
                    raise ClosedError(CLOSED)
                connection = _connections.setdefault(self._key, ours)
                if connection is not self._connection:
                    connection.users += 1
                    self._connection = connection
            if connection is ours:
                ours.session.start(self._thread_name)
                with _lock:
                    # Otherwise its last user was closed meanwhile.
                    ours.is_open = _connections.get(self._key) is ours
            else:
                connection.wait()
        except Exception as error:
            ours.error = error
            raise
        finally:
            if not ours.is_open:
                self._unlist(ours)
            ours.attempted.set()
            if not ours.is_open:
                ours.session.end()

    def _unlist(self, connection: _Connection) -> bool:
        """Let no other handle take this connection. Returns whether one could have."""
        with _lock:
            is_listed = _connections.get(self._key) is connection
            if is_listed:
                del _connections[self._key]
            return is_listed

    # --- calls ------------------------------------------------------------------------------------

    @property
    def opened(self) -> bool:
        connection = self._connection
        return connection is not None and connection.is_open

    @property
    def joining(self) -> Joining | None:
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

    def parts(self) -> dict[type[Any], Any]:
        connection = self._connection
        return connection.session.parts() if connection and connection.is_open else {}

    def call_all(self, messages: list[Any]) -> list[Any]:
        try:
            session = self._session()
        except ClosedError as error:
            raise closed_error(error, messages, []) from None
        return session.call_all(messages)

    def view(self, function: Callable[..., T], *arguments: Any) -> T:
        return self._session().view(function, *arguments)

    def view_join(self, function: Callable[..., T], *arguments: Any) -> T | None:
        return self._session().view_join(function, *arguments)

    def run(self, function: Callable[[Runtime], Coroutine[Any, Any, T]]) -> T:
        return self._session().run(function)
