"""``python -m benchmarks.elastic``: what calls notice while members join, leave and are replaced.

Three members with data directories, each in a process of its own, and a client, which checks every
read (``elastic_client``). It calls at half of the peak of all members that there will be at once:
they share the cores of this machine, and more members sustain less on it. Three more members join,
three leave, and two lose their disks and are replaced from other addresses: one after it was
stopped, one after it was killed. With ``--newcomer-bytes``, a newcomer is ended again and again
while it copies its share instead (``elastic_newcomer``).

The exit status is 1 if a read was lost or stale, or the newcomer began anew or never arrived.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from benchmarks.caller import ANSWER_SECONDS, calling
from benchmarks.child import Child, running
from benchmarks.elastic_client import Phase
from benchmarks.elastic_newcomer import Arrival, arrival
from benchmarks.latency import MILLISECONDS, SHARE
from benchmarks.open_loop import merged, percentile
from dynamokv import ClientConfig, DistributedKVStore
from dynamokv.config.parsing import number_of_bytes
from dynamokv.limits import PARTITIONS_DEFAULT, MiB

Progress = Callable[[str], None]

FIRST: Final = 3
BEFORE, LARGEST, AFTER, AT_LAST = "before", "all have joined", "after", "every key, at last"


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """How much of everything is done.

    Attributes:
        partitions: of the ring; with fewer, changes of an empty one are sooner done.
        largest: members of the ring whose peak is found out.
        share: of the peak, that is called.
        peak: seconds in which the peak is measured.
        steady: seconds of calls before the changes, after the joins, and at the end.
        joining, leaving, stopped, killed: members by their numbers, in this order. The last two
            kinds lose their disks, and are replaced.
        newcomer: bytes of the ring that a newcomer joins.
        timeout: seconds after which each of its starts ends.
    """

    keys: int
    partitions: int = PARTITIONS_DEFAULT
    largest: int
    share: float = SHARE
    peak: float
    steady: float
    joining: tuple[int, ...]
    leaving: tuple[int, ...]
    stopped: tuple[int, ...]
    killed: tuple[int, ...]
    newcomer: int
    timeout: float


FULL: Final = Counts(
    keys=200_000,
    largest=6,
    peak=5.0,
    steady=20.0,
    joining=(4, 5, 6),
    leaving=(1, 2, 4),
    stopped=(5,),
    killed=(6,),
    newcomer=0,
    timeout=5.0,
)
QUICK: Final = Counts(
    keys=1000,
    partitions=16,
    largest=1,
    share=0.03,
    peak=0.2,
    steady=0.5,
    joining=(4,),
    leaving=(1,),
    stopped=(),
    killed=(2,),
    newcomer=24 * MiB,
    timeout=1.0,
)


@dataclass(frozen=True, slots=True)
class Report:
    """What the client saw.

    Attributes:
        peak: calls a second that the largest ring sustains; ``rate``: those that began.
        seconds: of each phase.
        phases: the same, with their calls.
    """

    peak: float
    rate: float
    seconds: dict[str, float]
    phases: dict[str, Phase]

    @property
    def changes(self) -> Phase:
        """All phases in which members changed, as one."""
        names = [name for name in self.seconds if name not in (BEFORE, LARGEST, AFTER)]
        return together(self.phases[name] for name in names)


def together(phases: Iterable[Phase]) -> Phase:
    """Their sum."""
    found = Phase()
    for phase in phases:
        found.calls += phase.calls
        found.lost += phase.lost
        found.stale += phase.stale
        found.taken.update(phase.taken)
        found.failed.update(phase.failed)
        found.texts = phase.texts | found.texts
    return found


class Ring:
    """Members by their numbers, and the clients.

    Attributes:
        seconds: how long each phase took.
    """

    def __init__(self, folder: Path, stack: contextlib.AsyncExitStack, **settings: Any) -> None:
        self.folder = folder
        self.settings = settings
        self.members: dict[int, Child] = {}
        self.addresses: dict[int, str] = {}
        self.seconds: dict[str, float] = {}
        self.client: Child
        self.store: DistributedKVStore
        self._stack = stack

    async def start(self, number: int, **settings: Any) -> None:
        """Return when this member has its share."""
        seeds, log = list(self.addresses.values()), self.folder / f"{number}.stderr"
        data_dir = str(self._data_dir(number))
        self.members[number], self.addresses[number] = await self._stack.enter_async_context(
            calling("node", log, data_dir=data_dir, seeds=seeds, **self.settings, **settings)
        )

    async def connect(self, keys: int) -> None:
        """Connect the client that calls, and the one that changes members."""
        nodes = tuple(self.addresses.values())
        log = self.folder / "client.stderr"
        self.client, _ = await self._stack.enter_async_context(
            running("elastic_client", str(keys), *nodes, log=log, answer_seconds=ANSWER_SECONDS)
        )
        self.store = await self._stack.enter_async_context(
            DistributedKVStore(config=ClientConfig(nodes=nodes))
        )

    async def leave(self, number: int) -> None:
        """This member leaves, and its process ends."""
        await self.store.leave(self.addresses.pop(number))
        await self.members.pop(number).stop()

    async def lose(self, number: int, *, killed: bool) -> str:
        """This member ends, and its disk is gone. Returns its address."""
        member = self.members.pop(number)
        await (member.kill() if killed else member.stop())
        shutil.rmtree(self._data_dir(number))
        return self.addresses.pop(number)

    @contextlib.asynccontextmanager
    async def phase(self, name: str, rate: float = 0.0) -> AsyncIterator[None]:
        """What the client calls meanwhile belongs to this phase."""
        await self.client.ask("begin", phase=name, rate=rate)
        began = time.perf_counter()
        yield
        self.seconds[name] = time.perf_counter() - began

    def _data_dir(self, number: int) -> Path:
        return self.folder / f"data-{number}"


async def changed(counts: Counts, progress: Progress) -> Report:
    """All changes under load."""
    progress("finding out what the largest ring sustains")
    async with _ring(counts, counts.largest, counts.keys) as ring:
        peak = await ring.client.ask("peak", seconds=counts.peak)
    progress(f"putting {counts.keys:,} keys")
    async with _ring(counts, FIRST, counts.keys) as ring:
        rate = counts.share * peak
        progress(f"{rate:,.0f} calls a second")
        async with ring.phase(BEFORE, rate):
            await asyncio.sleep(counts.steady)
        await _change(ring, counts, progress)
        async with ring.phase(AFTER):
            await asyncio.sleep(counts.steady)
        found = await ring.client.ask("end")
        progress("reading every key")
        found[AT_LAST] = await ring.client.ask("read_all")
    phases = {name: _phase(told) for name, told in found.items()}
    return Report(peak, rate, ring.seconds, phases)


@contextlib.asynccontextmanager
async def _ring(counts: Counts, members: int, keys: int) -> AsyncIterator[Ring]:
    """A new ring with its clients and with so many keys."""
    async with contextlib.AsyncExitStack() as stack:
        name = stack.enter_context(tempfile.TemporaryDirectory(prefix="dynamokv-bench-"))
        ring = Ring(Path(name), stack, partitions=counts.partitions)
        for number in range(1, members + 1):
            await ring.start(number)
        await ring.connect(keys)
        await ring.client.ask("fill")
        yield ring


async def _change(ring: Ring, counts: Counts, progress: Progress) -> None:
    for number in counts.joining:
        progress(name := f"member {number} joins")
        async with ring.phase(name):
            await ring.start(number)
    async with ring.phase(LARGEST):
        await asyncio.sleep(counts.steady)
    for number in counts.leaving:
        progress(name := f"member {number} leaves")
        async with ring.phase(name):
            await ring.leave(number)
    for successor, number in enumerate((*counts.stopped, *counts.killed), max(counts.joining) + 1):
        killed = number in counts.killed
        progress(name := f"{'killed' if killed else 'stopped'} {number} is replaced")
        async with ring.phase(name):
            await ring.start(successor, replace=await ring.lose(number, killed=killed))


def _phase(told: dict[str, Any]) -> Phase:
    """As the client's process wrote it, in JSON."""
    return Phase(**told | {"taken": merged([told["taken"]]), "failed": Counter(told["failed"])})


