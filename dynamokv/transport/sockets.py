"""ZeroMQ sockets: their limits and timeouts, and how they are drained on an asyncio loop.

Rules:
    - The descriptor of a ZeroMQ socket is edge-triggered and only signals that something changed.
      So the socket is drained until no message is left. The number of messages at once is bounded;
      the rest follows in the next round of the loop.
    - libzmq is asked once for each message whether more waits, before the message is handled. A
      later arrival signals again. Each such check costs several times as much as receiving.
    - The loop stops watching the descriptor before the socket is closed, because another file may
      get its number.
    - Only ZMTP 3 is accepted. Older versions need no greeting, so libzmq would take any bytes for a
      peer and its messages. Setting a ZAP domain makes libzmq refuse them.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import zmq

from dynamokv import limits
from dynamokv.transport import nonblocking

if TYPE_CHECKING:
    from dynamokv.security.keyring import Door

HEARTBEAT_MS = 300
HEARTBEAT_TIMEOUT_MS = 1500
"""If nothing complete arrives for this long after a heartbeat, the link is closed. A frozen peer is
noticed within two seconds. On a saturated link, a lost packet may delay traffic by more than one
second."""

SILENT_MS = 10_000
"""Timeout of incoming connections. It is long because the peer decides about them, and the link in
the other direction shows whether the peer is running. TCP also retransmits for no longer."""

RECONNECT_MS = 50
RECONNECT_MAX_MS = 1000
CONNECT_MS = 1500
"""Timeout of an attempt to connect. With the operating system's own, an attempt that met a broken
network lasts minutes, and retries ever more rarely."""

HANDSHAKE_MS = 3000
"""A connection without a handshake occupies a descriptor for no longer than this."""

ZAP_ENDPOINT = "inproc://zeromq.zap.01"
ZAP_DOMAIN = b"dynamokv"
LOCAL_DOMAIN = b"local"
"""Of local sockets, which need no keys: their files are closed to other users."""


def encrypt(socket: zmq.Socket[bytes], door: Door) -> None:
    """Set the keys of a socket that connects."""
    socket.setsockopt(zmq.CURVE_SERVERKEY, door.server)
    socket.setsockopt(zmq.CURVE_PUBLICKEY, door.own.public)
    socket.setsockopt(zmq.CURVE_SECRETKEY, door.own.private)
    # Below that of the peer: if its event loop is busy, this side reports a timeout, not a refusal.
    socket.setsockopt(zmq.HANDSHAKE_IVL, HANDSHAKE_MS * 3 // 4)


def configured(socket: zmq.Socket[bytes], *, has_domain: bool = True) -> zmq.Socket[bytes]:
    """The socket, with all limits and timeouts set."""
    for option, value in (
        (zmq.LINGER, 0),
        (zmq.SNDHWM, limits.SEND_QUEUE_FRAMES),
        # No limit: libzmq aborts the process when a connection with heartbeats breaks while its
        # input waits at this mark (issues 3937 and 4767 there). Senders are bounded instead.
        (zmq.RCVHWM, 0),
        (zmq.MAXMSGSIZE, limits.FRAME_BYTES_MAX),
        (zmq.CONNECT_TIMEOUT, CONNECT_MS),
        (zmq.HANDSHAKE_IVL, HANDSHAKE_MS),
        (zmq.HEARTBEAT_IVL, HEARTBEAT_MS),
        (zmq.HEARTBEAT_TIMEOUT, HEARTBEAT_TIMEOUT_MS),
        (zmq.TCP_MAXRT, SILENT_MS),
        (zmq.RECONNECT_IVL, RECONNECT_MS),
        (zmq.RECONNECT_IVL_MAX, RECONNECT_MAX_MS),
        (zmq.IPV6, 1),
    ):
        socket.setsockopt(option, value)
    if has_domain:
        socket.setsockopt(zmq.ZAP_DOMAIN, ZAP_DOMAIN)
    return socket


class Watched:
    """A socket that is drained on the event loop.

    Attributes:
        waits: whether a message waits, as of the last call of ``readable``.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, socket: zmq.Socket[bytes]) -> None:
        self.loop = loop
        self.socket = socket
        self.descriptor = int(socket.getsockopt(zmq.FD))
        self.closed = self.waits = False
        loop.add_reader(self.descriptor, self.drain)
        loop.call_soon(self.drain)

    def drain(self) -> None:
        """Receive all waiting messages, up to the bound."""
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
        self.waits = waits = nonblocking.readable(self.socket)
        return waits

    def check_after_send(self) -> None:
        """Check for messages after a send, because a send may consume the signal of an arrival."""
        if self.readable():
            self.loop.call_soon(self.drain)

    def take(self) -> None:
        """Receive one message, call ``readable``, and handle the message. Raises ``zmq.Again`` if
        there is none."""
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
