"""``--against``: a workload against the same with other settings, or with another revision.

The two variants run alternately, in the order A B B A, so that a drift of the machine's speed
affects both alike. Each run has new processes, and one round.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import importlib
import os
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from benchmarks.harness import revisions
from benchmarks.harness.child import ROOT, Processes
from benchmarks.harness.figures import Results, Row, Target, progress
from benchmarks.harness.stores import SETTINGS_VARIABLE

REASON: Final = "it may be at most 10 % worse"
HIGHER: Final = Target(REASON, at_least=0.9)
LOWER: Final = Target(REASON, at_most=1.1)
BY_UNIT: Final = {"ops/s": HIGHER, "keys/s": HIGHER} | dict.fromkeys(("s", "ms", "us", "µs"), LOWER)


Compared = tuple[list[Row], list[str]]
"""The ratio of each figure, with one value for each pair of runs, and the notes of the runs."""


def other_settings(workload: ModuleType, counts: Any, settings: Sequence[str]) -> Compared:
    return _compare(partial(_run, workload), counts, " ".join(settings))


def other_revision(workload: ModuleType, counts: Any, revision: str) -> Compared:
    """Both variants run in a child, because a workload may open a store in its own process."""
    with revisions.unpacked(revision) as root:

        def run(counts: Any, variant: str) -> Results:
            return asyncio.run(_run_in(root if variant else ROOT, workload.__name__, counts))

        return _compare(run, counts, revision)


def _compare(run: Callable[[Any, str], Results], counts: Any, other: str) -> Compared:
    """``run`` takes the counts and the variant, which is ``other`` or empty."""
    pairs = getattr(counts, "rounds", 1)
    if hasattr(counts, "rounds"):
        counts = dataclasses.replace(counts, rounds=1)
    ratios, rows, notes = defaultdict[str, list[float]](list), dict[str, Row](), list[str]()
    for number in range(pairs):
        measured = {}
        for variant in (other, "") if number % 2 else ("", other):
            progress(
                f"pair {number + 1} of {pairs}, {f'with {variant}' if variant else 'as usual'}"
            )
            results = run(counts, variant)
            measured[variant] = {row.name: row for row in results.rows()}
            notes += results.notes
        for name, row in measured[""].items():
            if (base := measured[other].get(name)) and base.median:
                rows[name] = row
                ratios[name].append(row.median / base.median)
    compared = [
        Row(
            f"{name}.against",
            row.figure._replace(group=f"{row.figure.group}, relative to {other}", unit="x"),
            tuple(ratios[name]),
            _target(row),
        )
        for name, row in rows.items()
    ]
    return compared, list(dict.fromkeys(notes))


def _run(workload: ModuleType, counts: Any, settings: str) -> Results:
    results, before = Results(workload.FIGURES, workload.TARGETS), os.getenv(SETTINGS_VARIABLE, "")
    os.environ[SETTINGS_VARIABLE] = f"{before} {settings}"
    try:
        asyncio.run(workload.measure(counts, results))
    finally:
        os.environ[SETTINGS_VARIABLE] = before
    return results


async def _run_in(root: Path, workload: str, counts: Any) -> Results:
    async with Processes(root) as processes:
        child = await processes.spawn(_imported, workload)
        return await child.run(_run, counts, "")


@contextlib.contextmanager
def _imported(workload: str) -> Iterator[ModuleType]:
    yield importlib.import_module(workload)


def _target(row: Row) -> Target | None:
    """A figure's unit tells which direction is worse. For a ratio, only its own target does."""
    if row.figure.unit == "x" and row.target:
        return HIGHER if row.target.at_most is None else LOWER
    return BY_UNIT.get(row.figure.unit)
