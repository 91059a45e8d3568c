"""The baseline: a round trip of 1 KB between two processes, with pyzmq alone.

The blocking echo uses plain ``send`` and ``recv``: the fastest round trip of pyzmq. The asyncio
echo uses ``add_reader`` at both ends: the limit for any library that drives ZeroMQ from asyncio.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

import zmq

from benchmarks.harness.calls import VALUE
from dynamokv.bench.child import Processes

_NOBLOCK: Final = int(zmq.NOBLOCK)
_SNDMORE: Final = int(zmq.SNDMORE)
_EVENTS: Final = int(zmq.EVENTS)
_POLLIN: Final = int(zmq.POLLIN)

Socket = zmq.Socket[bytes]


class BlockingEcho:
    def __init__(self, socket: Socket) -> None:
        self._socket = socket

    def latencies(self, count: int) -> list[float]:
        """The seconds of each round trip."""
        send, receive = self._socket.send, self._socket.recv
        durations = []
        for _ in range(count):
            started = time.perf_counter()
            send(VALUE)
            receive()
            durations.append(time.perf_counter() - started)
        return durations


class AsyncioEcho:
    def __init__(self, socket: Socket) -> None:
        self._socket = socket
        self._loop = asyncio.get_running_loop()
        self._reply: asyncio.Future[bytes] = self._loop.create_future()
        self._drain = _watch(self._loop, socket, self._receive)

    async def latencies(self, count: int) -> list[float]:
        """The seconds of each round trip."""
        send, drain, create_future = self._socket.send, self._drain, self._loop.create_future
        durations = []
        for _ in range(count):
            started = time.perf_counter()
            self._reply = reply = create_future()
            send(VALUE, _NOBLOCK)
            drain()
            await reply
            durations.append(time.perf_counter() - started)
        return durations

    def _receive(self) -> None:
        self._reply.set_result(self._socket.recv(_NOBLOCK))


class Echoes(NamedTuple):
    blocking: BlockingEcho
    on_loop: AsyncioEcho


async def start(processes: Processes) -> Echoes:
    """Start both echo servers as children, and connect to them."""

    async def connected(serve: Callable[[Socket], None]) -> Socket:
        server = await processes.spawn(_server, serve)
        context: zmq.Context[Socket] = zmq.Context()
        processes.callback(context.destroy, linger=0)
        socket = context.socket(zmq.DEALER)
        socket.connect(await server.run(str))
        return socket

    blocking, on_loop = await connected(_serve_blocking), await connected(_serve_asyncio)
    processes.callback(asyncio.get_running_loop().remove_reader, on_loop.fileno())
    return Echoes(BlockingEcho(blocking), AsyncioEcho(on_loop))


@contextlib.contextmanager
def _server(serve: Callable[[Socket], None]) -> Iterator[str]:
    """Echo in a thread, and yield the endpoint. The main thread waits without the GIL."""
    context: zmq.Context[Socket] = zmq.Context()
    socket = context.socket(zmq.ROUTER)
    port = socket.bind_to_random_port("tcp://127.0.0.1")
    threading.Thread(target=serve, args=(socket,), daemon=True).start()
    yield f"tcp://127.0.0.1:{port}"
    os._exit(0)  # The thread cannot be interrupted.


def _serve_blocking(socket: Socket) -> None:
    while True:
        route = socket.recv()
        message = socket.recv()
        socket.send(route, _SNDMORE)
        socket.send(message)


def _serve_asyncio(socket: Socket) -> None:
    def answer() -> None:
        route = socket.recv(_NOBLOCK)
        message = socket.recv(_NOBLOCK)
        socket.send(route, _NOBLOCK | _SNDMORE)
        socket.send(message, _NOBLOCK)

    loop = asyncio.new_event_loop()
    _watch(loop, socket, answer)
    loop.run_forever()


def _watch(
    loop: asyncio.AbstractEventLoop, socket: Socket, receive: Callable[[], None]
) -> Callable[[], None]:
    """Call ``receive`` for each message that arrives.

    The descriptor is edge-triggered, and a send may consume the edge. After a send outside of
    ``receive``, call the returned function.
    """
    option: Callable[[int], Any] = socket.getsockopt

    def drain() -> None:
        while option(_EVENTS) & _POLLIN:
            receive()

    loop.add_reader(socket.fileno(), drain)
    return drain
