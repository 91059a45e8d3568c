"""Connection events of libzmq, read from its monitor sockets.

``LinkMonitor`` follows an outgoing connection, and ``ConnectionMonitor`` those that a listening
socket accepts. Their base class calls ``handle`` on the event loop for each event.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Callable
from enum import Enum
from struct import Struct
from typing import Final

import zmq

from dynamokv.transport.nonblocking import Watched

# Events are not parsed by ``zmq.utils.monitor``, whose import also loads the asyncio part of pyzmq.
_EVENT: Final = Struct("=Hi")
"""The event, and its value: for most events a descriptor."""

REFUSALS: Final = (
    zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL
    | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
    | zmq.EVENT_HANDSHAKE_FAILED_AUTH
)
LINK_EVENTS = zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED | zmq.EVENT_CLOSED | REFUSALS
ATTEMPT_EVENTS = zmq.EVENT_CONNECTED | zmq.EVENT_CONNECT_RETRIED
CONNECTION_EVENTS = (
    zmq.EVENT_LISTENING
    | zmq.EVENT_ACCEPTED
    | zmq.EVENT_DISCONNECTED
    | zmq.EVENT_HANDSHAKE_SUCCEEDED
    | REFUSALS
)


class LinkChange(Enum):
    """What happened to a link's connection."""

    UP = 1
    DOWN = 2
    """It broke, or could not be made."""
    REFUSED = 3
    """The peer ended the handshake."""
    ACCEPTED = 4
    """TCP has connected, and the handshake begins. Only reported with ``ATTEMPT_EVENTS``."""


class LinkMonitor(Watched):
    """Reports the changes of a link's connection."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        socket: zmq.Socket[bytes],
        changed: Callable[[LinkChange], None],
    ) -> None:
        self._changed = changed
        self._is_new = True
        super().__init__(loop, socket)

    def handle(self, message: list[bytes]) -> None:
        event, value = _EVENT.unpack(message[0])
        is_first = self._is_new
        self._is_new = False
        if event == zmq.EVENT_CONNECT_RETRIED and not is_first:
            # Ignore the retry, because an earlier event has already reported the failure. If a
            # retry is the very first event, no socket could be opened at all, for example on a host
            # without IPv6. Only then does the retry count as ``DOWN``.
            return
        if event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
            self._changed(LinkChange.UP)
        elif event == zmq.EVENT_CONNECTED:
            self._changed(LinkChange.ACCEPTED)
        elif event & REFUSALS and value != errno.ETIMEDOUT:
            self._changed(LinkChange.REFUSED)
        else:
            self._changed(LinkChange.DOWN)


class ConnectionMonitor(Watched):
    """Counts incoming connections whose handshake failed.

    libzmq names the descriptor of a connection when it opens and when it closes, but not when its
    handshake succeeds. Bytes of another protocol are only reported as a closed connection. So a
    success is assigned to the newest connection without one, because a peer's handshake takes
    milliseconds. A connection that closes without a success has failed.

    That guess may be wrong. Suppose that A and then B connect, and A's handshake succeeds. The
    success is assigned to B, the newer connection. If B then closes, it counts as failed, and the
    success passes to A. So the total is right in the end.

    The callback ``listening`` gets the descriptor of each listening socket. The callbacks
    ``on_accepted`` and ``on_ended`` get the descriptor of each connection when it opens and when it
    closes.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        socket: zmq.Socket[bytes],
        listening: Callable[[int], None],
    ) -> None:
        self.failed = 0
        self.on_accepted: Callable[[int], None] = lambda _: None
        self.on_ended: Callable[[int], None] = lambda _: None
        self._listening = listening
        self._waiting: list[int] = []  # the descriptors without a success, oldest first
        self._doubtful: dict[int, bool] = {}  # for the rest: whether the success is a guess
        self._reported = False  # libzmq has reported a failed handshake, whose end comes next
        super().__init__(loop, socket)

    def handle(self, message: list[bytes]) -> None:
        event, descriptor = _EVENT.unpack(message[0])
        if event == zmq.EVENT_LISTENING:
            self._listening(descriptor)
        elif event == zmq.EVENT_ACCEPTED:
            self._waiting.append(descriptor)
            self.on_accepted(descriptor)
        elif event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
            self._assign_success()
        elif event != zmq.EVENT_DISCONNECTED:  # one of ``REFUSALS``
            self._reported = True
        else:
            self.on_ended(descriptor)
            reported = self._reported
            self._reported = False
            if descriptor in self._waiting:
                self._waiting.remove(descriptor)
                self.failed += 1
            # This connection may have been given another one's success. If some connection still
            # lacks a success, that one gets it, and this one has failed.
            elif (self._doubtful.pop(descriptor, False) or reported) and self._assign_success():
                self.failed += 1

    def _assign_success(self) -> bool:
        """Assign a success to a connection. Returns False if all open connections have one."""
        if not self._waiting:
            return False
        newest = self._waiting.pop()
        self._doubtful[newest] = bool(self._waiting)
        return True
