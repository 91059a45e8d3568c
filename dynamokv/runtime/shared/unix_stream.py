"""The connection of a direct call: a plain Unix socket between a worker and the shared member.
A *worker* is a process that uses the one member which its host shares.

In a *direct call*, a thread of a worker sends its request itself, and waits for the reply. That
saves the switches to the event loop's thread and to ZeroMQ's, and back.

The member sends ``Identified`` when it accepts a connection. From then on the worker sends one
request, and the member its reply, in turn. In the first such exchange, both name their feature
level (``Features``). Each message is one frame, preceded by its length (4 bytes, big-endian).

Rules:
    - The socket never blocks, so its system calls keep the GIL.
    - A process keeps a connection only while it has descriptors to spare. Calls work without it.
"""

from __future__ import annotations

import errno
import select
import socket
from array import array
from struct import Struct
from typing import Any, Final

from dynamokv import limits
from dynamokv.util import gil
from dynamokv.util.system import resource
from dynamokv.wire import frame as frames
from dynamokv.wire.messages.atomic import AtomicBatch
from dynamokv.wire.previous_release import OLD_WRITERS
from dynamokv.wire.schema import Trait, having

REQUESTS: Final = having(Trait.MEASURED) - {AtomicBatch}
"""The requests that may go directly: reads and writes of keys. An atomic batch has to be split by
the worker's loop."""

FIRST_READ_BYTES: Final = 8 * limits.KiB
"""Most messages fit. The buffer of a read is cleared first, so a larger one would cost more."""

BUFFER_BYTES: Final = 256 * limits.KiB
"""The send buffer of a socket, and the most that one system call moves."""

DESCRIPTOR_SHARE: Final = 1 / 8
"""Share of a process's descriptor limit that its connections may take."""

_LENGTH: Final = Struct(">I")
_FRAME: Final = slice(_LENGTH.size, None)
_HEAD: Final = frames.head(frames.NO_TAG, frames.NO_SENDER)
"""The header of every frame. Its fields for the ring and the sender are left blank."""

_NO_SIGPIPE: Final[int] = getattr(socket, "MSG_NOSIGNAL", 0)
"""An application may have restored the default action of ``SIGPIPE``, which ends the process."""

# The C library's functions, called without releasing the GIL. Each is None where that is not
# possible, and Python's own calls are used instead.
_send: Final = gil.c_function("send", "ssize_t", "int", "char_p", "size_t", "int")
_recv: Final = gil.c_function("recv", "ssize_t", "int", "void_p", "size_t", "int")
_PEEK: Final = int(socket.MSG_PEEK)
_BYTE: Final = array("b", [0])
_PEEK_BUFFER_ADDRESS: Final = _BYTE.buffer_info()[0]
"""The address of a buffer for ``_recv`` that nobody reads."""


def can_spare(connection: socket.socket, count: int) -> bool:
    """Whether a process that has ``count`` connections may keep this new one. A new descriptor has
    the lowest free number, so a high number shows that many are in use."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit == resource.RLIM_INFINITY:
        return True
    return count < limit * DESCRIPTOR_SHARE and connection.fileno() < limit / 2


class UnixStream:
    """One end of a connection, for one thread at a time. It closes when its last reference is
    dropped, because a signal handler may raise an exception at any moment, and so keep the caller
    from closing it.

    Its methods raise ``OSError`` if the connection has ended. ``writers`` are the functions that
    encode messages in the format of the release at the other end. They write the previous
    release's format until the caller has learned the other end's feature level, and replaces them.
    """

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self.descriptor = connection.fileno()
        self.writers = OLD_WRITERS
        self._read = frames.FrameReader().messages
        self._received = bytearray()
        self._unsent = memoryview(b"")
        self._poll: select.poll | None = None
        connection.setblocking(False)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)

    @property
    def is_open(self) -> bool:
        return self._socket.fileno() >= 0

    def send(self, message: Any) -> bool:
        """Send a message. Returns False if a part of it is left for ``send_rest``."""
        frame = frames.encode_single(_HEAD, message, self.writers)
        data = _LENGTH.pack(len(frame)) + frame
        if (count := self._write(data)) == len(data):
            return True
        self._unsent = memoryview(data)[count:]
        return False

    def send_with_files(self, message: Any, descriptors: list[int]) -> None:
        """Send a first, short message, and attach these files."""
        frame = frames.encode_single(_HEAD, message)
        files = socket.SOL_SOCKET, socket.SCM_RIGHTS, array("i", descriptors)
        self._socket.sendmsg([_LENGTH.pack(len(frame)) + frame], [files], _NO_SIGPIPE)

    def send_rest(self) -> bool:
        """Continue to send. Returns whether the message is complete."""
        count = self._write(bytes(self._unsent[:BUFFER_BYTES]))
        # Even an empty slice would keep the whole message in memory, so replace it.
        self._unsent = self._unsent[count:] or memoryview(b"")
        return not self._unsent

    def wait(self, seconds: float) -> bool:
        """Block until there is something to ``receive``. Returns False after ``seconds``."""
        if self._poll is None:
            poll = select.poll()
            poll.register(self.descriptor, select.POLLIN)
            self._poll = poll
        return bool(self._poll.poll(seconds * 1000))

    def receive(self) -> Any:
        """The next message, or None if it is not complete yet.

        Raises:
            ValueError: the other end has sent something else than one valid message.
        """
        received = self._received
        try:
            data = gil.read(self.descriptor, BUFFER_BYTES if received else FIRST_READ_BYTES)
        except BlockingIOError:
            return None
        frame = data[_FRAME]
        # Usually one read brings exactly one whole frame, which then needs no buffer.
        if received or not data.startswith(_LENGTH.pack(len(frame)) + _HEAD):
            return self._receive_part(data)
        [message] = self._read(frame)
        return message

    def has_input(self) -> bool:
        """Whether more has arrived, or the connection has ended."""
        if _recv is None:
            return self.wait(0)
        count: int = _recv(self.descriptor, _PEEK_BUFFER_ADDRESS, 1, _PEEK)
        return count >= 0

    def _receive_part(self, data: bytes) -> Any:
        received = self._received
        if not data:
            raise ConnectionResetError(errno.ECONNRESET, "the other end has closed the connection")
        received += data
        if len(received) < _LENGTH.size:
            return None
        [length] = _LENGTH.unpack_from(received)
        arrived = len(received) - _LENGTH.size
        if not arrived <= length <= limits.FRAME_BYTES_MAX:
            raise ValueError(f"a frame of {arrived} bytes claims a length of {length}")
        if arrived < length:
            return None
        frame = bytes(memoryview(received)[_FRAME])
        received.clear()
        frames.read_head(frame)  # raises ``ValueError`` if it is too short, or of another version
        [message] = self._read(frame)
        return message

    def close(self) -> None:
        self._socket.close()

    __del__ = close

    def _write(self, data: bytes) -> int:
        try:
            if _send is None:
                return self._socket.send(data, _NO_SIGPIPE)
            count: int
            while (count := _send(self.descriptor, data, len(data), _NO_SIGPIPE)) < 0:
                gil.raise_unless_interrupted()
        except BlockingIOError:
            return 0
        return count
