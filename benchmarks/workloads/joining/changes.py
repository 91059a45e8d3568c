"""What planned changes of a ring cost, and what the application's other instances notice of them.

Three asyncio instances each embed a member with the default settings. Each calls it in an open loop
at a light rate: half puts and half gets of 1 KB, with keys by Zipf's law. A round has these turns:

    calm     nothing changes
    deploy   the third instance ends its calls, closes its member, and opens it again
    join     a fourth instance, which makes no calls, joins with an empty directory
    raise    n goes from 3 to 4
    lower    n goes back to 3
    leave    the fourth instance leaves, and closes its member

A turn lasts until the members have also deleted the rows that they gave away, and no compaction is
due. The p99 covers only the change and the first seconds after it, so a slow clean-up cannot dilute
it. Calls and steps are those of the first three instances, or in a deploy of the first two.

CPU time is that of the four processes and their helper processes, less what the round's calm turn
used in as much time.
"""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from benchmarks.harness import background, calls, machine
from benchmarks.harness.cluster import Cluster
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.loop_steps import Step
from benchmarks.workloads.joining.instance import Instance
from dynamokv.bench.load import Outcomes, merged

CALLERS: Final = ("a", "b", "c")
DEPLOYED: Final = "c"
NEWCOMER: Final = "d"

POLL_SECONDS: Final = 0.25
"""Between two questions whether a member has settled. Their CPU time counts as the change's."""

TURNS: Final = {
    "calm": "no change",
    "deploy": "a member closes and opens again",
    "join": "a fourth member joins",
    "raise": "n goes from 3 to 4",
    "lower": "n goes from 4 to 3",
    "leave": "the fourth member leaves",
}
CHANGES: Final = tuple(TURNS)[1:]
COPYING: Final = ("join", "raise", "leave")
"""The turns that copy a share of the data."""

