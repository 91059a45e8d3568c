"""Sending and receiving on ZeroMQ sockets without waiting, and without releasing the GIL.

pyzmq releases the GIL for each part that it sends or receives, even if the call cannot block. So
these functions call the libzmq that pyzmq has loaded directly (``dynamokv.util.gil``). Where that
is not possible, they use pyzmq.

Rules:
    - Direct calls and calls through pyzmq have the same results, and raise the same errors:
      ``zmq.Again`` in place of a wait, and ``zmq.ZMQError`` with ``ENOTSOCK`` for a closed socket.
    - The pointer to libzmq's socket is never stored, but read from pyzmq for each call. pyzmq sets
      it to null when the socket is closed, and libzmq safely refuses a null pointer.
    - No ``zmq_msg_t`` outlives the call that made it.

``Watched`` receives on an asyncio loop:
    - The descriptor of a ZeroMQ socket is edge-triggered and only signals that something changed.
      So the socket is drained until no message is left. The number of messages at once is bounded;
      the rest follows in the next round of the loop.
    - After a message is received, and before it is handled, libzmq is asked whether another message
      waits. One check is enough, because a later arrival signals the descriptor again. Each check
      costs several times as much as receiving.
    - The loop stops watching the descriptor before the socket is closed, because another file may
      get its number.
"""

from __future__ import annotations

import asyncio
import errno
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

import zmq

from dynamokv import limits
from dynamokv.util.gil import c_function

NOBLOCK: Final = int(zmq.NOBLOCK)
_NOBLOCK_MORE: Final = NOBLOCK | int(zmq.SNDMORE)
_EVENTS: Final = int(zmq.EVENTS)
_POLLIN: Final = int(zmq.POLLIN)

_BACKEND: Final = getattr(sys.modules[zmq.backend.Socket.__module__], "__file__", None)
"""pyzmq's extension module. Functions that are looked up through it belong to pyzmq's libzmq, even
if the process has loaded a second copy of that library."""

_libzmq: Final = partial(c_function, library=_BACKEND)
_FUNCTIONS: Final = (
    _send := _libzmq("zmq_send", "int", "void_p", "char_p", "size_t", "int"),
    _getsockopt := _libzmq("zmq_getsockopt", "int", "void_p", "int", "void_p", "void_p"),
    _msg_init := _libzmq("zmq_msg_init", "int", "void_p"),
    _msg_recv := _libzmq("zmq_msg_recv", "int", "void_p", "void_p", "int"),
    _msg_data := _libzmq("zmq_msg_data", "void_p", "void_p"),
    _msg_more := _libzmq("zmq_msg_more", "int", "void_p"),
    _msg_gets := _libzmq("zmq_msg_gets", "char_p", "void_p", "char_p"),
    _msg_close := _libzmq("zmq_msg_close", "int", "void_p"),
)

KEEPS_GIL = _BACKEND is not None and None not in _FUNCTIONS
"""Whether libzmq is called directly."""

if KEEPS_GIL:
    import ctypes

    _msg_data.restype = ctypes.POINTER(ctypes.c_char)
    # These take only an array, which is passed as a pointer anyway. A declared type would be
    # checked in each call, and that takes as long as the call.
    _msg_init.argtypes = _msg_data.argtypes = _msg_more.argtypes = _msg_close.argtypes = None
    # ``zmq_msg_t``: 64 opaque bytes, aligned as a pointer.
    _Message = ctypes.c_uint64 * 8
    _Int = ctypes.c_int * 1
    # libzmq writes the same size back, so all calls can share it.
    _INT_BYTES = (ctypes.c_size_t * 1)(ctypes.sizeof(_Int))


def send(socket: zmq.Socket[bytes], part: bytes, *, more: bool = False) -> None:
    """Queue a copy of one part of a message. ``more``: it is not the last part."""
    flags = _NOBLOCK_MORE if more else NOBLOCK
    if not KEEPS_GIL:
        socket.send(part, flags)
        return
    while _send(socket.underlying, part, len(part), flags) < 0:
        _raise_unless_interrupted()


