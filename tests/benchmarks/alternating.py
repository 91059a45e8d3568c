"""A workload for ``test_against``. Its figures follow from a setting, and it logs its turns."""

import asyncio
import os
from dataclasses import dataclass
from pathlib import Path

from benchmarks.harness import stores
from benchmarks.harness.figures import Figure, Target

UNITS = {"put.ratio": "x", "put.ours": "ops/s", "flushes": "times", "merges": "times"}
FIGURES = {f"sustained.{name}": Figure("puts", name, unit) for name, unit in UNITS.items()}
TARGETS = {"sustained.put.ratio": Target("higher is better", at_least=1)}


@dataclass(frozen=True)
class Counts:
    log: Path
    rounds: int
    turns: int


def note(log, word):
    with log.open("a", encoding="utf-8") as file:
        file.write(f"{os.getpid()} {word}\n")


async def measure(counts, results):
    timeout = stores.node_config({}).request_timeout
    for number in range(counts.turns):
        if number:
            await results.turns.next()
        for word in ("begins", "ends"):
            note(counts.log, word)
            await asyncio.sleep(0)
    for name in ("put.ratio", "put.ours", "flushes"):
        results.add(f"sustained.{name}", 20 / timeout)
    results.add("sustained.merges", 0)
