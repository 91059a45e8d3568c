"""Links: the ZeroMQ connections between this process and its peers.

- The ``Router`` is the listening socket. It receives the frames of all peers that connect to it.
- A ``Link`` leads to one peer. It tries the IP addresses of the peer's host, and the keys of this
  process, until a connection works. Then it reports the peer as up.
- A ``Connection`` is a link's current DEALER socket, for one IP address and one choice of keys.

A *frame* is the bytes of one or more encoded messages. The *keys* are those of CurveZMQ's
encryption, of which a process may have several to try. A socket's *monitor* is a second socket, on
which libzmq reports the events of its connections.

The base class ``Watched`` drains a socket on the event loop. It calls ``handle`` for each message,
and ``drained`` after the last one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from math import inf
from typing import TYPE_CHECKING, Final, Protocol

import zmq

from dynamokv.config import split_address
from dynamokv.transport import parts
from dynamokv.transport.host_names import HostNames, literal
from dynamokv.transport.monitor import ATTEMPT_EVENTS, LINK_EVENTS, LinkChange, LinkMonitor
from dynamokv.transport.nonblocking import Watched
from dynamokv.transport.reserve import Reserve
from dynamokv.transport.sockets import encrypt
from dynamokv.util.addresses import join_address
from dynamokv.util.backoff import Backoff
from dynamokv.util.logs import get_logger
from dynamokv.util.resources import NO_DESCRIPTOR

if TYPE_CHECKING:
    from dynamokv.security.keyring import ConnectionKeys

log = get_logger("dynamokv.transport")


RETRY_SECONDS = 0.1
"""Minimum time between two reconnects that are triggered by frames of the peer."""

ATTEMPT_SECONDS = 5.0
"""If a host has several IP addresses, each has this long to connect, unless libzmq reports a
failure before. This is longer than libzmq's timeouts for connecting and for the handshake
together."""

ROUND_SECONDS = 1.0
"""Pause after all IP addresses of a peer have failed, before the first one is tried again."""

REFUSED_SECONDS = 0.5
REFUSED_SECONDS_MAX = 5.0
"""Exponential backoff after a refused handshake."""

REFUSALS_MIN = 3
"""After this many refused handshakes in a row, the keys count as wrong."""

STALLED_SECONDS = 2.0
"""A handshake that fails after this long has timed out: a process listens there, and is busy or far
away. After such a timeout, the link does not count as failed for another ``STALLED_SECONDS``, which
leaves time for libzmq's next attempt to begin."""

SEEKING_SECONDS = 2.0
SETTLED_SECONDS = 30.0
"""Time between two look-ups of a host name: ``SEEKING_SECONDS`` while no connection works, and
``SETTLED_SECONDS`` while one does."""


DESCRIPTORS = 4
"""File descriptors of a connection: its ZeroMQ socket, both ends of the monitor, and the TCP
socket."""


LOCAL: Final = "ipc:"
"""Prefix of an address that is the path of a local socket."""


local_sockets: Final[set[str]] = set()
"""The paths of the local sockets that this process uses."""


class TransportListener(Protocol):
    """The owner of a transport, which gets its frames and link events."""

    def on_frame(self, source: bytes, frame: bytes, *, is_client: bool = False) -> None:
        """A frame has arrived. ``source`` is the name of the link that it came by, or its *route*,
        which is libzmq's name for an incoming connection. If ``is_client``, the sender has the key
        of a client, and may not speak as a member."""

    def on_drained(self) -> None:
        """A socket has no more frames for now."""

    def on_link(self, peer: bytes, up: bool) -> None:
        """The link to a peer works, or broke."""


class Owner(Protocol):
    """What sockets and links need of their ``ZeroMQTransport``."""

    loop: asyncio.AbstractEventLoop
    listener: TransportListener | None
    names: HostNames
    reserve: Reserve
    sockets: set[zmq.Socket[bytes]]
    frames_rejected: int

    @property
    def keys_to_try(self) -> Sequence[ConnectionKeys | None]: ...

    def new_socket(self, kind: int) -> zmq.Socket[bytes]: ...

    def report_link(self, peer: bytes, up: bool) -> None: ...


def endpoint(ip: str, port: int) -> str:
    """An IP address and a port, or the path of a local socket, in libzmq's notation."""
    if ip.startswith("/"):
        return f"ipc://{ip}"
    return f"tcp://{join_address(ip, port)}"


