"""Large frames travel in parts and arrive intact, so a slow link is not taken for a dead peer."""

from __future__ import annotations

import asyncio
import os
import platform
import random
import subprocess
import sys
from pathlib import Path

import pytest
import zmq

from dynamokv import limits
from dynamokv.transport.parts import PART_BYTES
from tests.network import FIRST_PORT, PEERS, in_own_network, slow_link
from tests.transport.ends import ends, raw_socket
from tests.waiting import until_async

ROOT = Path(__file__).resolve().parents[2]
SIZES = [PART_BYTES, PART_BYTES + 1, 2 * PART_BYTES, 2 * PART_BYTES + 1, 3 * limits.MiB]


@pytest.mark.asyncio
async def test_frames_of_all_sizes_arrive_both_ways() -> None:
    frames = [random.Random(size).randbytes(size) for size in SIZES]
    with ends(2) as (server, client):
        client.transport.connect(b"server", server.transport.bind("127.0.0.1:0"))
        await until_async(lambda: client.up.get(b"server"), "the link")
        for frame in frames:
            assert client.transport.send(b"server", frame)
        await until_async(lambda: len(server.frames) == len(frames), "the questions")
        for frame in frames:
            assert server.transport.send(server.sources[0], frame)
        await until_async(lambda: len(client.frames) == len(frames), "the answers")
        assert server.frames == client.frames == frames


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize(
    "sizes",
    [
        [PART_BYTES, 0],
        [PART_BYTES, PART_BYTES + 1],
        [PART_BYTES, 1, PART_BYTES],
        [PART_BYTES - 1, 1],
        [PART_BYTES + 1, 1],
        [PART_BYTES] * (limits.FRAME_BYTES_MAX // PART_BYTES + 1),
    ],
    ids=["empty end", "long end", "short middle", "short start", "long start", "too many"],
)
@pytest.mark.asyncio
async def test_other_messages_in_parts_are_dropped_whole(sizes: list[int]) -> None:
    with ends(1) as (end,), raw_socket(zmq.DEALER, end.transport.bind("127.0.0.1:0")) as raw:
        raw.send_multipart([bytes(size) for size in sizes])
        raw.send(b"after")
        await until_async(lambda: end.frames, "the frame after")
        assert end.frames == [b"after"]
        assert end.transport.frames_rejected == 1


FAULTS = """
import resource
from dynamokv.transport.parts import keep_heap

def faults():
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    for _ in range(20):
        copies = [b"x" * (1 << 20) for _ in range(6)]
        del copies
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before

faults()
given_back = faults()
keep_heap()
faults()
print(given_back, faults())
"""


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="about glibc's malloc")
def test_the_memory_of_large_frames_is_kept() -> None:
    """Every copy of a value had to be cleared by the kernel, page by page."""
    environment = {name: text for name, text in os.environ.items() if "MALLOC" not in name}
    run = subprocess.run(
        [sys.executable, "-c", FAULTS],
        cwd=ROOT, env=environment, capture_output=True, text=True, check=True,
    )  # fmt: skip
    given_back, kept = map(int, run.stdout.split())
    assert kept < given_back / 10


@pytest.mark.slow
def test_a_frame_that_takes_seconds_does_not_cost_the_link() -> None:
    """libzmq saw no whole message for the time of a heartbeat, and cut the connection. Made again,
    it met the same frame."""

    async def run() -> None:
        with ends(2) as (a, b):
            a.transport.bind(f"0.0.0.0:{FIRST_PORT}")
            b.transport.bind(f"0.0.0.0:{FIRST_PORT + 1}")
            a.transport.connect(b"b", f"{PEERS % 12}:{FIRST_PORT + 1}")
            b.transport.connect(b"a", f"{PEERS % 11}:{FIRST_PORT}")
            await until_async(lambda: a.up.get(b"b") and b.up.get(b"a"), "links both ways")
            assert a.transport.send(b"b", bytes(3 * limits.MiB))
            await until_async(lambda: b.frames, "the frame, after four seconds")
            assert a.links == [(b"b", True)]
            assert b.links == [(b"a", True)]

    def body() -> None:
        with slow_link(6, 100):
            asyncio.run(run())

    in_own_network(body)
