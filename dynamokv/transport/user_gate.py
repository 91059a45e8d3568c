"""Keeps other users of this machine away from a member that listens on loopback without keys.

The kernel says which user owns the other end of a connection. So a peer needs no credentials.

libzmq holds each handshake until the authentication handler of its context, here ``UserGate``, has
answered a *question* (a ZAP request, rfc.zeromq.org/spec/27). That question does not say which
connection it is about, so the gate cannot answer no. But the socket's monitor has already reported
the descriptor of each accepted connection, so the gate can shut down the unwanted ones itself.

Rules:
    - When a question arrives, the gate shuts down each connection that is not known to belong to an
      admitted user.
    - The answer is always yes, but it waits until libzmq has dropped all those connections. So the
      yes reaches only admitted users, and their frames need no check.
    - libzmq may close a descriptor at any time, and another file may get its number. So a duplicate
      of the descriptor is examined, and only a connection to this port is shut down.
    - The transport's outgoing sockets have no ZAP domain, so that they ask no questions. Such a
      socket keeps its libzmq session when it reconnects, so a late answer to a question would be
      taken for a part of its next handshake.
"""

from __future__ import annotations

import _socket  # gevent replaces what ``socket`` has
import asyncio
import os
import stat
from collections.abc import Collection
from contextlib import closing, suppress

import zmq

from dynamokv.transport import nonblocking
from dynamokv.transport.monitor import ConnectionMonitor
from dynamokv.transport.nonblocking import Watched
from dynamokv.transport.socket_users import SocketAddress, is_tcp, plain_address, user_of
from dynamokv.transport.sockets import LOCAL_DOMAIN, ZAP_ENDPOINT
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.transport")


class UserGate(Watched):
    """Admits these ``users``, and the present user of this process. Create the gate before the
    socket listens, and call ``watch`` before control returns to the event loop.

    ``asked`` is the socket on which libzmq asks its questions. The base class reads that on the
    event loop, as ``socket``, and calls ``handle`` for each question.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, asked: zmq.Socket[bytes], users: Collection[int]
    ) -> None:
        self._users = users
        self._logged: set[int] = set()
        self._unadmitted: set[int] = set()  # the descriptors of open connections
        # Questions, each with the descriptors whose connections have to end first.
        self._held: list[tuple[list[bytes], set[int]]] = []
        asked.bind(ZAP_ENDPOINT)
        super().__init__(loop, asked)

    def watch(self, monitor: ConnectionMonitor, addresses: Collection[SocketAddress]) -> None:
        """Follow the connections of the socket that listens at these addresses, by its monitor."""
        self._monitor = monitor
        self._addresses = {plain_address(*address) for address in addresses}
        monitor.on_accepted = self._unadmitted.add
        monitor.on_ended = self._on_ended

    def handle(self, question: list[bytes]) -> None:
        _route, _delimiter, _version, _id, domain, *_ = question
        if domain == LOCAL_DOMAIN:  # a Unix socket, which its file mode protects
            self._answer(question)
            return
        while self._monitor.readable():  # learn of all connections that were accepted so far
            self._monitor.take()
        admitted = {descriptor for descriptor in self._unadmitted if self._admit_or_cut(descriptor)}
        self._unadmitted -= admitted
        if self._unadmitted:
            self._held.append((question, set(self._unadmitted)))
        else:
            self._answer(question)

    def _on_ended(self, descriptor: int) -> None:
        self._unadmitted.discard(descriptor)
        for question, awaited in self._held:
            awaited.discard(descriptor)
            if not awaited:
                self._answer(question)
        self._held = [(question, awaited) for question, awaited in self._held if awaited]

    def _answer(self, question: list[bytes]) -> None:
        # The question's envelope, version and id; then status, its text, user id and metadata.
        self.socket.send_multipart([*question[:4], b"200", b"OK", b"", b""], nonblocking.NOBLOCK)
        self.check_after_send()  # a send may consume the signal that another question has arrived

    def _admit_or_cut(self, descriptor: int) -> bool:
        """Shut a connection down unless its user is admitted. Returns whether it is admitted. A
        connection that cannot be examined is left alone, and ends when its handshake times out."""
        # With this flag, Python applies no default timeout to what may be the application's socket.
        kind = _socket.SOCK_STREAM | _socket.SOCK_NONBLOCK
        with suppress(OSError):
            if stat.S_ISSOCK(os.fstat(descriptor).st_mode):
                with closing(_socket.socket(type=kind, fileno=os.dup(descriptor))) as copy:
                    local_address = plain_address(*copy.getsockname()) if is_tcp(copy) else None
                    if local_address is not None and local_address in self._addresses:
                        if self._admits(user_of(plain_address(*copy.getpeername()), local_address)):
                            return True
                        copy.shutdown(_socket.SHUT_RDWR)
        return False

    def _admits(self, user: int | None) -> bool:
        if user == os.geteuid() or user in self._users:
            return True
        if user is not None and user not in self._logged:
            self._logged.add(user)
            log.warning(
                "refused a connection of the user with id %d: to admit other users of this "
                "machine, give them and this member a secret_file",
                user,
            )
        return False
