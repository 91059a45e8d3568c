"""DNS look-ups, which turn host names into IP addresses without blocking the event loop.

If it were given a name, libzmq would query the name server in its only I/O thread, at every
reconnect, and would use only the first address. While a name server is silent, that thread answers
no heartbeat, and healthy links break. So libzmq only gets IP addresses, never a name.

Rules:
    - Each look-up has a thread of its own, never one of asyncio's pool. At its end, the
      application's ``asyncio.run`` would wait for that pool as long as the name server is silent.
      Closing the transport waits for no look-up.
    - At most one look-up of each name runs at a time, and at most ``LOOKUPS_MAX`` in total. Further
      look-ups wait in a queue.
    - The last known addresses are kept until the name server returns others.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
from collections import deque
from collections.abc import Callable, Iterable

from dynamokv import limits
from dynamokv.util.logs import get_logger
from dynamokv.util.threads import OwnThread

log = get_logger("dynamokv.transport")

type LookUp = Callable[[str], Iterable[str]]
"""All addresses of a host name. May block. Raises ``OSError`` or ``UnicodeError`` if there are
none."""


def look_up(host: str) -> list[str]:
    """``getaddrinfo`` of the operating system."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except socket.gaierror:
        if not host.endswith("."):
            raise
        # The final dot marks a complete name for name servers. The names in /etc/hosts have no
        # final dot, so try again without it.
        found = socket.getaddrinfo(host.rstrip("."), None, type=socket.SOCK_STREAM)
    return [str(ip) for *_, (ip, *_) in found]


def literal(host: str) -> tuple[str, ...]:
    """The addresses of a host that needs no look-up; empty for other names. An IP address stands
    for itself, and ``localhost`` for this machine in both families, whatever a name server returns
    (RFC 6761, 6.3)."""
    if host.rstrip(".").lower() == "localhost":
        return ("127.0.0.1", "::1")
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return ()
    return (host,)


class HostNames:
    """The host names of one transport's peers, and their IP addresses.

    Attributes:
        known: the last known addresses of each name; empty if it never had one.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, look_up: LookUp) -> None:
        self.known: dict[str, tuple[str, ...]] = {}
        self._loop = loop
        self._look_up = look_up
        # For each name that is queued or being looked up, its callbacks, as an ordered set.
        self._waiting: dict[str, dict[Callable[[], None], None]] = {}
        self._queue: deque[str] = deque()
        self._under_way = 0

    def ask(self, host: str, then: Callable[[], None]) -> None:
        """Look a name up, and call ``then`` when ``known`` has the result."""
        if host not in self._waiting:
            self._waiting[host] = {}
            self._queue.append(host)
        self._waiting[host][then] = None
        self._start_queued()

    async def find(self, host: str) -> tuple[str, ...]:
        """The addresses of a host, looked up if necessary; empty if it has none."""
        if ips := literal(host):
            return ips
        asked = asyncio.Event()
        self.ask(host, asked.set)
        await asked.wait()
        return self.known.get(host, ())

    def _start_queued(self) -> None:
        while self._queue and self._under_way < limits.LOOKUPS_MAX:
            host = self._queue.popleft()
            self._under_way += 1
            try:
                OwnThread("dynamokv-look-up", self._work, host).start()
            except RuntimeError as error:  # the thread limit is reached
                self._loop.call_soon(self._settle, host, (), str(error))

    def _work(self, host: str) -> None:
        """Run one look-up, in its own thread."""
        ips: tuple[str, ...] = ()
        why = "it has no address"
        try:
            # In lower case: a name server may compare letter by letter, though it should not.
            ips = tuple(dict.fromkeys(self._look_up(host.lower())))
        except (OSError, UnicodeError) as error:
            why = str(error)
        with contextlib.suppress(RuntimeError):  # the loop is closed, and with it the transport
            self._loop.call_soon_threadsafe(self._settle, host, ips, why)

    def _settle(self, host: str, ips: tuple[str, ...], why: str) -> None:
        """Take the result of a look-up, on the event loop. ``why`` explains an empty ``ips``."""
        self._under_way -= 1
        if ips:
            self.known.pop(host, None)
            self.known[host] = ips
        elif host not in self.known:
            self.known[host] = ()
            log.warning("cannot look up the host name %r: %s", host, why)
        if len(self.known) > limits.HOST_NAMES_MAX:
            del self.known[next(iter(self.known))]
        for then in self._waiting.pop(host):
            then()
        self._start_queued()
