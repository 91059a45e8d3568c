"""The micro-benchmarks in benchmarks/micro, run by pytest-benchmark with garbage collection off.

The values of a row are the minimum, the median and the third quartile of its rounds.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from benchmarks.harness.calls import MICROSECONDS
from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv.bench.child import ROOT, ChildFailed

FIGURES: Final[dict[str, Figure]] = {}
"""Empty: each test that pytest finds adds a figure."""

TARGETS: Final[dict[str, Target]] = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """Each micro-benchmark runs for about `seconds`, and for at least `rounds`."""

    seconds: float = 1.0
    rounds: int = 5


FULL: Final = Counts()
QUICK: Final = Counts(seconds=0.01, rounds=2)


async def measure(counts: Counts, results: Results) -> None:
    progress("micro-benchmarks")
    for entry in await asyncio.to_thread(_run_pytest, counts):
        module, _, test = entry["fullname"].rpartition("/test_")[2].partition(".py::test_")
        label = test.replace("_", " ").replace("[", ": ").removesuffix("]")
        name = f"micro.{module}.{test}"
        results.figures[name] = Figure(f"micro: {module}", label, "us")
        results.add(name, *(entry["stats"][key] * MICROSECONDS for key in ("min", "median", "q3")))


def _run_pytest(counts: Counts) -> Any:
    with tempfile.TemporaryDirectory(prefix="dynamokv-bench-") as folder:
        output = Path(folder) / "micro.json"
        options = ["only", "quiet", "disable-gc", f"json={output}"]
        options += [f"max-time={counts.seconds}", f"min-rounds={counts.rounds}"]
        command = [sys.executable, "-m", "pytest", "benchmarks/micro", "-q", "-pno:cacheprovider"]
        command += [f"--benchmark-{option}" for option in options]
        # When a test runs this workload, the outer pytest's settings must not apply.
        inherited = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST_")}
        done = subprocess.run(command, cwd=ROOT, env=inherited, capture_output=True, text=True)
        if done.returncode:
            raise ChildFailed(done.stdout + done.stderr)
        return json.loads(output.read_bytes())["benchmarks"]
