"""The policy of lazy handles: which connection the next call uses, and when one is opened.

A *connection* is a running member or client with its thread. A handle from ``from_url`` has none at
first, and its ``LazySession`` asks a ``SharingPolicy`` for one at each call.

Frameworks make new handles for each thread or request. So policies with equal keys share one
connection, and the last policy to release the connection closes it. With ``gunicorn --preload``,
workers are forked from a process that may have connections already. So a forked child opens its
own.

A connection's ``lifecycle`` holds its state. It ``has_started`` once callers need not wait: it is
open, or goes on joining in the background. It ``is_over`` if it failed or was closed before that.

Rules:
    - A connection that has failed to open is forgotten, so the next call makes a new one.
    - The lock is reentrant, because a signal handler may make a call while its thread has the lock.
      The lock is held only until the thread of a new connection runs, and not for the whole
      opening. A forked child gets a new lock.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable
from typing import Final
from weakref import WeakValueDictionary

from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.plumbing.sessions.lifecycle import ConnectionState, Life
from dynamokv.api.plumbing.sessions.turnstile import Turnstile
from dynamokv.errors import ClosedError, DynamoKVError
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.servers import uwsgi
from dynamokv.runtime.threads.thread import CLOSED
from dynamokv.util import forks
from dynamokv.util.interrupts import ignoring
from dynamokv.util.real_time import monotonic
from dynamokv.util.threads import check_may_wait

FORK_SECONDS: Final = 3.0
"""A fork waits until a connection is open, or has been opening for this long. By then its thread
only waits for peers, and holds no lock that the child would inherit."""


_connections: dict[Hashable, RingConnection] = {}
_turnstiles: WeakValueDictionary[Hashable, Turnstile] = WeakValueDictionary()
_lock = threading.RLock()


@forks.before_fork
def _let_openings_settle() -> None:
    for lifecycle in [connection.lifecycle for connection in list(_connections.values())]:
        if lifecycle.error is None:
            with ignoring(DynamoKVError):
                lifecycle.wait(max(0.0, lifecycle.made_at + FORK_SECONDS - monotonic()))


@forks.in_child
def _forget_parent() -> None:
    global _lock
    _lock = threading.RLock()
    while _connections:
        _connections.popitem()[1].lifecycle.has_started = False  # so ``choose`` opens a new one


def _close_connections() -> None:
    """Close all connections of this process. Their handles stay usable, and open new ones."""
    while _connections:
        connection = _connections.popitem()[1]
        connection.end()
        connection.lifecycle.has_started = False


class SharingPolicy:
    """Chooses the connection of one handle.

    Attributes:
        current: the connection that the handle has last used or begun to open.
        turnstile: keeps the order of the tasks that wait for the connection to open. All handles
            that share the connection have the same one.
        interim: a policy whose connection answers local reads while there is no ``current``. Only
            the subclass in ``api/for_adapters/host.py`` sets it, for a process that uses its host's
            shared member, but has not offered to run that member itself.

    Args:
        make: returns a connection that is not open yet.
        thread_name: names the thread of the connection.
        key: policies with equal keys share a connection. By default, the connection is not shared.
    """

    def __init__(
        self, make: Callable[[], RingConnection], thread_name: str, key: Hashable = None
    ) -> None:
        self._make = make
        self._key = object() if key is None else key
        self._thread_name = thread_name
        self.turnstile = _turnstiles.setdefault(self._key, Turnstile())
        self.current: RingConnection | None = None
        self.is_closed = self._persists = False
        self.interim: SharingPolicy | None = None

    @property
    def opened(self) -> bool:
        """Whether the next call can use a connection without waiting for it to open."""
        return (connection := self.current) is not None and connection.lifecycle.has_started

    def choose(self) -> RingConnection:
        """The connection for the next call. Blocks until it is open, or raises why that fails."""
        while (connection := self.current) is None or not connection.lifecycle.has_started:
            self.wait_until_open()
        return connection

    def open_now(self) -> None:
        """For ``kv.start()``: open the connection. After a failure, the next call tries again."""
        # ``running`` raises if the connection cannot serve calls, as during a background join.
        self.choose().running()

    def open(self) -> None:
        """For the constructor of a shared ``Node``: open the connection. A failure closes the
        handle, because the application never gets it."""
        try:
            self.choose()
        except BaseException:
            self.release()
            raise

    def keep_open(self) -> None:
        """``open_soon``, and retry until that succeeds, even if no call needs the connection."""
        self._persists = True
        uwsgi.in_workers(self.open_soon)  # at once, unless uWSGI has yet to fork its workers

    def open_soon(self) -> ConnectionState:
        """Take the shared connection, or begin to open one. The caller can wait on the result."""
        forks.origin()  # a child that has not run its fork hooks does so now
        with _lock:
            if self.is_closed:
                raise ClosedError(CLOSED)
            connection = _connections.get(self._key)
            if connection is None or connection.lifecycle.is_over:
                connection = self._new_connection()
            # A connection that ``persists`` retries after any error, and ``users`` counts the
            # handles that share it.
            connection.lifecycle.persists |= self._persists
            if connection is not self.current:
                connection.users += 1
                self.current = connection
            return connection.lifecycle

    def _new_connection(self) -> RingConnection:
        if uwsgi.is_preloading():  # the master only forks the workers, and must keep no connection
            uwsgi.when_loaded(_close_connections)
        _connections.pop(self._key, None)
        ours = self._make()
        ours.lifecycle.persists = self._persists
        try:
            ours.begin(self._thread_name)
            return _connections.setdefault(self._key, ours)
        finally:
            # Either ``begin`` has failed or was interrupted, or a signal handler has made a call
            # meanwhile, which opened another connection for this key.
            if _connections.get(self._key) is not ours:
                ours.end()

    def wait_until_open(self, seconds: float | None = None) -> bool:
        """Whether the connection opens within this time. Raises the error if it fails to."""
        check_may_wait()  # raises on a thread of this library, which would deadlock
        lifecycle = self.open_soon()
        connection = self.current
        try:
            return lifecycle.wait(seconds)
        finally:
            if connection is not None and connection.lifecycle.is_over:
                connection.end()  # waits for its thread

    async def connect(self) -> None:
        """``wait_until_open`` for a task."""
        await self.open_soon().wait_async()

    def release(self) -> bool:
        """Refuse further calls, and close the connection. Returns True if the connection stays open
        instead, because other handles share it. Also returns True, and closes nothing, if this
        process has already forgotten or replaced the connection, as after a fork."""
        with _lock:
            connection = self.current
            self.current = None
            self.is_closed = True
            if connection is None:
                return False
            connection.users -= 1
            if connection.users or _connections.get(self._key) is not connection:
                return True
            del _connections[self._key]
        connection.end()
        return False

    def peek(self) -> tuple[Life, Runtime | None]:
        """The state and the runtime, without opening anything. A connection that the next call
        would replace counts as none."""
        connection = self.current
        if connection is not None and connection is _connections.get(self._key):
            return connection.peek()
        return Life.CLOSED if self.is_closed else Life.NEW, None