def table(report: Report) -> list[str]:
    """The lines to print."""
    before = percentile(report.phases[BEFORE].taken, 0.99)
    rows = {**report.phases, "all changes": report.changes}
    lines = [
        f"peak {report.peak:,.0f} calls/s, {report.rate:,.0f} calls/s offered, half puts",
        f"{'':22}{'s':>7}{'calls':>10}{'failed':>8}{'lost':>6}{'stale':>6}"
        f"{'p50 ms':>9}{'p99 ms':>9}{'/ before':>10}",
    ]
    for name, phase in rows.items():
        seconds = f"{report.seconds[name]:.1f}" if name in report.seconds else ""
        line = f"{name:22}{seconds:>7}{phase.calls:10,}{phase.failed.total():8,}"
        line += f"{phase.lost:6}{phase.stale:6}"
        if phase.taken:
            p50, p99 = (percentile(phase.taken, fraction) for fraction in (0.5, 0.99))
            line += f"{p50 * MILLISECONDS:9.2f}{p99 * MILLISECONDS:9.2f}{p99 / before:10.2f}"
        lines.append(line)
    every = together(report.phases.values())
    return lines + [
        f"failed: {count:,} {name}, such as: {every.texts[name]}"
        for name, count in every.failed.items()
    ]


def summary(found: Arrival) -> str:
    """The line below the starts of a newcomer."""
    how = "arrived" if found.arrived else "did not arrive"
    anew = "some began anew" if found.anew else "none began anew"
    return (
        f"the newcomer {how} at start {len(found.starts)}; all starts copied {found.copied:,} rows "
        f"or a few more, of {found.rows:,}: {anew}, {found.missing:,} are missing"
    )