_ROWS: Final = (
    ("seconds", "until the change returns", "s", CHANGES),
    ("turn", "until the end of the turn", "s", CHANGES),
    ("p99", "p99 of the others' calls", "ms", TURNS),
    ("failed", "their failed calls", "calls", TURNS),
    ("step", "longest step of their event loops, CPU time", "ms", TURNS),
    ("moved", "data moved", "MB", CHANGES),
    ("cpu_share", "CPU time of all members and their calls", "% of a core", ("calm",)),
    ("cpu", "CPU time beyond that of the calm ring", "s", CHANGES),
    ("cpu_per_mb", "that time for each MB", "ms/MB", COPYING),
)
FIGURES: Final = {
    f"changes.{turn}.{name}": Figure(title, label, unit)
    for turn, title in TURNS.items()
    for name, label, unit, turns in _ROWS
    if turn in turns
}
_BOUNDS: Final = {
    "p99": Target("a planned change is hardly felt", at_most=50),
    "failed": Target("a planned change fails no call", at_most=0),
    "step": Target("background work holds the application's loop only briefly", at_most=5),
}
TARGETS: Final = {f"changes.{turn}.{name}": it for turn in TURNS for name, it in _BOUNDS.items()}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    partitions: those of the ring; 0: the default. Few make all changes quicker.
    rate: the calls per second of each instance.
    calm: the seconds of the warm-up, and those that stand for the change in the calm turn.
    after: the seconds after a change that count for its p99. No turn ends before them.
    same_n: leave out the changes of n.
    """

    keys: int = 60_000
    partitions: int = 0
    rounds: int = 3
    rate: float = 60.0
    calm: float = 6.0
    after: float = 3.0
    same_n: bool = False


FULL: Final = Counts()
QUICK: Final = Counts(keys=500, partitions=8, rounds=1, calm=0.3, after=0.1)


class Turn(NamedTuple):
    """What one change took.

    Attributes:
        seconds, measured: from its start until it returned, and until the end of the turn.
        early, whole: the others' calls until ``Counts.after``, and until the end of the turn.
    """

    seconds: float
    measured: float
    early: Outcomes
    whole: Outcomes
    step: Step
    moved_bytes: int
    cpu_seconds: float


async def measure(counts: Counts, results: Results) -> None:
    settings = {"partitions": counts.partitions} if counts.partitions else {}
    async with Cluster(**settings) as ring:
        application = Application(ring, counts)
        await application.start()
        changes = application.changes()
        longest = dict.fromkeys(changes, Step())
        for _ in rounds(counts.rounds):
            turns = {name: await application.play(name, it) for name, it in changes.items()}
            for name, turn in turns.items():
                _report(name, turn, turns["calm"], results)
                longest[name] = max(longest[name], turn.step)
        await application.each(Instance.stop_calls, CALLERS)
    results.notes += [f"longest step of {name}: {step.name}" for name, step in longest.items()]


def _report(name: str, turn: Turn, calm: Turn, results: Results) -> None:
    moved = turn.moved_bytes / 1e6
    values = {
        "seconds": turn.seconds,
        "turn": turn.measured,
        "p99": turn.early.percentile_ms(0.99),
        "failed": turn.whole.errors.total(),
        "step": turn.step.seconds * calls.MILLISECONDS,
        "moved": moved,
    }
    if machine.HAS_PROC:
        calm_share = calm.cpu_seconds / calm.measured
        cpu = turn.cpu_seconds - calm_share * turn.measured
        values |= {"cpu_share": 100 * calm_share, "cpu": cpu}
        if moved:
            values["cpu_per_mb"] = cpu * calls.MILLISECONDS / moved
    for figure, value in values.items():
        if f"changes.{name}.{figure}" in FIGURES:
            results.add(f"changes.{name}.{figure}", value)
    results.notes += [f"{name}: {line}" for line in turn.whole.error_lines()]


class Application:
    """The four instances, which are ``ring.members`` whether or not their members are open."""

    def __init__(self, ring: Cluster, counts: Counts) -> None:
        self._ring, self._counts = ring, counts
        self._instances = ring.members

    async def start(self) -> None:
        """Found and fill the ring, and warm it up with calls."""
        for name in (*CALLERS, NEWCOMER):
            self._instances[name] = await self._ring.spawn(Instance, self._counts.keys)
        for name in CALLERS:
            await self._open(name)
        progress(f"writing {self._counts.keys:,} keys")
        await self._instances["a"].run(Instance.fill)
        await self._settle()
        for name in CALLERS:
            await self._instances[name].run(Instance.start_calls, self._counts.rate)
        await asyncio.sleep(self._counts.calm)

    def changes(self) -> dict[str, Callable[[], Awaitable[None]]]:
        """Those of a round, in their order."""
        first = self._instances["a"]
        of_n = {
            "raise": lambda: first.run(Instance.change_n, 4),
            "lower": lambda: first.run(Instance.change_n, 3),
        }
        return {
            "calm": lambda: asyncio.sleep(self._counts.calm),
            "deploy": self._deploy,
            "join": lambda: self._open(NEWCOMER),
            **({} if self._counts.same_n else of_n),
            "leave": self._leave,
        }

    async def play(self, name: str, change: Callable[[], Awaitable[None]]) -> Turn:
        progress(TURNS[name])
        others = [it for it in CALLERS if (name, it) != ("deploy", DEPLOYED)]
        await self.each(Instance.take_outcomes, others)
        await self.each(Instance.take_longest_step, others)
        copied, cpu, began = await self._copied_bytes(), self._cpu_seconds(), time.perf_counter()
        await change()
        seconds = time.perf_counter() - began
        await asyncio.sleep(self._counts.after)
        early = merged(await self.each(Instance.take_outcomes, others))
        await self._settle()
        late = merged(await self.each(Instance.take_outcomes, others))
        return Turn(
            seconds=seconds,
            measured=time.perf_counter() - began,
            cpu_seconds=self._cpu_seconds() - cpu,
            early=early,
            whole=merged((early, late)),
            step=max(await self.each(Instance.take_longest_step, others)),
            moved_bytes=await self._copied_bytes() - copied,
        )

    async def each(self, job: Callable[[Instance], Any], names: Iterable[str]) -> list[Any]:
        """The results of a job in these instances."""
        return await asyncio.gather(*(self._instances[name].run(job) for name in names))

    async def _settle(self) -> None:
        async with asyncio.timeout(background.WAIT_SECONDS):
            while not all(await self.each(Instance.is_settled, self._instances)):  # noqa: ASYNC110
                await asyncio.sleep(POLL_SECONDS)

    async def _open(self, name: str, **settings: Any) -> None:
        ring = self._ring
        given = ring.settings(name) | settings
        ring.addresses[name] = await self._instances[name].run(Instance.open, given)

    async def _deploy(self) -> None:
        instance = self._instances[DEPLOYED]
        await instance.run(Instance.stop_calls)
        await instance.run(Instance.close)
        await self._open(DEPLOYED, address=self._ring.addresses.pop(DEPLOYED))
        await instance.run(Instance.start_calls, self._counts.rate)

    async def _leave(self) -> None:
        await self._instances[NEWCOMER].run(Instance.leave)
        del self._ring.addresses[NEWCOMER]
        shutil.rmtree(self._ring.folder / NEWCOMER)

    async def _copied_bytes(self) -> int:
        return sum(await self.each(Instance.copied_bytes, self._instances))

    def _cpu_seconds(self) -> float:
        return sum(machine.family_cpu_seconds(it.pid) for it in self._instances.values())
