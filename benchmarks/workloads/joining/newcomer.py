"""A joining member is killed repeatedly while it copies its share, and must resume each time.

The newcomer is killed whenever it has copied a fixed amount, and restarted on the same data
directory until its copy is complete. If a start began the copy again, all starts together would
copy more rows than the ring has. The exit status is 1 if that happens, or if the newcomer does not
end up with every row.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Any, Final
from unittest import mock

from benchmarks.harness import calls, stores
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv import AsyncNode, Consistency
from dynamokv.limits import KiB, MiB
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.process.readiness import arrived
from dynamokv.runtime.startup import member as opening

VALUE: Final = (calls.VALUE * 66)[: 64 * KiB]
POLL_SECONDS: Final = 0.05
COPIES_MAX: Final = 2
"""The run ends once all starts together have copied the ring's rows this many times."""

GROUP: Final = "a newcomer is killed and restarted until it has copied a member's rows of 64 KiB"
FIGURES: Final = {
    "newcomer.rows": Figure(GROUP, "rows in the ring", "rows"),
    "newcomer.starts": Figure(GROUP, "starts", "times"),
    "newcomer.join": Figure(GROUP, "until join() returns, in each start", "s"),
    "newcomer.start.copied": Figure(GROUP, "rows copied by each start", "rows"),
    "newcomer.copied.over_rows": Figure(GROUP, "rows copied by all starts / rows", "x"),
    "newcomer.missing": Figure(GROUP, "rows that the newcomer lacks at the end", "rows"),
}
TARGETS: Final = {
    "newcomer.copied.over_rows": Target(
        "only rows copied since the last checkpoint are copied again", at_most=1.1, required=True
    ),
    "newcomer.missing": Target("the copy must complete", at_most=0, required=True),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    mebibytes: the values in the ring.
    step: a start is killed once it has copied this many MiB.
    rate: the most MiB that it copies in a second, so that the kill comes before the copy's end.
    timeout: the run fails if a start takes more seconds than this.
    """

    mebibytes: int = 1024
    step: int = 200
    rate: int = 200
    timeout: float = 60.0


FULL: Final = Counts()
QUICK: Final = Counts(mebibytes=24, step=13, rate=16)


async def measure(counts: Counts, results: Results) -> None:
    names = calls.names(counts.mebibytes * MiB // len(VALUE))
    copied: list[int] = []
    pushed, missing = 0, None
    async with cluster(1) as ring:
        progress(f"writing {len(names):,} values")
        await calls.put_all(await ring.client_here(), ((name, VALUE) for name in names), 16)
        while missing is None and sum(copied) < COPIES_MAX * len(names):
            fetched, missing = await _one_start(ring, counts, names, results)
            counters = await ring.members["a"].run(stores.counters)
            before, pushed = pushed, counters["repaired_by_exchange_pushed"]
            copied.append(fetched + pushed - before)
            progress(f"start {len(copied)} copied {copied[-1]:,} rows")
    results.add("newcomer.rows", len(names))
    results.add("newcomer.starts", len(copied))
    results.add("newcomer.start.copied", *copied)
    results.add("newcomer.copied.over_rows", sum(copied) / len(names))
    results.add("newcomer.missing", len(names) if missing is None else missing)


async def _one_start(
    ring: Cluster, counts: Counts, names: list[str], results: Results
) -> tuple[int, int | None]:
    """Return the rows that the start fetched, and the rows still missing if it is the last."""
    settings = ring.settings("newcomer") | {"background_bytes_per_second": counts.rate * MiB}
    child = await ring.spawn(_joining, settings, counts.timeout)
    step, fetched, complete = counts.step * MiB // len(VALUE), 0, False
    async with asyncio.timeout(counts.timeout):
        while fetched < step and not complete:
            await asyncio.sleep(POLL_SECONDS)
            fetched, joined, complete = await child.run(Newcomer.state)
    missing = await child.run(Newcomer.missing, names) if fetched < step else None
    await child.kill()
    if joined is not None:
        results.add("newcomer.join", joined)
    return fetched, missing


class Newcomer:
    """The joining member, inside its own process."""

    def __init__(self, node: AsyncNode) -> None:
        self._node = node
        self._runtimes: list[Runtime] = []
        self._joining = asyncio.create_task(self._join())

    def state(self) -> tuple[int, float | None, bool]:
        """The rows fetched so far, the seconds that the join took, and whether the copy is done."""
        fetched = sum(one.state.counters["repaired_by_exchange_fetched"] for one in self._runtimes)
        joined = self._joining.result() if self._joining.done() else None
        return fetched, joined, joined is not None and not self._node.status()["filling"]

    async def missing(self, names: list[str]) -> int:
        """How many of these keys the member's own replica lacks."""
        get, one = self._node.get, Consistency.ONE
        return sum([await get(name, consistency=one) is None for name in names])

    async def _join(self) -> float:
        began = time.perf_counter()
        with mock.patch.object(opening, "arrived", self._arrived):
            await self._node.start()
        return time.perf_counter() - began

    async def _arrived(self, runtime: Runtime, timeout: float) -> Runtime:
        """Keep the runtime, because ``metrics()`` has no counters before the member is ready."""
        self._runtimes.append(runtime)
        return await arrived(runtime, timeout)


@contextlib.asynccontextmanager
async def _joining(settings: Mapping[str, Any], timeout: float) -> AsyncIterator[Newcomer]:
    node = AsyncNode(config=stores.node_config(settings), timeout=timeout)
    async with contextlib.aclosing(node):
        yield Newcomer(node)
