"""``python -m benchmarks.startup [--rounds N]``: what an application waits for before its first
answer.

Each figure is from new interpreters, which take turns. An import is measured by its CPU time,
beside that of the packages that it needs; everything else is time that passes.

Rules:
    - Modules are compiled beforehand, as an installation does it.
    - The ring has three members in processes of their own, on this machine, and is up.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import Any, Final

from benchmarks.child import ROOT, running

DEPENDENCIES: Final = "import asyncio, zmq, cbor2, xxhash, zstandard"

SCRIPTS: Final = {
    "the dependencies alone": f"{DEPENDENCIES}; passed(cpu)",
    "import dynamokv": "import dynamokv; passed(cpu)",
    "from dynamokv import join": "from dynamokv import join; passed(cpu)",
    "connect() and a get": """
import dynamokv
began = clock()
client = dynamokv.connect(seeds)
client.get("k")
passed(clock)
client.close()
""",
    "DistributedKVStore() and a get": """
import asyncio, dynamokv
async def main():
    global began
    await asyncio.sleep(0)
    began = clock()
    client = dynamokv.DistributedKVStore(seeds)
    await client.get("k")
    passed(clock)
    await client.aclose()
asyncio.run(main())
""",
    "join() again, alone": """
from dynamokv import join
began = clock()
node = join(address, data_dir=folder)
passed(clock)
node.close()
""",
    "the same at another port": """
from dynamokv import join
began = clock()
node = join("127.0.0.1:0", data_dir=folder + "-moving")
passed(clock)
node.close()
""",
}
IMPORTS: Final = tuple(SCRIPTS)[:3]

BEGIN: Final = """
import json, sys
from time import perf_counter as clock, process_time as cpu
folder, address, *seeds = sys.argv[1:]
def passed(by):
    print(json.dumps(1000 * (by() - began)))
began = cpu()
"""


def measured(name: str, arguments: Sequence[str], environment: dict[str, str]) -> float:
    """Milliseconds of one script, in a new interpreter."""
    command = [sys.executable, "-c", BEGIN + SCRIPTS[name], *arguments]
    run = subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False
    )
    if run.returncode:
        raise SystemExit(f"{name}: {run.stderr}")
    return float(json.loads(run.stdout))


async def run(rounds: int) -> dict[str, list[float]]:
    """Milliseconds by name, one for each round."""
    with tempfile.TemporaryDirectory(prefix="dynamokv-bench-") as folder:
        path = Path(folder)
        environment = os.environ | {"PYTHONPYCACHEPREFIX": str(path / "compiled")}
        environment.pop("PYTHONDONTWRITEBYTECODE", None)
        async with contextlib.AsyncExitStack() as stack:

            async def member(name: str, *seeds: str) -> Any:
                child = running("member", str(path / name), *seeds, log=path / f"{name}.stderr")
                _, address = await stack.enter_async_context(child)
                return address

            seed = await member("a")
            seeds = [seed, await member("b", seed), await member("c", seed)]
            with socket.create_server(("127.0.0.1", 0)) as free:
                address = f"127.0.0.1:{free.getsockname()[1]}"
            arguments = [str(path / "own"), address, *seeds]
            found: dict[str, list[float]] = {name: [] for name in SCRIPTS}
            for number in range(rounds + 1):
                for name, values in found.items():
                    value = await asyncio.to_thread(measured, name, arguments, environment)
                    # The first round compiles the modules, and makes the directory.
                    values += [value] if number else []
            return found


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.startup")
    parser.add_argument("--rounds", type=int, default=15)
    found = asyncio.run(run(parser.parse_args().rounds))
    alone = median(found[IMPORTS[0]])
    print(f"{'milliseconds':32} {'median':>7} {'least':>7}")
    for name, values in found.items():
        ratio = f"   {median(values) / alone:.2f}x the dependencies" if name in IMPORTS else ""
        print(f"{name:32} {median(values):7.1f} {min(values):7.1f}{ratio}")


if __name__ == "__main__":
    main()
