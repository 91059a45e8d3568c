"""A large ring: what each step of its life costs in bytes, CPU time, memory and disk."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING, Final

from benchmarks.harness.figures import Figure, Results, Row, Target
from benchmarks.harness.machine import HAS_PROC
from benchmarks.harness.report import shown
from benchmarks.workloads.storage.large.member import LargeMember
from benchmarks.workloads.storage.large.ring import LargeRing
from benchmarks.workloads.storage.large.steps import SHRUNK, Life
from dynamokv.limits import MiB

if TYPE_CHECKING:
    from benchmarks.workloads.storage import Counts

MB: Final = 1_000_000
LARGE_VALUE_BYTES: Final = 50_000
VALUE_BYTES: Final = (LARGE_VALUE_BYTES, 100)
WARNINGS_SHOWN: Final = 3

MEMORY_MIB_MAX: Final = 96 + 64 + 64 + 128 + 3 * 90 + 50 + 10 + 16 + 50
"""The rows of "Sizing a member" in docs/reference/configuration.md, and 50 MiB for Python."""

STEPS: Final = {
    "load": "load at full speed",
    "kill": "restart after a kill",
    "repair": "repair 1,000 keys without hints",
    "listing": "list a bucket of 100",
    "delete": "delete half",
    "overwrite": "overwrite all remaining keys",
    "replace": "replace a member",
    "join": "a fourth member joins",
    "backup": "back up",
    "restore": "restore into a new ring",
}
"""The methods of ``Life`` in their order, with labels. Those with a bound come first."""

USAGE: Final[dict[str, tuple[str, str, int, Callable[[Iterable[int]], int]]]] = {
    "read": ("read, all members", "MB", MB, sum),
    "compacted": ("of that, by compactions", "MB", MB, sum),
    "written": ("written, all members", "MB", MB, sum),
    "cpu": ("CPU time, all members", "s", 1000, sum),
    "memory": ("peak memory of a member, with helpers", "MiB", MiB, max),
    "disk": ("peak disk of a member", "MB", MB, max),
    "size": ("disk of a member afterwards", "MB", MB, max),
}
"""Each resource's label, its unit with the unit's size, and how the members' values combine."""

_READ: Final = (
    "read except by compactions / one member's store",
    "%",
    Target("whoever needs only versions reads no values", at_most=5),
)
RATIOS: Final = {
    "load": ("peak disk / settled size", "x", Target("merges take bounded steps", at_most=1.3)),
    "kill": _READ,
    "repair": _READ,
    "listing": _READ,
    "delete": ("size / size before", "x", Target("deleted space returns", at_most=SHRUNK)),
}
"""The label, unit and bound of a step's own figure. The bounds are for 5 GB in values of 50 KB."""


def _empty_rows(value_bytes: int, step: str) -> dict[str, Row]:
    """The figures and targets of a step, by the last part of their names."""
    labels = {part: (label, unit) for part, (label, unit, _, _) in USAGE.items()} | {
        "seconds": ("duration", "s"),
        "failed": ("failed writes", "keys"),
        "wrong": ("wrong values in the sample", "reads"),
    }
    targets = {
        "memory": Target("settings bound the memory", at_most=MEMORY_MIB_MAX),
        "wrong": Target("every copy has the last write", at_most=0, required=True),
    }
    if step in RATIOS:
        labels["ratio"] = RATIOS[step][:2]
        if value_bytes >= LARGE_VALUE_BYTES:
            targets["ratio"] = RATIOS[step][2]
    name, group = f"storage.large.{value_bytes}.{step}", f"values of {value_bytes:,} B"
    return {
        part: Row(f"{name}.{part}", Figure(f"{group}: {STEPS[step]}", *it), (), targets.get(part))
        for part, it in labels.items()
    }


def chosen_steps(wanted: Collection[str]) -> list[str]:
    """These steps and those that they need, in order."""
    needed = {"load", "backup"} if "restore" in wanted else {"load"}
    return [step for step in STEPS if step in wanted or step in needed]


async def measure(counts: Counts, results: Results) -> None:
    if not HAS_PROC:
        results.notes.append("skipped: the large ring needs Linux")
        return
    for value_bytes in [counts.value_bytes] if counts.value_bytes else VALUE_BYTES:
        keys = min(counts.rows, counts.megabytes * MB // value_bytes)
        if keys < 1:
            raise SystemExit("--rows and --megabytes must allow one value of --value-bytes")
        results.notes.append(f"loaded with {keys:,} values of {value_bytes:,} B")
        async with LargeRing(keys, value_bytes, counts.folder) as ring:
            await ring.found()
            for step in chosen_steps(counts.steps):
                await _measure_step(ring, Life(ring, counts.shrink_seconds), step, results)
            await asyncio.gather(*map(ring.kill, ring.members))


async def _measure_step(ring: LargeRing, life: Life, step: str, results: Results) -> None:
    """Run a step until the ring has settled, check it, and print its figures at once."""
    rows = _empty_rows(ring.values.size_bytes, step)
    print(rows["read"].figure.group, flush=True)
    ring.doing = step
    ring.failures.clear()
    await ring.reset_meters()
    store_bytes, began = min(ring.sizes().values()), time.monotonic()
    async with asyncio.TaskGroup() as group:
        watching = group.create_task(ring.watch())
        await getattr(life, step)()
        await ring.settle()
        watching.cancel()
    found = {"seconds": time.monotonic() - began, "failed": ring.failures.total()}
    compacted, sizes = await ring.each(LargeMember.take_compacted), ring.sizes()
    used = {name: meter.used() for name, meter in ring.meters.items()}
    for name, its in used.items():
        its.update(compacted=compacted[name], size=sizes[name])
    details = {"failed": ", ".join(f"{error} {count}" for error, count in ring.failures.items())}
    for part, (_, _, unit, combine) in USAGE.items():
        found[part] = combine(its[part] for its in used.values()) / unit
        details[part] = "  ".join(f"{name} {shown(its[part] / unit)}" for name, its in used.items())
    if step == "load":
        found["ratio"] = max(its["disk"] / its["size"] for its in used.values())
    elif step == "delete":
        found["ratio"] = life.shrunk
    else:
        found["ratio"] = 100 * (found["read"] - found["compacted"]) * MB / store_bytes
    found["wrong"] = await ring.count_wrong(life.suspects)
    for part, empty in rows.items():
        row = Row(empty.name, empty.figure, (found[part],), empty.target)
        results.add_row(row)
        bound = f"{row.target} {row.verdict}" if row.target else ""
        line = f"  {row.figure.label:48}{shown(row.median):>8} {row.figure.unit:6}{bound:15}"
        print(f"{line}{details.get(part, '')}".rstrip(), flush=True)
    for name, warnings in (await ring.each(LargeMember.take_warnings)).items():
        for warning in warnings[-WARNINGS_SHOWN:]:
            print(f"  {name} warned: {warning}", flush=True)
