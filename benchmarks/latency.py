"""The latency workload: how long a call takes while a ring has half of what it can do.

Three members in processes of their own, each with its share of the callers, as in three instances
of an application. First they find out what all of them sustain together; then calls begin at half
of that rate, whatever becomes of those before (see ``open_loop``). Tables are merged and copies
compared meanwhile, as always; the run shows that they were.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from benchmarks.caller import ring
from benchmarks.child import Child
from benchmarks.figures import MEMBERS, Figure, Row, Samples
from benchmarks.open_loop import merged, percentile
from benchmarks.workload import MANY_KEYS
from dynamokv.limits import KiB, MiB

Progress = Callable[[str], None]

SHARE: Final = 0.5
"""Of what the ring sustains."""

LIGHT_SHARE: Final = 0.125
LIGHT_TIME: Final = 0.25
"""First, for this part of the time, so little: what a ring does whose cores are not all busy."""

MILLISECONDS: Final = 1e3
"""In a second."""

GROUP: Final = "three members, half gets and half puts at QUORUM, at half of what they sustain"
LIGHT: Final = "the same at an eighth of what they sustain"
PERCENTILES: Final = {"p50": 0.5, "p99": 0.99, "p999": 0.999}
BACKGROUND: Final = {
    "merges": "merges of tables meanwhile",
    "trees_compared": "partitions compared between copies meanwhile",
}
"""Counters that show what else the members did."""

FIGURES: Final[dict[str, Figure]] = {
    **{
        f"latency.light.{call}.{name}": Figure(
            LIGHT, f"{call}, {name.replace('999', '99.9')}", "ms"
        )
        for call in ("get", "put")
        for name in PERCENTILES
    },
    "latency.sustained": Figure(GROUP, "what 64 callers at each member get", "ops/s"),
    "latency.offered": Figure(GROUP, "calls begun", "ops/s"),
    **{
        f"latency.{call}.{name}": Figure(GROUP, f"{call}, {name.replace('999', '99.9')}", "ms")
        for call in ("get", "put")
        for name in PERCENTILES
    },
    "latency.failed": Figure(GROUP, "calls that failed", "calls"),
    **{f"latency.{name}": Figure(GROUP, words, "times") for name, words in BACKGROUND.items()},
}
"""Every figure, in the order of the table."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """How much of everything is done.

    Attributes:
        keys: that there are.
        calls: of each member, to find out what it sustains: so many that flushes and a merge fall
            into them.
        seconds: of calls at half of that.
        memtable_bytes: so small in a quick run that there are merges.
        members: of the ring.
    """

    keys: int
    calls: int
    seconds: float
    memtable_bytes: int
    members: int = len(MEMBERS)


FULL: Final = Counts(keys=MANY_KEYS, calls=150_000, seconds=120.0, memtable_bytes=32 * MiB)
QUICK: Final = Counts(keys=1100, calls=200, seconds=1.0, memtable_bytes=64 * KiB, members=1)


async def run(counts: Counts, progress: Progress) -> list[Row]:
    """The rows of the table."""
    samples = Samples(FIGURES)
    with tempfile.TemporaryDirectory(prefix="dynamokv-bench-") as folder:
        settings = {"durability": "os", "memtable_bytes": counts.memtable_bytes}
        async with ring(Path(folder), counts.members, **settings) as started:
            members = list(started.values())
            progress(f"putting {counts.keys:,} keys")
            await members[0].ask("fill", among=counts.keys)
            progress("finding out what the ring sustains")
            for part in (32, 1):
                count = counts.calls // part
                rates = await _all(members, "rate", call="mixed", count=count, among=counts.keys)
            offered = SHARE * sum(rates)
            few, short = LIGHT_SHARE * sum(rates), LIGHT_TIME * counts.seconds
            progress(f"{few:,.0f} calls a second for {short:.0f} s")
            each = {"seconds": short, "among": counts.keys}
            light = await _all(members, "offer", rate=few / len(members), **each)
            progress(f"{offered:,.0f} calls a second for {counts.seconds:.0f} s")
            before = _sum(await _all(members, "counters", names=list(BACKGROUND)))
            found = await _all(
                members,
                "offer",
                rate=offered / len(members),
                seconds=counts.seconds,
                among=counts.keys,
            )
            after = _sum(await _all(members, "counters", names=list(BACKGROUND)))
    samples.add("latency.sustained", sum(rates))
    samples.add("latency.offered", offered)
    for prefix, parts in (("latency.light", light), ("latency", found)):
        for call in ("get", "put"):
            buckets = merged(part[call] for part in parts)
            for name, fraction in PERCENTILES.items():
                value = percentile(buckets, fraction) * MILLISECONDS
                samples.add(f"{prefix}.{call}.{name}", value)
    samples.add("latency.failed", _sum(part["failed"] for part in found).total())
    for name in BACKGROUND:
        samples.add(f"latency.{name}", after[name] - before[name])
    return samples.rows()


async def _all(members: Iterable[Child], do: str, **arguments: Any) -> list[Any]:
    return await asyncio.gather(*(member.ask(do, **arguments) for member in members))


def _sum(parts: Iterable[dict[str, int]]) -> Counter[str]:
    total = Counter[str]()
    for part in parts:
        total.update(part)
    return total
