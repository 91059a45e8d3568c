"""Transports for tests, and what their owners hear."""

from __future__ import annotations

import asyncio
import random
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import zmq

from dynamokv.security.keyring import Keyring
from dynamokv.transport.host_names import LookUp
from dynamokv.transport.zeromq import ZeroMQTransport

GREETING = b"\xff\x00\x00\x00\x00\x00\x00\x00\x01\x7f\x03\x00NULL" + bytes(48)
"""What a ZMTP 3 peer says first: signature, version, mechanism, filler (rfc.zeromq.org/spec/23)."""

HTTP = b"GET / HTTP/1.1\r\nHost: 127.0.0.1\r\nUser-Agent: curl/8.5.0\r\nAccept: */*\r\n\r\n"
TLS = bytes.fromhex("16030100c8010000c40303") + random.Random(1).randbytes(189)

GARBAGE: dict[str, bytes] = {
    "nothing": b"",
    "zeros": bytes(100),
    "ones": b"\xff" * 100,
    "http": HTTP,
    "http, a lot": HTTP * 50,
    "http, short": b"GET /\r\n\r\n",
    "tls": TLS,
    "ssh": b"SSH-2.0-OpenSSH_9.6\r\n",
    "redis": b"*1\r\n$4\r\nPING\r\n",
    "half a greeting": GREETING[:20],
    "a greeting and random bytes": GREETING + random.Random(2).randbytes(200),
    "another mechanism": GREETING[:12] + b"CURVE" + GREETING[17:],
    "an older protocol": GREETING[:10] + b"\x01" + b"\x05\x00" + b"\x01\x00\x05hello",
    "the oldest protocol": b"\x01\x00\x06\x00hello" * 3,
    **{f"random {seed}": random.Random(seed).randbytes(40 * seed) for seed in range(1, 9)},
}

FROZEN = """
import os, signal, zmq
socket = zmq.Context().socket(zmq.ROUTER)
port = socket.bind_to_random_port("tcp://127.0.0.1")
print(port, flush=True)
while True:
    socket.recv()
    print("got", flush=True)
"""


def no_names(host: str) -> list[str]:
    """For tests without names: no question may leave this machine."""
    raise OSError(f"{host} is not known here")


class End:
    """A transport with a listener that writes everything down."""

    def __init__(self, look_up: LookUp = no_names, keyring: Keyring | None = None) -> None:
        self.frames: list[bytes] = []
        self.of_clients: list[bytes] = []
        self.sources: list[bytes] = []
        self.links: list[tuple[bytes, bool]] = []
        self.transport = ZeroMQTransport(asyncio.get_running_loop(), look_up, keyring)
        self.transport.listener = self

    @property
    def up(self) -> dict[bytes, bool]:
        """The last that was said of each link."""
        return dict(self.links)

    def on_frame(self, source: bytes, frame: bytes, *, is_client: bool = False) -> None:
        self.sources.append(source)
        self.frames.append(frame)
        if is_client:
            self.of_clients.append(frame)

    def on_drained(self) -> None:
        pass

    def on_link(self, peer: bytes, up: bool) -> None:
        self.links.append((peer, up))


@contextmanager
def ends(count: int, look_up: LookUp = no_names) -> Iterator[list[End]]:
    """Transports, closed at the end."""
    made: list[End] = []
    try:
        for _ in range(count):
            made.append(End(look_up))
        yield made
    finally:
        for end in made:
            end.transport.close()


@contextmanager
def raw_socket(kind: int, address: str, identity: bytes = b"") -> Iterator[zmq.Socket[bytes]]:
    """A plain ZeroMQ socket, connected: a peer that does not keep our rules."""
    with zmq.Context() as context, context.socket(kind) as raw:
        raw.setsockopt(zmq.LINGER, 2000)
        if identity:
            raw.setsockopt(zmq.IDENTITY, identity)
        raw.connect(f"tcp://{address}")
        yield raw


@contextmanager
def tcp(address: str) -> Iterator[socket.socket]:
    """A plain connection."""
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port)), timeout=10.0) as connection:
        yield connection


@contextmanager
def peer_process() -> Iterator[tuple[subprocess.Popen[str], str]]:
    """A process that takes frames, and its address; for freezing and killing."""
    with subprocess.Popen(
        [sys.executable, "-c", FROZEN], stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout is not None
            yield process, f"127.0.0.1:{int(process.stdout.readline())}"
        finally:
            process.kill()


def open_descriptors() -> int:
    """How many descriptors this process has open."""
    return len(list(Path("/dev/fd").iterdir()))


def native_threads() -> int:
    """How many threads this process has, those of C libraries included."""
    return len(list(Path("/proc/self/task").iterdir()))
