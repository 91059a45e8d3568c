"""The network between the hosts of a benchmark: loopback, or loopback with a longer round trip.

All connections between hosts pass one delay line, those of the other stores too. The line's own
work takes about as long as a short round trip, so its delay is calibrated with an echo.
"""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Iterator
from socketserver import BaseRequestHandler, ThreadingTCPServer
from statistics import median
from threading import Thread
from typing import Any, Final

import dynamokv
from benchmarks.harness import servers, stores
from benchmarks.harness.calls import MILLISECONDS, VALUE
from benchmarks.harness.cluster import free_ports
from benchmarks.harness.figures import Figure, Results
from benchmarks.harness.proxy import READ_BYTES, DelayLine, delay_line
from benchmarks.harness.servers import HOST
from dynamokv.bench.child import Child, Processes

LOOPBACK: Final = "loopback"
ROUND_TRIPS: Final = {"250us": 0.00025, "1ms": 0.001}
"""The other networks, with the seconds that each adds to a round trip on loopback."""

TITLES: Final = {LOOPBACK: "on loopback"} | {
    name: f"with a round trip of {seconds * MILLISECONDS:g} ms"
    for name, seconds in ROUND_TRIPS.items()
}

CALIBRATIONS: Final = 3
PINGS: Final = 30
PING_PAUSE_SECONDS: Final = 0.001
"""A process that has slept answers more slowly, and the calls of the workloads have pauses too."""


def figures(workload: str) -> dict[str, Figure]:
    """The figures that ``Network.report`` adds."""
    group = "round trip of an echo of 1 KB, above that on loopback"
    return {
        f"{workload}.{name}.round_trip": Figure(group, f"measured {TITLES[name]}", "ms")
        for name in ROUND_TRIPS
    }


class Network:
    """A network of ``TITLES``, after ``start``. What it starts belongs to ``processes``."""

    def __init__(self, processes: Processes, name: str = LOOPBACK) -> None:
        self.name = name
        self._processes = processes
        self._line: Child | None = None
        self._echo_ports = (0, 0)

    async def start(self) -> Network:
        if wanted := ROUND_TRIPS.get(self.name):
            delay = wanted / 2
            self._line = await self._processes.spawn(delay_line, delay)
            port = await (await self._processes.spawn(_echo)).run(int)  # The subject is the port.
            self._echo_ports = port, await self.to(port)
            for _ in range(CALIBRATIONS):
                excess = _round_trip(*self._echo_ports) - wanted
                delay = min(max(0.0, delay - excess / 2), wanted / 2)
                await self._line.run(DelayLine.set_delay, delay)
        return self

    def report(self, workload: str, results: Results) -> None:
        """Measure the round trip, for one round. This blocks for a tenth of a second."""
        if self._line:
            seconds = _round_trip(*self._echo_ports)
            results.add(f"{workload}.{self.name}.round_trip", seconds * MILLISECONDS)

    async def to(self, port: int) -> int:
        """The port at which other hosts reach this one."""
        return await self._line.run(DelayLine.route, port) if self._line else port

    async def hosts(self, processes: Processes, count: int) -> list[dict[str, Any]]:
        """The settings of each host's shared member, with a secret, and files of ``processes``."""
        secret = processes.folder / "ring.secret"
        secret.touch(0o600)
        secret.write_text(dynamokv.new_secret(), "ascii")
        ports = free_ports(count)
        seeds = [f"{HOST}:{await self.to(port)}" for port in ports]
        ring = {"shared": True, "seeds": seeds, "secret_file": str(secret), "expect_members": count}
        return [
            {"address": f"{HOST}:{port}", "data_dir": str(processes.folder / f"host-{port}")}
            | ({"advertise": seed} if self._line else {})
            | ring
            | stores.common_settings()
            for port, seed in zip(ports, seeds, strict=True)
        ]

    async def server(self, store: str) -> int:
        """Start "redis", "durable" or "postgres" on hosts of its own, and return its port."""
        spawn, folder = self._processes.spawn, self._processes.folder
        if store == "durable":
            ports = free_ports(1 + servers.REPLICAS)
            primary = await self.to(ports[0])
            await spawn(servers.durable_redis, folder, ports, primary)
            return primary
        child = await (
            spawn(servers.redis, folder) if store == "redis" else spawn(servers.postgres)
        )
        return await self.to(await child.run(int))


def _round_trip(near_port: int, far_port: int) -> float:
    """The seconds that an echo takes longer at the second port, as a median."""
    with (
        socket.create_connection((HOST, near_port)) as near,
        socket.create_connection((HOST, far_port)) as far,
    ):
        return median(_ping(far) - _ping(near) for _ in range(PINGS))


def _ping(connection: socket.socket) -> float:
    time.sleep(PING_PAUSE_SECONDS)
    began = time.perf_counter()
    connection.sendall(VALUE)
    connection.recv(len(VALUE), socket.MSG_WAITALL)
    return time.perf_counter() - began


class _EchoHandler(BaseRequestHandler):
    def handle(self) -> None:
        while data := self.request.recv(READ_BYTES):
            self.request.sendall(data)


@contextlib.contextmanager
def _echo() -> Iterator[int]:
    """The port of a server that returns all bytes, for as long as its process lives."""
    server = ThreadingTCPServer((HOST, 0), _EchoHandler)
    server.daemon_threads = True
    Thread(target=server.serve_forever, args=(None,), daemon=True).start()
    yield server.server_address[1]
