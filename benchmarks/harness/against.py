"""``--against``: a workload against the same with other settings, or with another revision.

The variants run in pairs, each with new processes and one round. The two runs of a pair take turns
(``turns``). A workload that never gives up its turn runs as a whole, before or after the other.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import importlib
import os
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any, Final, NamedTuple

from benchmarks.harness import revisions, turns
from benchmarks.harness.figures import Results, Row, Target, progress
from benchmarks.harness.stores import SETTINGS_VARIABLE
from dynamokv.bench.child import ROOT, Processes

REASON: Final = "it may be at most 10 % worse"
HIGHER: Final = Target(REASON, at_least=0.9)
LOWER: Final = Target(REASON, at_most=1.1)
BY_UNIT: Final = {"ops/s": HIGHER, "keys/s": HIGHER} | dict.fromkeys(("s", "ms", "us", "µs"), LOWER)


Compared = tuple[list[Row], list[str]]
"""The ratio of each figure, with one value for each pair of runs, and the notes of the runs."""


class Variant(NamedTuple):
    """The folder of a run's package, and the settings that it adds, as in ``a=1 b=2``."""

    root: Path = ROOT
    settings: str = ""


def other_settings(workload: ModuleType, counts: Any, settings: Sequence[str]) -> Compared:
    given = " ".join(settings)
    return _compare(workload, counts, Variant(settings=given), given)


def other_revision(workload: ModuleType, counts: Any, revision: str) -> Compared:
    with revisions.unpacked(revision) as root:
        return _compare(workload, counts, Variant(root), revision)


def _compare(workload: ModuleType, counts: Any, other: Variant, title: str) -> Compared:
    pairs = getattr(counts, "rounds", 1)
    if hasattr(counts, "rounds"):
        counts = dataclasses.replace(counts, rounds=1)
    ratios, rows, notes = defaultdict[str, list[float]](list), dict[str, Row](), list[str]()
    for number in range(pairs):
        progress(f"pair {number + 1} of {pairs}")
        order = -1 if number % 2 else 1
        pair = _run_together(workload.__name__, counts, (Variant(), other)[::order])
        ours, theirs = asyncio.run(pair)[::order]
        notes += ours.notes + theirs.notes
        bases = {row.name: row.median for row in theirs.rows()}
        for row in ours.rows():
            if base := bases.get(row.name):
                rows[row.name] = row
                ratios[row.name].append(row.median / base)
    compared = [
        Row(
            f"{name}.against",
            row.figure._replace(group=f"{row.figure.group}, relative to {title}", unit="x"),
            tuple(ratios[name]),
            _target(row),
        )
        for name, row in rows.items()
    ]
    return compared, list(dict.fromkeys(notes))


async def _run_together(workload: str, counts: Any, variants: Sequence[Variant]) -> list[Results]:
    """Each variant runs in a child, because a workload may open a store in its own process."""
    async with Processes() as stack:
        path = stack.folder / "turns"
        await stack.enter_async_context(turns.served(path))
        children = []
        for root, settings in variants:
            processes = await stack.enter_async_context(Processes(root))
            children.append(await processes.spawn(_imported, workload, settings))
        return await asyncio.gather(*(child.run(_run, counts, path) for child in children))


@contextlib.asynccontextmanager
async def _imported(workload: str, settings: str) -> AsyncIterator[ModuleType]:
    os.environ[SETTINGS_VARIABLE] = f"{os.getenv(SETTINGS_VARIABLE, '')} {settings}"
    yield importlib.import_module(workload)


async def _run(workload: ModuleType, counts: Any, path: Path) -> Results:
    results = Results(workload.FIGURES, workload.TARGETS)
    results.turns = turns.Turns(path)
    await results.turns.next()
    try:
        await workload.measure(counts, results)
    finally:
        await results.turns.end()
    return results


def _target(row: Row) -> Target | None:
    """A figure's unit tells which direction is worse. For a ratio, only its own target does."""
    if row.figure.unit == "x" and row.target:
        return HIGHER if row.target.at_most is None else LOWER
    return BY_UNIT.get(row.figure.unit)
