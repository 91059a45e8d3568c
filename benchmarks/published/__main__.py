"""Measure all published figures, and draw their tables and charts. Use an idle machine."""

from __future__ import annotations

import argparse
import subprocess
import sys
from collections.abc import Sequence

from benchmarks.harness.figures import progress
from benchmarks.published import COMMANDS, pages, record
from dynamokv.bench.child import ROOT


def main(given: Sequence[str]) -> int:
    """Return the exit status: 1 if a command has failed. The others run all the same."""
    parser = argparse.ArgumentParser("python -m benchmarks.published", description=__doc__)
    parser.add_argument("--redraw", action="store_true", help="only draw the recorded figures")
    commands = () if parser.parse_args(given).redraw else COMMANDS
    failed = [command for command in commands if not _succeeds(command)]
    for path, text in pages.drawn(record.load()).items():
        path.write_text(text, "utf-8")
    for command in failed:
        print(f"FAILED: python -m benchmarks {command} --write-docs", file=sys.stderr)
    return int(bool(failed))


def _succeeds(command: str) -> bool:
    """Run it in a new process, because workloads change their limits and the cores they use."""
    progress(command)
    output = ROOT / "benchmarks" / "results" / f"published-{COMMANDS.index(command):02}.json"
    arguments = ["-m", "benchmarks", *command.split(), "--write-docs", f"--output={output}"]
    return subprocess.run([sys.executable, *arguments], cwd=ROOT, check=False).returncode == 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
