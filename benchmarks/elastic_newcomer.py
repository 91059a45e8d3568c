"""A newcomer that is ended again and again while it copies its share, and started on the same data
directory, until it arrives.

Its process says ten times a second how many rows it has fetched, and the other member counts those
that it has pushed. If a start began anew, rows would be copied again, and all starts together would
copy more than there are.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final
from unittest import mock

from benchmarks.caller import calling
from benchmarks.child import running, say
from benchmarks.member import config_of
from benchmarks.workload import VALUE
from dynamokv import AsyncNode, ClientConfig, Consistency, DistributedKVStore, JoinTimeout
from dynamokv.limits import KiB
from dynamokv.runtime.loop import Runtime
from dynamokv.runtime.startup import member as opening
from dynamokv.runtime.startup.readiness import arrived

VALUE_BYTES: Final = 64 * KiB
BATCH: Final = 16
FETCHED: Final = "repaired_by_exchange_fetched"
PUSHED: Final = "repaired_by_exchange_pushed"
SAY_SECONDS: Final = 0.1
FRUITLESS_MAX: Final = 5
"""Starts in a row that copy nothing, after which the newcomer is given up."""

AGAIN_MAX: Final = 0.1
"""Of all rows, how many may be copied twice, since a start may end between a copy and its note."""


@dataclass(slots=True)
class Arrival:
    """How a newcomer got in.

    Attributes:
        rows: that there are.
        missing: how many of them its own copy does not have in the end.
        starts: for each start the rows that it copied, and how it ended.
    """

    rows: int
    missing: int = 0
    starts: list[tuple[int, str]] = field(default_factory=list)

    @property
    def copied(self) -> int:
        """Rows that all starts copied together, without the last tenth of a second before a
        kill."""
        return sum(copied for copied, _ in self.starts)

    @property
    def arrived(self) -> bool:
        """Whether the last start became ready."""
        return self.starts[-1][1] == "arrived"

    @property
    def anew(self) -> bool:
        """Whether some start copied again what others had."""
        return self.copied > (1 + AGAIN_MAX) * self.rows


async def arrival(size: int, timeout: float, progress: Callable[[str], None]) -> Arrival:
    """Fill a ring of one member with so many bytes, and let another one join it."""
    found = Arrival(max(1, size // VALUE_BYTES))
    with tempfile.TemporaryDirectory(prefix="dynamokv-bench-") as name:
        folder = Path(name)
        member = calling("node", folder / "a.stderr", data_dir=str(folder / "a"), seeds=[])
        async with member as (seed, address):
            progress(f"putting {found.rows:,} values of {VALUE_BYTES // KiB} KiB")
            await _fill(address, found.rows)
            pushed = 0
            while not (found.starts and found.arrived):
                said = await _start(folder, address, timeout, found.rows)
                before, pushed = pushed, (await seed.ask("counters", names=[PUSHED]))[PUSHED]
                copied = said["fetched"] + pushed - before
                found.starts.append((copied, said["how"]))
                found.missing = said["missing"]
                when = "" if said["joined"] is None else f"; join took {said['joined']:.1f} s"
                progress(f"start {len(found.starts)}: copied {copied:,} rows, {said['how']}{when}")
                last = found.starts[-FRUITLESS_MAX:]
                if len(last) == FRUITLESS_MAX and not any(rows for rows, _ in last):
                    break
    return found


async def _fill(address: str, rows: int) -> None:
    value = (VALUE * (VALUE_BYTES // len(VALUE) + 1))[:VALUE_BYTES]
    async with DistributedKVStore(config=ClientConfig(nodes=(address,))) as store:
        for first in range(0, rows, BATCH):
            numbers = range(first, min(first + BATCH, rows))
            (await store.batch_put({f"row-{n}": value for n in numbers})).raise_for_errors()


async def _start(folder: Path, seed: str, timeout: float, rows: int) -> dict[str, Any]:
    """One process, killed after the timeout: the last that it said."""
    arguments = (str(folder / "newcomer"), seed, str(timeout), str(rows))
    log = folder / "newcomer.stderr"
    async with running("elastic_newcomer", *arguments, log=log) as (child, first):
        said: dict[str, Any] = first
        ends = time.perf_counter() + timeout
        while not said["how"]:
            if time.perf_counter() > ends:
                await child.kill()
                return said | {"how": "killed"}
            said = await child.answer()
        return said


class Newcomer:
    """The member that joins, as its own process sees it.

    Attributes:
        joined: seconds after which ``join`` returned.
    """

    def __init__(self, data_dir: str, seed: str, timeout: str, rows: str) -> None:
        self.node = AsyncNode(config=config_of(Path(data_dir), (seed,)), timeout=float(timeout))
        self.rows = int(rows)
        self.joined: float | None = None
        self._runtimes: list[Runtime] = []

    async def run(self) -> None:
        """Join, say how far it is until it has its share, and end with stdin."""
        with mock.patch.object(opening, "arrived", self._noted):
            began = time.perf_counter()
            joining = asyncio.create_task(self.node.start())
            while not joining.done() or self.node.status()["filling"]:
                self._say("")
                await asyncio.wait([joining], timeout=SAY_SECONDS)
                if not joining.done():
                    continue
                if isinstance(joining.exception(), JoinTimeout):
                    return self._say("timed out")
                if self.joined is None:
                    self.joined = time.perf_counter() - began
                    await joining
                await asyncio.sleep(SAY_SECONDS)
        self._say("arrived", await self._missing())
        await asyncio.to_thread(sys.stdin.read)
        await self.node.aclose()

    def _say(self, how: str, missing: int = 0) -> None:
        fetched = sum(one.state.counters[FETCHED] for one in self._runtimes)
        say({"fetched": fetched, "joined": self.joined, "how": how, "missing": missing})

    async def _missing(self) -> int:
        """Rows that this member's own copy does not have."""
        get, one = self.node.get, Consistency.ONE
        return sum([await get(f"row-{n}", consistency=one) is None for n in range(self.rows)])

    async def _noted(self, runtime: Runtime, timeout: float) -> Runtime:
        """Keep the runtime, because ``metrics()`` has no figures before the member is ready."""
        self._runtimes.append(runtime)
        return await arrived(runtime, timeout)


if __name__ == "__main__":
    asyncio.run(Newcomer(*sys.argv[1:]).run())
