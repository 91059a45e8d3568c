"""The delay line passes on bytes and the ends of connections."""

import asyncio
import random
import socket

import pytest

from benchmarks.harness.proxy import READ_BYTES, DelayLine, delay_line
from benchmarks.harness.servers import HOST
from dynamokv.bench.child import Processes

pytestmark = pytest.mark.program

DATA = random.Random(0).randbytes(5 * READ_BYTES)


def test_all_bytes_arrive_in_order_before_the_end_and_a_closed_port_stops_nothing():
    async def greet(reader, writer):
        writer.write((await reader.readexactly(len(DATA)))[::-1])
        writer.close()
        await writer.wait_closed()

    async def exchange(line, port, data):
        reader, writer = await asyncio.open_connection(HOST, await line.run(DelayLine.route, port))
        writer.write(data)
        answer = await reader.read()
        writer.close()
        await writer.wait_closed()
        return answer

    async def run(closed):
        async with Processes() as processes, await asyncio.start_server(greet, HOST, 0) as server:
            line = await processes.spawn(delay_line, 0.005)
            assert await exchange(line, closed.getsockname()[1], b"") == b""
            assert await exchange(line, server.sockets[0].getsockname()[1], DATA) == DATA[::-1]

    with socket.socket() as closed:
        closed.bind((HOST, 0))
        asyncio.run(run(closed))
