"""The options of ZeroMQ sockets: limits, timeouts and keys.

Only version 3 of ZeroMQ's wire protocol (ZMTP) is accepted. Older versions need no greeting, so
libzmq would take any bytes for a peer and its messages. Setting a domain for ZeroMQ's
authentication protocol (ZAP) makes libzmq refuse those versions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import zmq

from dynamokv import limits

if TYPE_CHECKING:
    from dynamokv.security.keyring import ConnectionKeys

HEARTBEAT_MS = 300
HEARTBEAT_TIMEOUT_MS = 1500
"""If nothing complete arrives for this long after a heartbeat, the link is closed. A frozen peer is
noticed within two seconds. On a saturated link, a lost packet may delay traffic by more than one
second."""

SILENT_MS = 10_000
"""An incoming connection is closed if it is silent for this long. The timeout can be long, because
the peer that opened the connection checks it too. This process learns whether the peer is running
from its own outgoing link. TCP's retransmissions are limited to the same time."""

RECONNECT_MS = 50
RECONNECT_MAX_MS = 1000
CONNECT_MS = 1500
"""Timeout of an attempt to connect. With the operating system's timeout, an attempt that met a
broken network lasts minutes, and retries ever more rarely."""

HANDSHAKE_MS = 3000
"""A connection without a handshake occupies a descriptor for no longer than this."""

ZAP_ENDPOINT = "inproc://zeromq.zap.01"
ZAP_DOMAIN = b"dynamokv"
LOCAL_DOMAIN = b"local"
"""The ZAP domain of Unix sockets. They need no keys, because their files are closed to other
users."""


def encrypt(socket: zmq.Socket[bytes], keys: ConnectionKeys) -> None:
    """Set the keys of a socket that connects."""
    socket.setsockopt(zmq.CURVE_SERVERKEY, keys.server)
    socket.setsockopt(zmq.CURVE_PUBLICKEY, keys.own.public)
    socket.setsockopt(zmq.CURVE_SECRETKEY, keys.own.private)
    # Shorter than the peer's timeout: if the peer's event loop is busy, this side reports a
    # timeout, not a refusal.
    socket.setsockopt(zmq.HANDSHAKE_IVL, HANDSHAKE_MS * 3 // 4)


def configured(socket: zmq.Socket[bytes], *, has_domain: bool = True) -> zmq.Socket[bytes]:
    """The socket, with all limits and timeouts set.

    ``has_domain`` is False for the outgoing links of a process that checks the users of incoming
    connections by ZAP. With a domain, those links would ask its ZAP handler too.
    """
    for option, value in (
        (zmq.LINGER, 0),
        (zmq.SNDHWM, limits.SEND_QUEUE_FRAMES),
        # The receive queue has no limit, because libzmq aborts the process if a connection with
        # heartbeats breaks while that queue is full (libzmq's issues 3937 and 4767). The senders
        # are limited instead.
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