def open_monitored(
    transport: Owner, kind: int, events: int
) -> tuple[zmq.Socket[bytes], zmq.Socket[bytes]]:
    """Open a socket and its monitor. If the process has no free file descriptors, use those that
    the transport has set aside (``reserve.py``). If this raises ``zmq.ZMQError``, neither is left
    open."""
    transport.reserve.spend(DESCRIPTORS, transport.loop.time())
    socket = transport.new_socket(kind)
    try:
        return socket, socket.get_monitor_socket(events)
    except zmq.ZMQError:
        close_monitored(transport, socket)
        raise


def close_monitored(transport: Owner, socket: zmq.Socket[bytes]) -> None:
    """Close an unused socket. Its monitor ends first, because the monitor's name contains the
    socket's descriptor, which the next socket may get at once."""
    socket.disable_monitor()
    socket.close(linger=0)
    transport.sockets.discard(socket)


class Router(Watched):
    """The socket that receives the frames of all peers that connected to this process."""

    def __init__(self, transport: Owner, socket: zmq.Socket[bytes]) -> None:
        self.transport = transport
        super().__init__(transport.loop, socket)

    def handle(self, routed: list[bytes]) -> None:
        route, *received = routed
        transport = self.transport
        # A large frame arrives in several parts. ``join`` returns ``None`` if they are malformed.
        frame = parts.join(received) if received[1:] else received[0]
        if frame is None:
            transport.frames_rejected += 1
        elif transport.listener is not None:
            transport.listener.on_frame(route, frame)

    def drained(self) -> None:
        """No more frames for now."""
        if self.transport.listener is not None:
            self.transport.listener.on_drained()


class Connection(Watched):
    """A DEALER socket that is connected to one IP address. libzmq reconnects it after each failure,
    unless the peer refused the handshake.

    Attributes:
        keys: the keys of this connection, if it is encrypted.
        failed: the last attempt to connect failed, as far as the monitor has reported.
        accepted_at: when the handshake in progress began; infinite if there is none.
    """

    def __init__(self, link: Link, to: str, keys: ConnectionKeys | None = None) -> None:
        self.link = link
        self.keys = keys
        self.failed = False
        self.accepted_at = inf
        transport = link.transport
        self.created_at = transport.loop.time()
        socket, monitor = open_monitored(transport, zmq.DEALER, LINK_EVENTS | ATTEMPT_EVENTS)
        socket.setsockopt(zmq.IMMEDIATE, 1)  # no frames queue up for an absent peer
        if keys is not None:
            encrypt(socket, keys)
        self.monitor = LinkMonitor(transport.loop, monitor, self.changed)
        super().__init__(transport.loop, socket)
        try:
            socket.connect(to)
        except zmq.ZMQError as error:
            log.error("cannot connect to %r: %s", link.address, error.strerror)

    def handle(self, received: list[bytes]) -> None:
        transport = self.link.transport
        frame = parts.join(received)
        if frame is None:
            transport.frames_rejected += 1
        elif transport.listener is not None:
            transport.listener.on_frame(self.link.names[-1], frame)

    def drained(self) -> None:
        """No more frames for now."""
        listener = self.link.transport.listener
        if listener is not None:
            listener.on_drained()

    def changed(self, change: LinkChange) -> None:
        """The monitor reports that the connection was made or lost, or that an attempt failed."""
        if self.closed:
            return
        now = self.link.transport.loop.time()
        if change is LinkChange.ACCEPTED:
            self.failed = False
            self.accepted_at = now
            return
        self.failed = change is not LinkChange.UP
        if self.failed and now - self.accepted_at >= STALLED_SECONDS:
            self.link.stalled_at = now
        self.accepted_at = inf
        if change is LinkChange.REFUSED:
            self.link.on_refusal()
        else:
            self.link.on_connection(up=not self.failed)

    def close(self, linger_ms: int) -> None:
        """Close the monitor, then the socket. ``linger_ms``: time for the last frames to leave."""
        if not self.closed:
            # The monitor first, because libzmq may be about to report to it.
            self.socket.disable_monitor()
            self.monitor.close(0)
            self.link.transport.sockets.discard(self.socket)
        super().close(linger_ms)


