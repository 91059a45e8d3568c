"""A delay line: a TCP proxy on loopback that holds all bytes for a time. It needs no privileges.

It does the work of netem, which needs root, and which many kernels of virtual machines lack.

Rules:
    - It sleeps in ``select``, which counts microseconds. asyncio rounds up to a millisecond, and
      polling would take a core from what is measured.
    - Bytes are read while earlier ones wait, so the delay does not limit the throughput.
    - One thread serves all connections. A receiver whose buffers are full therefore delays all.
    - A real network waits for no core, so that thread has real-time priority where it may.
"""

from __future__ import annotations

import contextlib
import os
import select
import selectors
import socket
import threading
import time
from collections import deque
from collections.abc import Iterator
from functools import partial
from typing import Final

from benchmarks.harness.servers import HOST

READ_BYTES: Final = 64 * 1024
"""A larger buffer would cost system calls for its memory, at each read."""


class DelayLine:
    """Forwards connections for as long as its process lives. The public methods are jobs."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._selector = selectors.DefaultSelector()
        self._under_way = deque[tuple[float, socket.socket, bytes]]()
        threading.Thread(target=self._run, daemon=True).start()

    def set_delay(self, seconds: float) -> None:
        """The time for which each direction holds its bytes."""
        self._seconds = seconds

    def route(self, target: int) -> int:
        """A new port that leads to the port ``target``."""
        server = socket.create_server((HOST, 0))
        self._selector.register(server, selectors.EVENT_READ, partial(self._accept, server, target))
        return int(server.getsockname()[1])

    def _run(self) -> None:
        with contextlib.suppress(AttributeError, PermissionError):
            os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        under_way = self._under_way
        while True:
            wait = max(0.0, under_way[0][0] - time.monotonic()) if under_way else None
            if select.select([self._selector], [], [], wait)[0]:
                now = time.monotonic()
                for key, _ in self._selector.select(0):
                    key.data(now)
            while under_way and under_way[0][0] <= time.monotonic():
                self._deliver(*under_way.popleft()[1:])

    def _accept(self, server: socket.socket, target: int, _now: float) -> None:
        near = server.accept()[0]
        try:
            far = socket.create_connection((HOST, target))
        except OSError:
            near.close()
            return
        for source, sink in ((near, far), (far, near)):
            with contextlib.suppress(OSError):  # It may be reset already.
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._selector.register(source, selectors.EVENT_READ, partial(self._read, source, sink))

    def _read(self, source: socket.socket, sink: socket.socket, now: float) -> None:
        try:
            data = source.recv(READ_BYTES)
        except OSError:
            data = b""
        self._under_way.append((now + self._seconds, sink, data))
        if not data:
            self._close(source)

    def _deliver(self, sink: socket.socket, data: bytes) -> None:
        """No data means that the other end has closed."""
        if not data:
            self._close(sink)
            return
        with contextlib.suppress(OSError):  # The next read sees the same error.
            sink.sendall(data)

    def _close(self, connection: socket.socket) -> None:
        if connection.fileno() >= 0:
            self._selector.unregister(connection)
            connection.close()


@contextlib.contextmanager
def delay_line(seconds: float) -> Iterator[DelayLine]:
    """The subject of a child."""
    yield DelayLine(seconds)
