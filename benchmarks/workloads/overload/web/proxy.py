"""An HTTP client that behaves like a reverse proxy, and the jobs that send load through it.

The client is minimal because it shares a core with the calm instances: a general one needs about as
much CPU time for a request as the server does.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
import socket
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from time import perf_counter
from typing import Final, NamedTuple

from benchmarks.harness import calls
from benchmarks.harness.servers import HOST
from dynamokv.bench.load import Call, Load, Outcomes

DRAIN_SECONDS: Final = 300.0
"""A server that has not answered its backlog by then hangs, and ends the run."""

READ_BYTES: Final = 4096
CONTENT_LENGTH: Final = re.compile(rb"content-length: *(\d+)", re.IGNORECASE)


class Refused(Exception):
    """All the connections that the proxy may open are in use."""


class BadStatus(Exception):
    """A server answered with another status than 200."""


class Connection:
    """A persistent HTTP/1.1 connection. Responses must have a ``Content-Length``.

    It uses a bare socket, because a spike opens thousands, and asyncio's transports cost more.
    """

    def __init__(self, port: int) -> None:
        self.is_open = True
        self._loop = asyncio.get_running_loop()
        self._received = b""
        self._body: asyncio.Future[bytes] = self._loop.create_future()
        self._socket = socket.socket()
        self._socket.setblocking(False)
        self._socket.connect_ex((HOST, port))
        self._loop.add_reader(self._socket.fileno(), self._receive)

    def get(self, path: str) -> asyncio.Future[bytes]:
        self._received, self._body = b"", self._loop.create_future()
        request = f"GET {path} HTTP/1.1\r\nHost: {HOST}\r\n\r\n".encode()
        try:
            self._socket.send(request)
        except OSError:  # It is still connecting. Any other error comes again.
            self._loop.add_writer(self._socket.fileno(), self._send_late, request)
        return self._body

    def close(self, error: Exception | None = None) -> None:
        """``error`` fails the request that is waiting, if there is one."""
        if error and not self._body.done():
            self._body.set_exception(error)
        if self.is_open:
            self.is_open = False
            self._loop.remove_reader(self._socket.fileno())
            self._loop.remove_writer(self._socket.fileno())
            self._socket.close()

    def _send_late(self, request: bytes) -> None:
        self._loop.remove_writer(self._socket.fileno())
        try:
            self._socket.send(request)
        except OSError as error:
            self.close(error)

    def _receive(self) -> None:
        try:
            if not (data := self._socket.recv(READ_BYTES)):
                raise ConnectionError("the server closed the connection")
        except OSError as error:
            self.close(error)
            return
        self._received += data
        head, is_complete, body = self._received.partition(b"\r\n\r\n")
        if not is_complete or self._body.done():
            return
        length = CONTENT_LENGTH.search(head)
        if not head.startswith(b"HTTP/1.1 200") or length is None:
            self.close(BadStatus(head.partition(b"\r\n")[0].decode()))
        elif len(body) >= int(length[1]):
            self._body.set_result(body)
            if b"connection: close" in head.lower():
                self.close()


class Proxy:
    """Opens another connection to its server whenever none is idle, up to a limit.

    Attributes:
        answered: the requests that have succeeded so far.
    """

    def __init__(self, port: int, limit: int = calls.CALLERS) -> None:
        self.answered = 0
        self._port, self._free = port, limit
        self._idle: list[Connection] = []

    async def get(self, path: str) -> bytes:
        """The body of a page."""
        if not self._free:
            raise Refused("all connections are in use")
        connection = self._connection()
        self._free -= 1
        try:
            body = await connection.get(path)
        except BaseException:
            connection.close()
            raise
        finally:
            self._free += 1
        self._idle.append(connection)
        self.answered += 1
        return body

    def close(self) -> None:
        while self._idle:
            self._idle.pop().close()

    def _connection(self) -> Connection:
        while self._idle:
            if (connection := self._idle.pop()).is_open:
                return connection
        return Connection(self._port)


@dataclass(frozen=True, slots=True)
class Traffic:
    """Requests for random keys, each to one of the ``ports``.

    Attributes:
        reads: the percentage of requests that read. The others write.
        connections: the limit for each port.
    """

    ports: Sequence[int]
    keys: int
    reads: int
    connections: int


class Offered(NamedTuple):
    """The result of an open loop.

    Attributes:
        rate: the answers a second while requests were offered.
        outcomes: those of all requests, however late they ended.
    """

    rate: float
    outcomes: Outcomes


# Jobs, for ``Child.run``.


async def fill(_: None, traffic: Traffic) -> None:
    """Write each key once."""
    with contextlib.closing(Proxy(traffic.ports[0])) as proxy:
        await calls.throughput(lambda key: proxy.get(f"/write/{key}"), calls.names(traffic.keys))


async def peak(_: None, traffic: Traffic, seconds: float) -> float:
    """The answers a second in a closed loop of 64 connections."""
    proxies = [Proxy(port) for port in traffic.ports]
    async with _load(proxies, traffic, seconds) as load:
        return (await load.run(seconds)).rate


async def offer(_: None, traffic: Traffic, rate: float, seconds: float) -> Offered:
    """Run an open loop, and wait for its last answer."""
    proxies = [Proxy(port, traffic.connections) for port in traffic.ports]
    async with _load(proxies, traffic, seconds) as load:
        # A fixed number of requests, so that a generator that is late does not prolong the spike.
        began, offering = perf_counter(), asyncio.create_task(load.offer(rate, seconds))
        await asyncio.sleep(seconds)
        answered = sum(proxy.answered for proxy in proxies) / (perf_counter() - began)
        return Offered(answered, await offering)


@contextlib.asynccontextmanager
async def _load(proxies: Sequence[Proxy], traffic: Traffic, seconds: float) -> AsyncIterator[Load]:
    def request(kind: str) -> Call:
        return lambda key: random.choice(proxies).get(f"/{kind}/{key}")

    # Both kinds are spread evenly, so that even a short turn has their shares.
    mix = ["read" if n * traffic.reads % 100 < traffic.reads else "write" for n in range(100)]
    try:
        async with asyncio.timeout(seconds + DRAIN_SECONDS):
            yield Load({kind: request(kind) for kind in ("read", "write")}, traffic.keys, mix)
    finally:
        for proxy in proxies:
            proxy.close()
