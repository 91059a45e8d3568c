"""A network that can be partitioned without root: a TCP proxy in front of each process.

A member that advertises the port of its proxy gets all its traffic through it. During a partition,
no byte passes between the sides, and no connection is closed or refused. So the members have to
notice the silence themselves, as when a switch fails.
"""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Collection
from contextlib import AsyncExitStack, closing, suppress
from functools import partial
from pathlib import Path

HOST = "127.0.0.1"
TCP_TABLES = [path for path in map(Path, ("/proc/net/tcp", "/proc/net/tcp6")) if path.exists()]
"""Linux lists its connections here. Other systems are asked with ``lsof``."""


class Network(AsyncExitStack):
    """The proxies, for ``async with``.

    Attributes:
        pids: by port, the process that listens there. The caller fills it in.
    """

    def __init__(self) -> None:
        super().__init__()
        self.pids: dict[int, int] = {}
        self._cut_off: set[int] = set()
        self._healed = asyncio.Event()

    async def forward(self, public: int, port: int) -> None:
        """Listen at the port ``public``, and pass its connections on to ``port``."""
        server = await asyncio.start_server(partial(self._serve, port), HOST, public)
        self.callback(server.close)

    def cut_off(self, ports: Collection[int]) -> None:
        """Let the processes of these ports reach only each other."""
        self._cut_off = {self.pids[port] for port in ports}
        self._healed.clear()

    def heal(self) -> None:
        """End the partition. Bytes that were held up arrive late, as after TCP's retries."""
        self._cut_off = set()
        self._healed.set()

    async def _serve(
        self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with closing(writer), suppress(OSError, asyncio.CancelledError):
            source, public = (writer.get_extra_info(it)[1] for it in ("peername", "sockname"))
            caller = await asyncio.to_thread(caller_of, source, public, [*self.pids.values()])
            ends = {caller, self.pids.get(port)}
            await self._wait_for_route(ends)
            far_reader, far_writer = await asyncio.open_connection(HOST, port)
            await asyncio.gather(
                self._copy(reader, far_writer, ends), self._copy(far_reader, writer, ends)
            )

    async def _copy(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, ends: set[int | None]
    ) -> None:
        with closing(writer):
            with suppress(OSError):
                while data := await reader.read(65_536):
                    await self._wait_for_route(ends)
                    writer.write(data)
                    await writer.drain()
            await self._wait_for_route(ends)  # The end of a connection does not cross a cut either.

    async def _wait_for_route(self, ends: set[int | None]) -> None:
        while ends & self._cut_off and ends - self._cut_off:
            await self._healed.wait()


def caller_of(source: int, target: int, pids: list[int]) -> int | None:
    """Which of these processes has connected from the port ``source`` to the port ``target``."""
    if not TCP_TABLES:
        command = ["lsof", "-nPt", "-a", f"-iTCP:{source}", "-p", ",".join(map(str, pids))]
        found = subprocess.run(command, capture_output=True, check=False).stdout.split()
        return int(found[0]) if found else None
    sockets = {
        f"socket:[{row[9]}]"
        for table in TCP_TABLES
        for row in map(str.split, table.read_text("ascii").splitlines())
        if row[1].endswith(f":{source:04X}") and row[2].endswith(f":{target:04X}")
    }
    return next((pid for pid in pids if sockets & _open_files(pid)), None)


def _open_files(pid: int) -> set[str]:
    names = set()
    with suppress(OSError):  # The process may have ended,
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(OSError):  # or have closed this file.
                names.add(descriptor.readlink().name)
    return names
