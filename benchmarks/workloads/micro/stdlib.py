"""What our named tuples and our event loop gain over those of the standard library.

Imports run in new interpreters, of which every other claims an unknown version. Each kind of loop
has a lone member in memory and a client in this process, and their puts take turns. Use an idle
machine: a thread competes for the GIL only while it has a core.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final
from unittest.mock import patch

import dynamokv
from benchmarks.harness.figures import Figure, Results, Target, rounds
from benchmarks.workloads.micro.startup import SCRIPTS, reported
from benchmarks.workloads.services.apps import compute
from dynamokv.runtime.threads import event_loop

type Handle = dynamokv.Node | dynamokv.Client

IMPORT: Final = SCRIPTS["import"]
UNKNOWN_VERSION: Final = "sys.hexversion = 0x03_63_00F0; "

PAUSE_SECONDS: Final = 0.002
"""Before each put, so that the loops have finished the last one."""

GROUP: Final = "the standard library's / ours"
FIGURES: Final = {
    "stdlib.import": Figure(GROUP, "named tuples: CPU time of the import", "x"),
    "stdlib.member": Figure(GROUP, "event loop: a member's put", "x"),
    "stdlib.member.busy": Figure(GROUP, "event loop: a member's put while a thread computes", "x"),
    "stdlib.client": Figure(GROUP, "event loop: a client's put", "x"),
    "stdlib.client.busy": Figure(GROUP, "event loop: a client's put while a thread computes", "x"),
}
TARGETS: Final = {
    "stdlib.import": Target("our named tuples must be worth their upkeep", at_least=1.1),
    "stdlib.member": Target("our event loop must be worth its upkeep", at_least=1.03),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each side has one import, and `puts` for each figure."""

    rounds: int = 15
    puts: int = 40


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, puts=3)


async def measure(counts: Counts, results: Results) -> None:
    with TemporaryDirectory() as folder:
        await asyncio.to_thread(_measure, Path(folder), counts, results)


def _measure(folder: Path, counts: Counts, results: Results) -> None:
    reported(IMPORT, folder)  # compiles the modules
    with _handles(keeps_gil=False) as standard, _handles(keeps_gil=event_loop.KEEPS_GIL) as ours:
        for _ in rounds(counts.rounds):
            slower = reported(UNKNOWN_VERSION + IMPORT, folder)
            results.add("stdlib.import", slower / reported(IMPORT, folder))
            for role in ours:
                ratio = partial(_put_ratio, standard[role], ours[role], counts.puts)
                results.add(f"stdlib.{role}", ratio())
                with _computing():
                    results.add(f"stdlib.{role}.busy", ratio())


@contextmanager
def _handles(*, keeps_gil: bool) -> Iterator[dict[str, Handle]]:
    with ExitStack() as opened:
        with patch.object(event_loop, "KEEPS_GIL", keeps_gil):
            member = opened.enter_context(dynamokv.join())
            client = opened.enter_context(dynamokv.connect([member.address]))
        yield {"member": member, "client": client}


def _put_ratio(standard: Handle, ours: Handle, puts: int) -> float:
    turns = [(_put_seconds(standard), _put_seconds(ours)) for _ in range(puts)]
    return median(it[0] for it in turns) / median(it[1] for it in turns)


def _put_seconds(kv: Handle) -> float:
    time.sleep(PAUSE_SECONDS)
    began = time.perf_counter()
    kv.put("key", bytes(1000))
    return time.perf_counter() - began


@contextmanager
def _computing() -> Iterator[None]:
    done = threading.Event()

    def work() -> None:
        while not done.is_set():
            compute(0.01, time.monotonic)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
