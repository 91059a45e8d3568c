"""Two runs that take turns, so that a drift of the machine's speed affects both alike.

The speed of a shared machine changes from second to second by more than most changes of the code
do. So both runs keep their processes, and only one of them measures at a time. The turn is a lock
in the parent: a run connects to its Unix socket to wait for the lock, and disconnects to release
it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path


@contextlib.asynccontextmanager
async def served(path: Path) -> AsyncIterator[None]:
    """Give turns to the runs that connect to this path, first come, first served."""
    turn = asyncio.Lock()

    async def give(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            async with turn:
                writer.write(b"\n")
                await reader.read()

    async with await asyncio.start_unix_server(give, path):
        yield


class Turns:
    """The turns of one run. Without a path, it is the only run, and never waits."""

    def __init__(self, path: Path | None = None) -> None:
        self._path = path
        self._held: asyncio.StreamWriter | None = None

    async def next(self) -> None:
        """Let the other run measure, and return when it is this one's turn again."""
        if self._path is not None:
            await self.end()
            reader, self._held = await asyncio.open_unix_connection(self._path)
            await reader.readline()

    async def end(self) -> None:
        """Give up the turn, if this run has it."""
        held, self._held = self._held, None
        if held is not None:
            held.close()
            await held.wait_closed()