def receive(socket: zmq.Socket[bytes]) -> list[bytes]:
    """All parts of the next message."""
    if not KEEPS_GIL:
        return socket.recv_multipart(NOBLOCK)
    message = _Message()
    _msg_init(message)
    try:
        return _receive_parts(socket, message)
    finally:
        _msg_close(message)


def receive_with_user(socket: zmq.Socket[bytes]) -> tuple[list[bytes], str]:
    """``receive``, and the user id that the ZAP handler gave to the sender; empty for none."""
    if not KEEPS_GIL:
        frames = socket.recv_multipart(NOBLOCK, copy=False)
        user = ""
        with suppress(zmq.ZMQError):
            user = str(frames[-1].get("User-Id"))
        return [frame.bytes for frame in frames], user
    message = _Message()
    _msg_init(message)
    try:
        parts = _receive_parts(socket, message)
        return parts, (_msg_gets(message, b"User-Id") or b"").decode()
    finally:
        _msg_close(message)


def readable(socket: zmq.Socket[bytes]) -> bool:
    """Whether a message waits."""
    if not KEEPS_GIL:
        return bool(socket.getsockopt(_EVENTS) & _POLLIN)  # type: ignore[operator]
    events = _Int()
    while _getsockopt(socket.underlying, _EVENTS, events, _INT_BYTES) < 0:
        _raise_unless_interrupted()
    return bool(events[0] & _POLLIN)


class Watched:
    """A socket that is drained on the event loop.

    Attributes:
        waits: whether a message waits, as of the last check.
    """

    _receive: Callable[..., Any] = staticmethod(receive)

    def __init__(self, loop: asyncio.AbstractEventLoop, socket: zmq.Socket[bytes]) -> None:
        self.loop = loop
        self.socket = socket
        self.descriptor = int(socket.getsockopt(zmq.FD))
        self.closed = self.waits = False
        loop.add_reader(self.descriptor, self.drain)
        loop.call_soon(self.drain)

    def drain(self) -> None:
        """Receive the waiting messages. After ``DRAIN_FRAMES_MAX`` of them, leave the rest for the
        next round of the loop."""
        if self.closed:
            return
        try:
            for _ in range(limits.DRAIN_FRAMES_MAX):
                self.take()
                if self.closed:  # by the effects of the frame
                    return
                if not self.waits:
                    break
            else:
                self.loop.call_soon(self.drain)
        except zmq.Again:
            pass
        self.drained()

    def readable(self) -> bool:
        """Whether a message waits. This costs less than the exception of a failed attempt to
        receive."""
        self.waits = waits = readable(self.socket)
        return waits

    def check_after_send(self) -> None:
        """Check for messages after a send, because a send may consume the signal of an arrival."""
        if self.readable():
            self.loop.call_soon(self.drain)

    def take(self) -> None:
        """Receive and handle one message. Raises ``zmq.Again`` if there is none."""
        message = self._receive(self.socket)
        self.waits = readable(self.socket)
        self.handle(message)

    def handle(self, message: Any, /) -> None:
        """A message has arrived: the list of its parts, unless ``_receive`` is another function."""
        raise NotImplementedError

    def drained(self) -> None:
        """All messages are received, for now."""

    def close(self, linger_ms: int) -> None:
        """Stop watching the descriptor, then close the socket."""
        if not self.closed:
            self.closed = True
            if not self.loop.is_closed():
                self.loop.remove_reader(self.descriptor)
            self.socket.close(linger=linger_ms)


def _receive_parts(socket: zmq.Socket[bytes], message: Any) -> list[bytes]:
    """Receive part after part into ``message``, which holds the last one afterwards."""
    parts = []
    while True:
        while (size_bytes := _msg_recv(message, socket.underlying, NOBLOCK)) < 0:
            _raise_unless_interrupted()
        parts.append(_msg_data(message)[:size_bytes])
        if not _msg_more(message):
            return parts


def _raise_unless_interrupted() -> None:
    number = ctypes.get_errno()
    if number == errno.EAGAIN:
        raise zmq.Again(number)
    if number == zmq.ETERM:
        raise zmq.ContextTerminated(number)
    if number != errno.EINTR:
        raise zmq.ZMQError(number)
