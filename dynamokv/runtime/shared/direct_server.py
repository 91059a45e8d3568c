"""The member's side of direct calls: it accepts the connections of workers (``unix_stream``), and
serves them on its event loop. In a *direct call*, a thread of a worker sends its request itself,
and waits for the reply, without the worker's event loop.

Rules:
    - A worker uses a connection only after the member's *greeting*, the first message on it. So if
      the member is out of file descriptors and cannot accept a connection, no request is stuck in
      that connection.
    - A write is dropped if its connection has ended before the write is read. Its caller has given
      up, and may have sent a later write of the same key by another connection.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from dynamokv.errors import StorageError
from dynamokv.runtime.read_table.files import MemberReadTable
from dynamokv.runtime.shared.unix_stream import REQUESTS, UnixStream, can_spare
from dynamokv.storage.files import PRIVATE, give_to_directory_owner, owner_of
from dynamokv.transport.links import local_sockets
from dynamokv.util.logs import get_logger
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import READ
from dynamokv.wire.messages.features import FEATURE_LEVEL
from dynamokv.wire.previous_release import writers_for
from dynamokv.wire.schema import is_write

log = get_logger("dynamokv.runtime")

PAUSE_SECONDS: Final = 1.0
"""Pause after a connection could not be accepted. The connection stays in the listener's queue, so
without a pause the event loop would retry it all the time."""


class DirectServer:
    """The socket for direct calls, and its connections.

    Args:
        greeting: the first message on each connection.
        serve: runs a request, and passes the reply to the function that is its second argument.
        copies: the table in shared memory from which workers read values without a call. Its file
            descriptors are attached to the greeting (see ``table_link``).

    Raises:
        StorageError: the socket cannot be created.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        path: Path,
        greeting: m.Identified,
        serve: Callable[[Any, Callable[[Any], None]], None],
        copies: MemberReadTable | None = None,
    ) -> None:
        self._copies = copies
        self._loop = loop
        self._path = path
        self._greeting = greeting
        self._serve = serve
        self._streams: set[UnixStream] = set()
        local_sockets.add(str(path))  # A forked child drops its copies of the sockets listed there.
        self._listener = listen_privately(path)
        self._watch(self._listener)

    def is_visible(self) -> bool:
        """Whether the socket's file exists."""
        return owner_of(self._path) is not None

    def bind_again(self) -> None:
        """Create the socket's file again. Connected workers stay connected."""
        listener = listen_privately(self._path)
        self._stop_listening()
        self._listener = listener
        self._watch(listener)

    def close(self) -> None:
        """Close the socket and its connections. The caller deletes its file."""
        self._stop_listening()
        for stream in [*self._streams]:
            self._drop(stream)

    def _watch(self, listener: socket.socket) -> None:
        if listener.fileno() >= 0:  # it may have been closed during a pause
            self._loop.add_reader(listener.fileno(), self._accept)

    def _stop_listening(self) -> None:
        if self._listener.fileno() >= 0 and not self._loop.is_closed():
            self._loop.remove_reader(self._listener.fileno())
        self._listener.close()

    def _accept(self) -> None:
        try:
            connection, _ = self._listener.accept()
        except BlockingIOError:
            return
        except OSError:
            self._loop.remove_reader(self._listener.fileno())
            self._loop.call_later(PAUSE_SECONDS, self._watch, self._listener)
            return
        if not can_spare(connection, len(self._streams)):  # File descriptors are short.
            connection.close()
            return
        stream = UnixStream(connection)
        self._streams.add(stream)
        self._loop.add_reader(stream.descriptor, self._read, stream)
        self._greet(stream)

    def _greet(self, stream: UnixStream) -> None:
        copies = self._copies
        if copies is not None and copies.table is not None and copies.descriptors:
            # Write this process's monotonic time into the table, for the worker to compare with its
            # own clock.
            copies.table.show_clock()
            with suppress(OSError):  # calls work without the table
                stream.send_with_files(self._greeting, copies.descriptors)
                return
        self._send(stream, self._greeting)

    def _read(self, stream: UnixStream) -> None:
        try:
            request = stream.receive()
            if request is None:
                return
            if type(request) is m.Features:
                # The worker names its feature level. If it runs the previous release, replies to it
                # are encoded in that release's format.
                stream.writers = writers_for(request.level)
                self._send(stream, m.Features(FEATURE_LEVEL))
                return
            if type(request) not in REQUESTS:
                raise ValueError(f"a {type(request).__name__} is not a direct call")
            is_read = type(request) is m.AtomicRequest and request.action == READ
            has_more = not is_read and stream.has_input()  # a system call, which reads are spared
            # A worker sends nothing more until it has the reply, so further input should be the end
            # of the connection. ``receive`` then raises ``OSError``, which drops the write.
            if has_more and is_write(request) and stream.receive() is not None:
                raise ValueError("a second request came before the reply to the first")
        except OSError:
            self._drop(stream)
        except ValueError as error:
            log.warning("closed a connection of a worker after a malformed frame: %s", error)
            self._drop(stream)
        else:
            self._serve(request, partial(self._send, stream))

    def _send(self, stream: UnixStream, message: Any) -> None:
        try:
            if stream in self._streams and not stream.send(message):
                self._loop.add_writer(stream.descriptor, self._send_rest, stream)
        except OSError:
            self._drop(stream)

    def _send_rest(self, stream: UnixStream) -> None:
        try:
            if stream.send_rest():
                self._loop.remove_writer(stream.descriptor)
        except OSError:
            self._drop(stream)

    def _drop(self, stream: UnixStream) -> None:
        self._streams.remove(stream)
        if not self._loop.is_closed():
            self._loop.remove_reader(stream.descriptor)
            self._loop.remove_writer(stream.descriptor)
        stream.close()


def listen_privately(path: Path) -> socket.socket:
    """A listening socket that only this user may open. It starts to listen only after its
    permissions are set, so no other user can connect before."""
    listener = socket.socket(socket.AF_UNIX)
    try:
        path.unlink(missing_ok=True)  # left by a process that was killed
        listener.bind(str(path))
        path.chmod(PRIVATE)
        give_to_directory_owner(path)
        listener.listen()
    except OSError as error:
        listener.close()
        raise StorageError(
            f"{path} cannot be used as a socket: {error.strerror}. If its file system has no Unix "
            "sockets, as a folder that Docker Desktop or a virtual machine mounts from the host, "
            "put the data directory on a local disk or a named volume"
        ) from error
    listener.setblocking(False)
    return listener
