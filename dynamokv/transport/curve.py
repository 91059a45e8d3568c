"""Encryption and authentication by CurveZMQ (rfc.zeromq.org/spec/26).

``Guard`` gives the listening socket its keys. ``KeyHandler`` decides whether a peer's public key
may connect, and ``CheckedRouter`` checks the sender's key again for each frame. A *route* is
libzmq's name for an incoming connection. The ``Keyring`` has this process's ``own`` key pair, and
in ``roles`` the admitted public keys, each with its role, such as that of a client.

Rules:
    - libzmq asks the handler of its context about each key that connects (ZAP, spec/27). Without a
      handler it would admit every key. So the handler is there before the socket listens, and
      ``ZAP_ENFORCE_DOMAIN`` makes libzmq refuse all keys while it is missing.
    - The sender's key is also checked for each frame. That drops the frames of a connection that no
      handler has admitted, because they carry no key. It also shuts out a revoked key whose
      connection is still open.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

import zmq

from dynamokv.ports import ROUTE_BYTES
from dynamokv.security.keyring import Keyring, KeyRole
from dynamokv.transport import nonblocking, parts
from dynamokv.transport.links import Owner, Router
from dynamokv.transport.nonblocking import NOBLOCK, Watched
from dynamokv.transport.sockets import LOCAL_DOMAIN, ZAP_ENDPOINT
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.transport")

CLIENTS_MAX: Final = 10_000
"""The most client connections whose keys are remembered. Beyond that, the oldest is forgotten."""

ADDRESSES_LOGGED_MAX: Final = 1000
"""The log names each refused address once, and at most this many addresses."""


class Guard:
    """Sets up a transport's listening socket, so that it admits only the keys of a keyring."""

    def __init__(self, transport: Owner, keyring: Keyring) -> None:
        self._transport = transport
        self._keyring = keyring
        self._handler: KeyHandler | None = None
        self._router: CheckedRouter | None = None

    def prepare(self, socket: zmq.Socket[bytes]) -> None:
        """Give this process's keys to a socket that is going to listen, and start the handler that
        checks the keys of peers."""
        if self._handler is None:
            asked = self._transport.new_socket(zmq.ROUTER)
            self._handler = KeyHandler(self._transport.loop, asked, self._keyring)
        socket.setsockopt(zmq.CURVE_SERVER, 1)
        socket.setsockopt(zmq.CURVE_PUBLICKEY, self._keyring.own.public)
        socket.setsockopt(zmq.CURVE_SECRETKEY, self._keyring.own.private)
        with suppress(zmq.ZMQError):  # a libzmq without this option: each frame is checked as well
            socket.setsockopt(zmq.ZAP_ENFORCE_DOMAIN, 1)

    def router(self, socket: zmq.Socket[bytes]) -> CheckedRouter:
        """Wrap the listening socket in a ``CheckedRouter``, and return that."""
        self._router = CheckedRouter(self._transport, socket, self._keyring)
        return self._router

    def client_of(self, route: bytes) -> bytes:
        """The identity of the client behind an incoming connection: its key if it has a client key,
        and otherwise the route."""
        return route if self._router is None else self._router.clients.get(route, route)

    @property
    def refused(self) -> int:
        """Number of refused connections and frames."""
        refused_keys = 0 if self._handler is None else self._handler.refused
        return refused_keys + (0 if self._router is None else self._router.refused)

    def close(self) -> None:
        """Close the handler, after the listening socket."""
        if self._handler is not None:
            self._transport.sockets.discard(self._handler.socket)
            self._handler.close(0)


class KeyHandler(Watched):
    """Answers libzmq whether a key may connect.

    Attributes:
        refused: number of refused keys.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, socket: zmq.Socket[bytes], keyring: Keyring
    ) -> None:
        self.refused = 0
        self._keyring = keyring
        self._logged: set[str] = set()
        socket.bind(ZAP_ENDPOINT)
        super().__init__(loop, socket)

    def handle(self, question: list[bytes]) -> None:
        """Answer a ZAP request. The base class calls this for each. An admitted key becomes the
        user id that libzmq attaches to its frames."""
        route, delimiter, version, id, domain, address, _, mechanism, *credentials = question
        key = ""
        if mechanism == b"CURVE" and len(credentials) == 1:
            key = public_text(credentials[0])
        is_local = domain == LOCAL_DOMAIN  # a Unix socket, which its file mode protects
        admitted = key in self._keyring.roles or is_local
        if not admitted:
            self.refused += 1
            host = address.decode(errors="replace")
            if host not in self._logged and len(self._logged) < ADDRESSES_LOGGED_MAX:
                self._logged.add(host)
                log.warning(
                    "refused a connection from %s: its key is unknown (further refusals of this "
                    "address are not logged)",
                    host,
                )
        code, text = (b"200", b"OK") if admitted else (b"400", b"unknown key")
        user = key.encode() if admitted else b""
        self.socket.send_multipart([route, delimiter, version, id, code, text, user, b""], NOBLOCK)


def public_text(key: bytes) -> str:
    """A public key in the form in which libzmq names the sender of a frame."""
    from zmq.utils import z85

    return str(z85.encode(key).decode())


class CheckedRouter(Router):
    """A listening socket that drops the frames of unknown keys.

    Attributes:
        refused: number of dropped frames.
        clients: the client key of each recent connection that has used one, by its route.
    """

    _receive = staticmethod(nonblocking.receive_with_user)

    def __init__(self, transport: Owner, socket: zmq.Socket[bytes], keyring: Keyring) -> None:
        self.refused = 0
        self.clients: dict[bytes, bytes] = {}
        self._keyring = keyring
        super().__init__(transport, socket)

    def handle(self, message: Any) -> None:
        """Pass a frame on, if the key of its sender is admitted now."""
        # ``_receive`` gives the route and the parts of the frame, and the user id, which is the
        # key.
        (source, *received), key = message
        transport = self.transport
        # A large frame comes in several parts. ``join`` returns None if they are malformed.
        frame = parts.join(received) if received[1:] else received[0]
        if frame is None:
            transport.frames_rejected += 1
            return
        role = self._keyring.roles.get(key)
        is_client = role is KeyRole.CLIENT
        # libzmq names a connection by a zero byte and a number. A client that names its connection
        # itself could take the name of a member.
        has_own_name = is_client and (len(source) != ROUTE_BYTES or source[0] != 0)
        if role is None or has_own_name:
            self.refused += 1
            return
        if is_client and source not in self.clients:
            self.clients[source] = key.encode()
            if len(self.clients) > CLIENTS_MAX:
                del self.clients[next(iter(self.clients))]
        if transport.listener is not None:
            transport.listener.on_frame(source, frame, is_client=is_client)