def size_of(text: str) -> int:
    """A number of bytes, with a unit such as ``1G`` or ``64MiB``."""
    return number_of_bytes(text + "B" if text[-1:] in tuple("kKMGT") else text)


def main(arguments: Sequence[str] | None = None) -> int:
    """Measure, print, and return the exit status."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.elastic")
    parser.add_argument("--keys", type=int, default=FULL.keys)
    parser.add_argument("--share", type=float, help="of the peak, that is called")
    parser.add_argument("--newcomer-bytes", type=size_of, default=0, metavar="BYTES")
    parser.add_argument("--timeout", type=float, default=FULL.timeout, metavar="SECONDS")
    parser.add_argument("--quick", action="store_true", help="both parts, in seconds")
    given = parser.parse_args(arguments)

    def progress(text: str) -> None:
        print(f"... {text}", file=sys.stderr, flush=True)

    wrong = False
    if given.quick or not given.newcomer_bytes:
        counts = QUICK if given.quick else replace(FULL, keys=given.keys)
        counts = replace(counts, share=given.share or counts.share)
        report = asyncio.run(changed(counts, progress))
        print(*table(report), sep="\n", flush=True)
        every = together(report.phases.values())
        wrong |= bool(every.lost or every.stale)
    if given.quick or given.newcomer_bytes:
        size = QUICK.newcomer if given.quick else given.newcomer_bytes
        timeout = QUICK.timeout if given.quick else given.timeout
        found = asyncio.run(arrival(size, timeout, progress))
        print(summary(found), flush=True)
        wrong |= found.anew or not found.arrived or bool(found.missing)
    return int(wrong)


if __name__ == "__main__":
    sys.exit(main())
