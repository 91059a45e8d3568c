"""A worker's connections for direct calls (``unix_stream``). A *worker* is a process that uses the
one member which its host shares.

In a *direct call*, the calling thread itself sends its request to the shared member over a Unix
socket, and bypasses the event loop. A new connection is used only after the member's *greeting*,
the message that it sends when it accepts one, and after both have named their *feature levels*:
the numbers that say which messages each of them can read.

Rules:
    - A connection closes when its last reference is dropped. So clearing the list ``_idle`` closes
      the idle connections.
    - The event loop opens connections. A calling thread only takes a connection from ``_idle`` and
      puts it back. Both are single operations on a list, so no lock is needed, even if a signal
      handler makes a call in the middle of another.
    - A connection whose call did not get its reply is closed, so that no later call gets that
      reply.
    - A pool serves one member for as long as the worker's ZeroMQ connection to it lasts. The pool
      is closed when that connection ends.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from weakref import WeakSet

from dynamokv.runtime.shared.unix_stream import UnixStream, can_spare
from dynamokv.transport.links import local_sockets
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.util.logs import get_logger
from dynamokv.util.real_time import monotonic
from dynamokv.wire.messages.features import FEATURE_LEVEL, Features
from dynamokv.wire.previous_release import takes_greeting, writers_for

log = get_logger("dynamokv.runtime")

CONNECTIONS_MAX: Final = 16
"""Each connection takes a file descriptor here and in the member. Further concurrent calls go
through the event loop, which can combine several calls in one request."""

PAUSE_SECONDS: Final = 1.0
"""Pause after a connection could not be opened, as when this process or the member's is short of
file descriptors."""

CHECK_SECONDS: Final = 0.1
"""A waiting thread notices within this time that the pool is closed, or the loop has stopped."""

NOT_SENT: Final = object()
"""The member has not got the request."""

NO_REPLY: Final = object()
"""The member may have got the request."""


class UnixPool:
    """The connections to the socket at ``path``. Any thread may use ``exchange``; the other methods
    run on the loop. ``member_level`` returns the feature level of the member, or 0."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, path: Path, member_level: Callable[[], int]
    ) -> None:
        self._member_level = member_level
        self._loop = loop
        self._path = str(path)
        self._idle: list[UnixStream] = []
        self._streams: WeakSet[UnixStream] = WeakSet()
        self._ungreeted: UnixStream | None = None
        self._paused_until = 0.0
        self._closed = False
        # By this set, a forked child recognises the connections that it has to drop.
        local_sockets.add(self._path)

    def exchange(self, request: Any, deadline: float) -> Any:
        """Send a request, and wait for the member's reply until ``deadline``, in monotonic seconds.
        Returns the reply, ``NOT_SENT`` or ``NO_REPLY``."""
        try:
            stream = self._idle.pop()
        except IndexError:
            return NOT_SENT
        reply = NOT_SENT
        try:
            # The member ignores a request that arrives only in part.
            if stream.send(request):
                reply = NO_REPLY
                reply = self._wait(stream, deadline)
        except OSError as error:
            # The connection has ended. The error is raised again only if it came from a signal
            # handler of the application, and not from the socket.
            raise_interrupt(error)
        finally:
            if reply is NOT_SENT or reply is NO_REPLY:
                stream.close()
            else:
                self._idle.append(stream)
                if self._closed:
                    self._idle.clear()
        return reply

    def grow(self) -> None:
        """Open one more connection, if none is idle and the limits allow it."""
        if self._idle or self._ungreeted or self._closed or monotonic() < self._paused_until:
            return
        count = sum(stream.is_open for stream in self._streams)
        if count >= CONNECTIONS_MAX:
            return
        self._paused_until = monotonic() + PAUSE_SECONDS  # the greeting ends this pause
        with suppress(OSError):
            connection = socket.socket(socket.AF_UNIX)
            stream = UnixStream(connection)
            # It is kept only if this process has file descriptors to spare.
            if can_spare(connection, count):
                connection.connect(self._path)
                self._loop.add_reader(stream.descriptor, self._on_greeting, stream)
                self._ungreeted = stream

    def close(self) -> None:
        """Close the idle connections. Calls that are under way close their own."""
        self._closed = True
        self._idle.clear()
        self._stop_opening()

    def _wait(self, stream: UnixStream, deadline: float) -> Any:
        while True:
            is_ready = stream.wait(max(0.0, min(deadline - monotonic(), CHECK_SECONDS)))
            try:
                reply = stream.receive()
            except ValueError as error:
                raise_interrupt(error)
                log.warning("dropped a malformed reply of the shared member: %s", error)
                return NO_REPLY
            if reply is not None:
                return reply
            if not is_ready and (
                monotonic() >= deadline or self._closed or not self._loop.is_running()
            ):
                return NO_REPLY

    def _on_greeting(self, stream: UnixStream) -> None:
        """A message has arrived on the connection that is being opened. The first is the greeting.
        If the member can read ``Features``, this worker answers with its own, and waits for the
        member's. The connection is then ready for calls."""
        with suppress(OSError, ValueError):
            greeting = stream.receive()
            if greeting is None:
                return
            if type(greeting) is Features:
                stream.writers = writers_for(greeting.level)
            elif takes_greeting(self._member_level()):
                stream.send(Features(FEATURE_LEVEL))
                return
            self._paused_until = 0.0
            self._streams.add(stream)
            self._idle.append(stream)
        self._stop_opening()

    def _stop_opening(self) -> None:
        stream = self._ungreeted
        self._ungreeted = None
        if stream is not None and not self._loop.is_closed():
            self._loop.remove_reader(stream.descriptor)
