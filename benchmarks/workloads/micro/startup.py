"""How long an application waits for its imports, its first call, and the restart of a member.

Each value comes from a new interpreter, with bytecode already compiled. Imports are measured in
CPU time, and everything else in wall time. Clients connect to a running ring.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from benchmarks.harness.cluster import Cluster, cluster, free_ports
from benchmarks.harness.figures import Figure, Results, Target, rounds
from dynamokv.bench.child import ROOT

PRELUDE: Final = """
import sys
from time import perf_counter as clock, process_time as cpu
folder, address, *seeds = sys.argv[1:]
def report(timer):
    print(1000 * (timer() - began))
began = cpu()
"""
CONNECT: Final = """
import dynamokv
began = clock()
client = dynamokv.connect(seeds)
client.get("k")
report(clock)
client.close()
"""
CONNECT_ASYNC: Final = """
import asyncio, dynamokv
async def main():
    global began
    await asyncio.sleep(0)
    began = clock()
    client = dynamokv.DistributedKVStore(seeds)
    await client.get("k")
    report(clock)
    await client.aclose()
asyncio.run(main())
"""
RESTART: Final = """
from dynamokv import join
began = clock()
node = join({})
report(clock)
node.close()
"""
SCRIPTS: Final = {
    "dependencies": "import asyncio, zmq, cbor2, xxhash, zstandard; report(cpu)",
    "import": "import dynamokv; report(cpu)",
    "import_join": "from dynamokv import join; report(cpu)",
    "connect": CONNECT,
    "connect_async": CONNECT_ASYNC,
    "restart": RESTART.format("address, data_dir=folder"),
    "restart_moved": RESTART.format("'127.0.0.1:0', data_dir=folder + '-moved'"),
}

IMPORTS: Final = "imports, CPU time"
STARTS: Final = "after the import, wall time"
FIGURES: Final = {
    "startup.dependencies": Figure(IMPORTS, "asyncio and the dependencies", "ms"),
    "startup.import": Figure(IMPORTS, "import dynamokv", "ms"),
    "startup.import.over_dependencies": Figure(IMPORTS, "import dynamokv / dependencies", "x"),
    "startup.import_join": Figure(IMPORTS, "from dynamokv import join", "ms"),
    "startup.import_join.over_dependencies": Figure(IMPORTS, "import of join / dependencies", "x"),
    "startup.connect": Figure(STARTS, "connect() and a get", "ms"),
    "startup.connect_async": Figure(STARTS, "DistributedKVStore() and a get", "ms"),
    "startup.restart": Figure(STARTS, "join(): a lone member restarts", "ms"),
    "startup.restart_moved": Figure(STARTS, "join(): a lone member restarts at a new port", "ms"),
}
TARGETS: Final[dict[str, Target]] = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """Each script runs once in each round."""

    rounds: int = 15
    members: int = 3


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, members=1)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(counts.members, blocking=True) as ring:
        address = f"127.0.0.1:{free_ports(1)[0]}"
        # This round compiles the modules and creates the data directories.
        await asyncio.to_thread(_round, ring, address)
        for _ in rounds(counts.rounds):
            taken = await asyncio.to_thread(_round, ring, address)
            for name, milliseconds in taken.items():
                results.add(f"startup.{name}", milliseconds)
                if (ratio := f"startup.{name}.over_dependencies") in FIGURES:
                    results.add(ratio, milliseconds / taken["dependencies"])


def _round(ring: Cluster, address: str) -> dict[str, float]:
    return {name: reported(it, ring.folder, address, *ring.seeds) for name, it in SCRIPTS.items()}


def reported(script: str, folder: Path, address: str = "", *seeds: str) -> float:
    """The milliseconds that a script reports in a new interpreter."""
    environment = os.environ | {"PYTHONPYCACHEPREFIX": str(folder / "compiled")}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    command = [sys.executable, "-c", PRELUDE + script, str(folder / "lone"), address, *seeds]
    return float(subprocess.check_output(command, cwd=ROOT, env=environment))
