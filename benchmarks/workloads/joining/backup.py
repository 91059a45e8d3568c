"""What a backup does to the latency of writes, and how much an incremental backup copies.

The ring holds a million incompressible values of 1 KB. A client writes other keys with 64 callers
in a closed loop: before, during and after `dynamokv backup`. Then one key in a hundred changes,
and a second backup is made.
"""

from __future__ import annotations

import asyncio
import random
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from benchmarks.harness import calls
from benchmarks.harness.child import ROOT
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.workloads.joining.listing import Counts, writer_figures, writes_compared, writing
from dynamokv import DistributedKVStore

GROUP: Final = "a full backup, and a second backup after 1 % of the keys changed"
FIGURES: Final = {
    "backup.first.size": Figure(GROUP, "first backup, written", "MB"),
    "backup.first.time": Figure(GROUP, "first backup, time", "s"),
    "backup.second.size": Figure(GROUP, "second backup, written", "MB"),
    "backup.second.time": Figure(GROUP, "second backup, time", "s"),
    "backup.second.over_first": Figure(GROUP, "bytes of the second / the first", "%"),
    **writer_figures("backup"),
}
TARGETS: Final[dict[str, Target]] = {}

FULL: Final = Counts(settle=10.0)
QUICK: Final = Counts(keys=200, settle=0.0, seconds=0.2, members=1)


async def measure(counts: Counts, results: Results) -> None:
    names = calls.names(counts.keys, "still")
    async with cluster(counts.members, blocking=True) as ring:
        writer, store = await ring.spawn(writing, ring.seeds), await ring.client_here()
        progress(f"writing {counts.keys:,} keys")
        await _put_random(store, names)
        async with writes_compared("backup", writer, counts, results):
            first = await asyncio.to_thread(_back_up, ring, "first", results)
        await _put_random(store, names[::100])
        second = await asyncio.to_thread(_back_up, ring, "second", results)
    results.add("backup.second.over_first", 100 * second / first)


async def _put_random(store: DistributedKVStore, names: Sequence[str]) -> None:
    items = ((name, random.randbytes(calls.VALUE_BYTES)) for name in names)
    await calls.put_all(store, items, 4096)


def _back_up(ring: Cluster, name: str, results: Results) -> int:
    """Run the backup command, record its figures, and return the bytes that it wrote."""
    target = ring.folder / "backups"
    before, started = _size(target), time.perf_counter()
    command = [sys.executable, "-m", "dynamokv", "backup", ",".join(ring.seeds), str(target)]
    subprocess.run(command, cwd=ROOT, stdout=subprocess.DEVNULL, check=True)
    results.add(f"backup.{name}.time", time.perf_counter() - started)
    written = _size(target) - before
    results.add(f"backup.{name}.size", written / 1e6)
    return written


def _size(folder: Path) -> int:
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())