class Link:
    """The connection to one peer, at one of the IP addresses of the peer's host.

    Rules:
        - If an IP address fails, the link tries the next one at once. After the last one it pauses.
        - The link looks a host name up again when its connection breaks, while no connection works,
          and from time to time while one does. In a container, a restarted peer has another IP
          address, and another process may have the old one.
        - A client first knows a member by its address, and later by its node id. Both names share
          one link, so that the first call need not wait for another connection. Once the node id is
          known, frames are reported under that name.
        - A working connection is dropped only after two look-ups in a row without its IP address,
          because a single answer of a name server may be incomplete.
        - If the peer refuses the handshake, the link tries its other keys at once. If the peer
          refuses the last keys too, the attempt has failed.

    Attributes:
        names: what the transport calls the peer: its node id, its address, or both.
        working: the connection, while it works.
        reached: the IP address and port at which a connection worked last.
        postponed: the IP address to connect to as soon as descriptors are free; empty for none.
        stalled_at: when a handshake last timed out.
    """

    def __init__(self, transport: Owner, peer: bytes, address: str) -> None:
        self.transport = transport
        self.names = [peer]
        self.address = address
        self.connection: Connection | None = None
        self.working: Connection | None = None
        self.reached: tuple[str, int] | None = None
        self.postponed = ""
        self.stalled_at = -inf
        self._ips: tuple[str, ...] = ()  # all addresses of the host
        self._ip = ""  # the current one
        self._ips_tried = 0  # in this round through them
        self._all_failed = False
        self._next_ip_due = inf
        self._keys_at = 0  # the position of the current keys among those to try
        self._keys_tried = 0  # in this round through them
        self._refusals = 0  # rounds in a row in which the peer has refused all keys
        self._backoff = Backoff(REFUSED_SECONDS, REFUSED_SECONDS_MAX)
        self._is_name = False  # whether the host has to be looked up
        self._look_up_due = inf
        self._look_ups_without_ip = 0  # those in a row that lacked the current address
        if address.startswith(LOCAL):
            self._host = address.removeprefix(LOCAL)
            self._port = 0
            local_sockets.add(self._host)
            self._adopt((self._host,))
            return
        try:
            self._host, self._port = split_address(address)
        except ValueError:
            self._host = ""
        if not self._host:
            # Addresses come from peers. With an invalid one, the peer just stays unreachable.
            log.error("cannot connect to %r: it is not 'host:port'", address)
            return
        self._is_name = not literal(self._host)
        self._adopt(literal(self._host) or transport.names.known.get(self._host, ()))
        self._look_up()

    def on_connection(self, up: bool) -> None:
        """The connection was made or lost, or an attempt failed."""
        was_up = self.working is not None
        self.working = self.connection if up else None
        if up:
            self.reached = self.leads_to
            self._ips_tried = 0
            self._next_ip_due = inf
            self._all_failed = False
            self._forget_refusals()
            if self.postponed == self._ip:
                self.postponed = ""
        elif not was_up:
            self._on_failure()
        if up != was_up:
            self._look_up()
            self._report(up)

    def on_refusal(self) -> None:
        """The handshake failed: the peer has other keys, or none, or it stopped meanwhile."""
        self._keys_tried += 1
        if self._keys_tried < len(self.transport.keys_to_try):
            self._keys_at += 1
            self._all_failed = False
            self._connect(self._ip)
            return
        self._keys_tried = 0
        self._refusals += 1
        self.on_connection(up=False)
        # libzmq does not always try again by itself.
        self._try_next_ip_within(self._backoff.take())

    def _forget_refusals(self) -> None:
        self._keys_tried = self._refusals = 0
        self._backoff.reset()

    @property
    def refused(self) -> bool:
        """Whether the peer refuses the handshake with each key. A single refusal may come from a
        process that was just stopping, or that has not read its new keys yet."""
        return self._refusals >= REFUSALS_MIN

    @property
    def has_failed(self) -> bool:
        """Whether the host has no IP address, or each one has failed. It is false while the name is
        looked up, and while a first attempt or any handshake is in progress."""
        if self.postponed or self.transport.loop.time() < self.stalled_at + STALLED_SECONDS:
            return False
        if self.connection is None:
            return not self._is_name or self._host in self.transport.names.known
        return self._all_failed and self.connection.accepted_at == inf

    def on_new_keys(self) -> None:
        """Reconnect if the connection uses a key, the peer's or this process's, that is not valid
        any more."""
        self._forget_refusals()
        if self.connection is not None and self.connection.keys not in self.transport.keys_to_try:
            self._connect(self._ip)

    @property
    def leads_to(self) -> tuple[str, int]:
        """The current IP address, connected or not, and the port."""
        return self._ip, self._port

    def retry(self) -> None:
        """Reconnect now instead of at the next attempt: the peer has sent a frame, so it is
        running."""
        connection = self.connection
        if connection is None or not connection.failed:
            return
        if self.transport.loop.time() - connection.created_at > RETRY_SECONDS:
            self._connect(self._ip)
            self._look_up()

    def start_over(self) -> None:
        """If the link has failed, forget that, and connect again."""
        if self.connection is not None and self.has_failed:
            self._all_failed = False
            self._ips_tried = 0
            self._connect(self._ip)

    def tick(self, now: float) -> None:
        """Start the connects and look-ups that are due."""
        if self.postponed:
            self._connect(self.postponed)
        # Do not move on to the next IP address during a handshake. A handshake with a distant peer
        # may take longer than the pause between attempts, and it has a timeout of its own.
        is_shaking_hands = self.connection is not None and self.connection.accepted_at < inf
        if now >= self._next_ip_due and not is_shaking_hands:
            self._try_next_ip()
        if now >= self._look_up_due:
            self._look_up()

    def close(self, linger_ms: int) -> None:
        """Close the connection. ``linger_ms``: time for the last frames to leave."""
        self._is_name = False  # so that a look-up under way makes no new connection
        if self.connection is not None:
            self.connection.close(linger_ms)

    # --- IP addresses, in turn --------------------------------------------------------------------

    def _connect(self, ip: str) -> None:
        """Replace the connection by one to this IP address. Without free descriptors this is
        postponed."""
        self.postponed = ""
        try:
            keys_to_try = self.transport.keys_to_try
            keys = keys_to_try[self._keys_at % len(keys_to_try)]
            connection = Connection(self, endpoint(ip, self._port), keys)
        except zmq.ZMQError as error:
            if error.errno not in NO_DESCRIPTOR:
                raise
            self.postponed = ip
            return
        was_up = self.working is not None
        self.working = None
        if self.connection is not None:
            self.connection.close(0)
        several = len(self._ips) > 1
        now = self.transport.loop.time()
        self._ip = ip
        self._look_ups_without_ip = 0
        self._ips_tried += 1
        self._next_ip_due = now + ATTEMPT_SECONDS if several else inf
        self.connection = connection
        if was_up:
            self._report(up=False)

    def _report(self, up: bool) -> None:
        for name in [*self.names]:
            self.transport.report_link(name, up)

    def _on_failure(self) -> None:
        if len(self._ips) == 1:
            self._all_failed = True  # libzmq retries the only address by itself
        elif self._ips_tried < len(self._ips):
            self._try_next_ip()
        else:
            self._all_failed = True
            self._try_next_ip_within(ROUND_SECONDS)

    def _try_next_ip_within(self, seconds: float) -> None:
        self._next_ip_due = min(self._next_ip_due, self.transport.loop.time() + seconds)

    def _try_next_ip(self) -> None:
        ips = self._ips
        if self._ips_tried >= len(ips):
            self._ips_tried = 0
        at = ips.index(self._ip) if self._ip in ips else -1
        self._connect(ips[(at + 1) % len(ips)])

    # --- host names -------------------------------------------------------------------------------

    def _look_up(self) -> None:
        self._look_up_due = inf
        if self._is_name:
            self.transport.names.ask(self._host, self._looked_up)

    def _looked_up(self) -> None:
        if self._is_name:
            self._adopt(self.transport.names.known.get(self._host, ()))
            settled = self.working is not None and not self._look_ups_without_ip
            pause = SETTLED_SECONDS if settled else SEEKING_SECONDS
            self._look_up_due = self.transport.loop.time() + pause

    def _adopt(self, ips: tuple[str, ...]) -> None:
        """Take over the host's IP addresses, in the order in which they are to be tried. If the
        current address is not among them, connect to the first. A working connection is kept until
        two look-ups in a row have lacked its address."""
        if not ips:
            return
        if set(ips) != set(self._ips):
            self._ips = ips
            self._ips_tried = 0
        if self._ip in ips:
            self._look_ups_without_ip = 0
            return
        self._look_ups_without_ip += 1
        if self.working is None or self._look_ups_without_ip > 1:
            self._all_failed = False
            self._connect(ips[0])
