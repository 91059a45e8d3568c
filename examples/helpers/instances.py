"""The processes of a service whose instances are members, on a network that can be partitioned."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from typing import IO

import dynamokv
from examples.helpers.balancer import free_ports
from examples.helpers.network import Network

PATIENCE_SECONDS = 60


class Instances:
    """The instances of ``app.py`` in the folder ``source``, by the ports of their pages.

    Attributes:
        ports: where their members listen.
        members: the addresses at which these reach each other, through the ``network``.
        log: takes their warnings, in place of stderr.
    """

    def __init__(
        self, source: Path, folder: str, network: Network, log: IO[str] | None = None
    ) -> None:
        self.source = source
        self.folder = folder
        self.network = network
        self.log = log
        self.seeds: list[str] = []
        self.ports: dict[int, int] = {}
        self.members: dict[int, str] = {}
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    async def add(self, count: int) -> list[int]:
        """Start more instances."""
        ports = free_ports(3 * count)
        pages = ports[::3]
        for page, port, public in zip(pages, ports[1::3], ports[2::3], strict=True):
            self.ports[page], self.members[page] = port, f"127.0.0.1:{public}"
            await self.network.forward(public, port)
        self.seeds = self.seeds or list(self.members.values())
        for page in pages:
            self.start(page)
        return pages

    def start(self, page: int) -> None:
        """Start one, or start it again where it was."""
        settings = {
            "DYNAMOKV_ADDRESS": f"127.0.0.1:{self.ports[page]}",
            "DYNAMOKV_ADVERTISE": self.members[page],
            "DYNAMOKV_SEEDS": ",".join(self.seeds),
            "DYNAMOKV_DATA_DIR": f"{self.folder}/{page}",
        }
        options = ["--log-level=critical", f"--port={page}", f"--app-dir={self.source}"]
        command = [sys.executable, "-m", "uvicorn", "app:app", "--limit-concurrency=256", *options]
        self.running[page] = subprocess.Popen(command, env=os.environ | settings, stderr=self.log)
        self.network.pids[self.ports[page]] = self.running[page].pid

    async def settle(self) -> None:
        """Wait until every instance has its share of the keys."""
        async with dynamokv.DistributedKVStore(nodes=self.seeds) as kv:
            for _ in range(10 * PATIENCE_SECONDS):
                status = await kv.status()
                if len(status["members"]) == len(self.running) and not status["changes"]:
                    return
                await asyncio.sleep(0.1)
        raise TimeoutError(f"the ring has not settled: {status['changes']}")

    def kill(self, page: int) -> None:
        """End one without warning."""
        process = self.running.pop(page)
        process.kill()
        process.wait()

    async def stop(self, page: int) -> None:
        """Stop one."""
        process = self.running.pop(page)
        process.terminate()
        await asyncio.to_thread(process.wait)
