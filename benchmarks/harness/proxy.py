"""A TCP proxy on loopback that delays all bytes, like a long line. It needs no privileges."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from functools import partial
from typing import Final

from benchmarks.harness.servers import HOST
from dynamokv.limits import MiB

READ_BYTES: Final = MiB


@contextlib.asynccontextmanager
async def delaying(routes: Mapping[int, int], seconds: float) -> AsyncIterator[None]:
    """Forward each port of ``routes`` to its value. Each direction takes ``seconds`` longer."""
    async with contextlib.AsyncExitStack() as stack:
        for port, target in routes.items():
            server = await asyncio.start_server(partial(_connect, target, seconds), HOST, port)
            stack.callback(server.close)
        yield


async def _connect(
    target: int, seconds: float, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        far_reader, far_writer = await asyncio.open_connection(HOST, target)
        await asyncio.gather(_copy(reader, far_writer, seconds), _copy(far_reader, writer, seconds))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, seconds: float) -> None:
    """Bytes are read while earlier ones wait, so the delay does not limit the throughput."""
    loop, under_way = asyncio.get_running_loop(), asyncio.Queue[tuple[float, bytes]]()

    async def receive() -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(READ_BYTES):
                under_way.put_nowait((loop.time() + seconds, data))
        under_way.put_nowait((0.0, b""))

    async def send() -> None:
        with contextlib.closing(writer):
            while (next_up := await under_way.get())[1]:
                due, data = next_up
                await asyncio.sleep(due - loop.time())
                writer.write(data)

    await asyncio.gather(receive(), send())
