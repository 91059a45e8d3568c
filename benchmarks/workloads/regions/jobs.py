"""What the members, the clients and the two ends of a plain TCP connection do in their children."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import socket
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

from benchmarks.harness import calls, wan
from dynamokv import AsyncNode, Consistency, DistributedKVStore
from dynamokv.bench.load import Load, Outcomes
from dynamokv.limits import MiB

Handle = AsyncNode | DistributedKVStore

READ_PAUSE_SECONDS: Final = 0.02
"""Between the repeated reads of a caller."""
WRITERS: Final = 8
LOAD_KEYS: Final = 200
TCP_PORT: Final = 7400


def _call(kv: Handle, call: str) -> Callable[[str], Awaitable[Any]]:
    """``call`` is a method and a level, such as "put.ONE", or "get.atomic"."""
    method, level = call.split(".")
    target, options = (kv.atomic(), {}) if level == "atomic" else (kv, {"consistency": level})
    arguments = (calls.VALUE,) if method == "put" else ()
    return lambda key: getattr(target, method)(key, *arguments, **options)


async def _seconds(call: Callable[[str], Awaitable[Any]], key: str) -> float:
    began = time.perf_counter()
    await call(key)
    return time.perf_counter() - began


async def prepare(kv: Handle, keys: Sequence[str]) -> None:
    """Write each key once, as an ordinary and as an atomic one."""
    for call in ("put.ALL", "put.atomic"):
        await asyncio.gather(*map(_call(kv, call), keys))


async def timed(kv: Handle, call: str, keys: Sequence[str]) -> list[float]:
    """The seconds of one call for each key, one after another."""
    return [await _seconds(_call(kv, call), key) for key in keys]


async def read_repeatedly(
    kv: Handle, keys: Sequence[str], seconds: float
) -> dict[str, list[float]]:
    """Read ordinary and atomic keys for so long, and return the seconds of one more turn."""

    async def read(call: str) -> list[float]:
        end, turns = time.monotonic() + seconds, itertools.cycle(keys)
        while time.monotonic() < end:
            await asyncio.gather(_call(kv, call)(next(turns)), asyncio.sleep(READ_PAUSE_SECONDS))
        return await timed(kv, call, keys)

    kinds = ("get.QUORUM", "get.atomic")
    return dict(zip(kinds, await asyncio.gather(*map(read, kinds)), strict=True))


async def write_random(kv: Handle, level: str, count: int, size: int) -> int:
    """Put so many values that cannot be compressed. Returns how many of the writes were sloppy."""
    numbers, wanted = iter(range(count)), Consistency[level]

    async def write() -> int:
        puts = (kv.put(f"{level} {n}", os.urandom(size), consistency=wanted) for n in numbers)
        return sum([(await put).sloppy for put in puts])

    return sum(await asyncio.gather(*(write() for _ in range(WRITERS))))


async def local_load(kv: Handle, rate: float, seconds: float) -> Outcomes:
    """Gets and puts at ``LOCAL_QUORUM`` in an open loop."""
    named = {method: _call(kv, f"{method}.LOCAL_QUORUM") for method in ("put", "get")}
    return await Load(named, LOAD_KEYS).offer(rate, seconds)


@contextlib.contextmanager
def listener(namespace: str, host: str) -> Iterator[socket.socket]:
    """The subject of both ends of the plain connection."""
    wan.enter(namespace)
    with socket.create_server((host, TCP_PORT)) as server:
        yield server


def send_bytes(server: socket.socket, mebibytes: int) -> None:
    with server.accept()[0] as connection:
        for _ in range(mebibytes):
            connection.sendall(bytes(MiB))


def receive_bytes(_: socket.socket, host: str) -> float:
    """The bytes per second of a new connection, from its handshake to its end."""
    began = time.perf_counter()
    with socket.create_connection((host, TCP_PORT)) as connection:
        received = sum(iter(partial(connection.recv_into, bytearray(MiB)), 0))
    return received / (time.perf_counter() - began)
