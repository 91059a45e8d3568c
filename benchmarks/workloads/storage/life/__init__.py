"""A store's life: what overwrites, a queue, rest, deletes and sessions cost with each engine."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING, Any, Final

from benchmarks.harness.cluster import free_ports
from benchmarks.harness.figures import Figure, Results, Row, Target, progress
from benchmarks.harness.machine import HAS_PROC
from benchmarks.harness.report import shown
from benchmarks.workloads.storage.large.usage import Meter
from benchmarks.workloads.storage.life.application import (
    DAY,
    SESSION_BYTES,
    SMALL_BYTES,
    TURN_SECONDS,
    Application,
)
from benchmarks.workloads.storage.life.model import Model, data_bytes
from dynamokv.bench.child import Child, Processes
from dynamokv.limits import MiB

if TYPE_CHECKING:
    from benchmarks.workloads.storage import Counts

ENGINES: Final = ("lsm", "rocksdb")
STORIES: Final = ("overwrites", "queue", "rest", "deletes", "sessions")
SCALES: Final = (1, 4, 16, 64, 256)
SAMPLE_SECONDS: Final = 0.2

LABELS: Final = {
    "read": ("bytes read / the values", "x"),
    "written": ("bytes written / the values", "x"),
    "cpu": ("CPU time of a member", "s"),
    "peak": ("peak disk / the live values", "x"),
    "after": ("disk afterwards / the live values", "x"),
    "first": ("first poll of the emptied queue, CPU time", "ms"),
    "later": ("median poll of the emptied queue, CPU time", "ms"),
    "poll": ("a poll of the emptied queue / of a new one", "x"),
    "passes": ("passes over the store in a week", "x"),
    "collected": ("expired sessions that were collected", "%"),
}
BOUNDS: Final = {
    "queue.poll.lsm": Target("a run of collected rows is passed once", at_most=2),
    "overwrites.peak.lsm": Target("levels are sized from the largest one", at_most=1.55),
    "overwrites.written.lsm": Target("smaller levels cost no more writes", at_most=13),
    "sessions.read.lsm": Target("a span is scanned when enough of it has expired", at_most=85),
    "rest.passes.lsm": Target(
        "a scrub takes a week; none means a wrong model", at_most=2, at_least=0.25
    ),
}
"""They are for the default size and scale."""


async def measure(counts: Counts, results: Results) -> None:
    if not HAS_PROC:
        results.notes.append("skipped: a store's life needs Linux")
        return
    if counts.scale not in SCALES or not 1 <= counts.members <= 3 or counts.passes <= 0:
        raise SystemExit(f"give a --scale of {SCALES}, 1 to 3 --members, and --passes above 0")
    found: dict[str, float] = {}
    for engine in counts.engines:
        for stories, run in (
            ({"overwrites", "queue", "rest"}, Store.age),
            ({"deletes"}, Store.deletes),
            ({"sessions"}, Store.sessions),
        ):
            if stories.intersection(counts.stories):
                async with Store(engine, counts, found) as store:
                    await run(store)
    for story in ("load", *STORIES):
        for part, (label, unit) in LABELS.items():
            for engine in ENGINES:
                if (name := f"{story}.{part}.{engine}") in found:
                    figure = Figure(f"a store's life: {story}", f"{label}, {engine}", unit)
                    results.add_row(Row(f"storage.life.{name}", figure, (found[name],)))
    for name in filter(found.__contains__, BOUNDS):
        story, part, _ = name.split(".")
        label, unit = LABELS[part]
        figure = Figure("a store's life: the targets of lsm", f"{story}: {label}", unit)
        results.add_row(Row(f"storage.life.target.{name}", figure, (found[name],), BOUNDS[name]))


class Store(Processes):
    """A new ring with one engine. Its stories add their figures to ``found``."""

    def __init__(self, engine: str, counts: Counts, found: dict[str, float]) -> None:
        super().__init__()
        self._engine, self._counts, self._found = engine, counts, found
        self._bytes = round(counts.gigabytes * 1e9 / counts.scale)
        self._still_seconds = counts.seconds / 20
        self._addresses = [f"127.0.0.1:{port}" for port in free_ports(counts.members)]
        self._directories = [self.folder / str(it) for it in range(counts.members)]
        self._members: list[Child] = []

    async def age(self) -> None:
        """Load the store, and run the stories that share it."""
        counts, caller = self._counts, await self._start()
        value_bytes = counts.value_bytes or 1000
        rows = max(1, self._bytes // value_bytes)
        live, still = rows * value_bytes, self._still_seconds
        for story, passes in (("load", 0), ("overwrites", counts.passes)):
            if story in ("load", *counts.stories):
                async with self._measured(story, (passes or 1) * live, live):
                    await caller.run(Application.write, rows, value_bytes, still, passes)
                    for other in self._members[1:]:
                        await other.run(Application.settle, still)
        if "queue" in counts.stories:
            await self._queue(caller, live)
        if "rest" in counts.stories:
            await self._rest(live)

    async def _queue(self, caller: Child, live: int) -> None:
        # A delete starts the purge of overwritten values, which is no cost of the queue.
        await caller.run(Application.delete_absent)
        await self._pause()
        async with self._measured("queue", self._counts.jobs * SMALL_BYTES, live):
            await caller.run(Application.work_off, self._counts.jobs)
            await self._each(Application.wait_for_collection)
            await self._each(Application.settle, 2 * self._still_seconds)
        first, later, new = await caller.run(Application.poll)
        self._add("queue", first=first, later=later, poll=later / new)

    async def _rest(self, live: int) -> None:
        await asyncio.gather(*(member.stop() for member in self._members))
        await self._start(speedup=7 * DAY / self._counts.seconds)
        await self._each(Application.settle, 2 * self._still_seconds)
        async with self._measured("rest", live, live) as used:
            await asyncio.sleep(self._counts.seconds)
        self._add("rest", passes=used["read"] / sum(map(data_bytes, self._directories)))

    async def deletes(self) -> None:
        caller, rows = await self._start(), self._bytes // 500
        await caller.run(Application.write, rows, SMALL_BYTES, self._still_seconds)
        half = rows * SMALL_BYTES / 2
        async with self._measured("deletes", half, half):
            await caller.run(Application.delete_half, rows)
            await self._pause()

    async def sessions(self) -> None:
        caller, rows = await self._start(grace=0.2), self._bytes // 1000
        turns = max(1, round(self._counts.seconds / TURN_SECONDS))
        each = max(1, rows // 5 // turns)
        await caller.run(Application.begin_sessions, rows, turns, each)
        async with self._measured("sessions", turns * each * SESSION_BYTES, rows * SESSION_BYTES):
            await caller.run(Application.replace_sessions, rows, turns, each)
            await asyncio.sleep(2 * self._still_seconds)
        collected = await caller.run(Application.collected)
        self._add("sessions", collected=100 * collected / (turns * each))

    async def _start(self, *, grace: float | None = None, speedup: float = 1.0) -> Child:
        """Start the members, and return the one that makes the calls."""
        model = Model(self._engine, self._counts.scale, speedup)
        settings: dict[str, Any] = {"tombstone_grace": grace or min(2.0, self._counts.seconds / 5)}
        if self._counts.members > 1:
            settings |= {"seeds": tuple(self._addresses), "expect_members": self._counts.members}
        starts = (
            self.spawn(Application, model, settings | {"address": address, "data_dir": directory})
            for address, directory in zip(self._addresses, self._directories, strict=True)
        )
        self._members = await asyncio.gather(*starts)
        return self._members[0]

    async def _each(self, job: Callable[..., None], *arguments: object) -> None:
        await asyncio.gather(*(member.run(job, *arguments) for member in self._members))

    async def _pause(self) -> None:
        """Wait for collection, the LSM engine's next estimate of its garbage, and the purge."""
        await self._each(Application.wait_for_collection)
        estimating = min(60, self._disk_bytes() * self._counts.scale // (256 * MiB))
        seconds = 2 * self._still_seconds + (estimating if self._engine == "lsm" else 0)
        await self._each(Application.settle, seconds)

    def _disk_bytes(self) -> int:
        return max(map(data_bytes, self._directories))

    @contextlib.asynccontextmanager
    async def _measured(self, story: str, moved: float, live: float) -> AsyncIterator[Counter[str]]:
        """Measure a block that writes or deletes ``moved`` bytes of values, and leaves ``live``.
        Afterwards, the counter has what all members have used."""
        meters = list(map(Meter, (it.pid for it in self._members), self._directories))
        sizes, used = list[int](), Counter[str]()

        async def watch() -> None:
            while True:
                sizes.append(self._disk_bytes())
                await asyncio.sleep(SAMPLE_SECONDS)

        async with asyncio.TaskGroup() as group:
            watching = group.create_task(watch())
            yield used
            watching.cancel()
        sizes.append(self._disk_bytes())
        for meter in meters:
            used.update(meter.used())
        self._add(
            story,
            read=used["read"] / len(meters) / moved,
            written=used["written"] / len(meters) / moved,
            cpu=used["cpu"] / len(meters) / 1000,
            peak=max(sizes) / live,
            after=sizes[-1] / live,
        )

    def _add(self, story: str, **figures: float) -> None:
        self._found |= {f"{story}.{part}.{self._engine}": it for part, it in figures.items()}
        listed = ", ".join(f"{part} {shown(it)}" for part, it in figures.items())
        progress(f"{story}, {self._engine}: {listed}")
