"""``python -m tests.conformance [SUITE ...] [--quick]``: run other libraries' own tests against our
adapters, each suite on a new ring of three member processes. ``suite.py`` says how to add one."""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.chaos.ring import Ring
from tests.conformance.sources import missing_clone, unpacked
from tests.conformance.suite import URL_VARIABLE, Suite, load, matching, names
from tests.support.small_rings import PARTITIONS, small_environment

REPEATS = 2
"""How often a timed test that failed gets another try."""


def run(name: str, source: Path, quick: bool) -> dict[str, str]:
    """The outcome of each test of a suite."""
    timed = load(name).SUITE.timed
    with (
        TemporaryDirectory() as folder,
        Ring(Path(folder), durability="os", partitions=int(PARTITIONS)) as ring,
    ):
        outcomes = session(name, source, ring, ["--quick"] if quick else [])
        for _ in range(REPEATS):
            if again := [test for test in failed(outcomes) if matching(timed, test)]:
                outcomes |= session(name, source, ring, again)
    return outcomes


def session(name: str, source: Path, ring: Ring, choice: list[str]) -> dict[str, str]:
    report = ring.folder / "report.json"
    report.unlink(missing_ok=True)
    url = f"dynamokv://{','.join(ring.seeds)}"
    # Whether warnings are errors is for the library's tests to say.
    environment = small_environment(PYTHONWARNINGS="", **{URL_VARIABLE: url})
    command = [sys.executable, "-P", "-m", "tests.conformance.session", name, str(report), *choice]
    status = subprocess.run(command, cwd=source, env=environment, check=False).returncode
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED) or not report.exists():
        return {f"pytest itself, with status {status}": "failed"}
    return json.loads(report.read_text("utf-8"))


def failed(outcomes: dict[str, str]) -> list[str]:
    return [test for test, outcome in outcomes.items() if outcome == "failed"]


def verdict(name: str, suite: Suite, outcomes: dict[str, str]) -> tuple[bool, list[str]]:
    """Whether the suite passed, and the lines that say so."""
    count = Counter(outcomes.values())
    total = count["passed"] + count["failed"] + count["excluded"]
    lines = [f"{name}: passed {count['passed']} of {total}"]
    if count["skipped"]:
        lines.append(f"  {count['skipped']} more skip themselves, or are expected to fail")
    if count["timed"]:
        lines.append(f"  {count['timed']} more depend on timing, and are left to the full run")
    for test, outcome in outcomes.items():
        if outcome == "excluded":
            lines.append(f"  excluded {test}: {suite.excluded[matching(suite.excluded, test)]}")
    faults = [f"  FAILED {test}" for test in failed(outcomes)]
    if count["passed"] < (needed := max(1, suite.at_least - count["timed"])):
        faults.append(f"  FAILED: at least {needed} must pass")
    return not faults, lines + faults


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.conformance", description=__doc__)
    parser.add_argument("suites", nargs="*", metavar="SUITE", help=", ".join(names()))
    parser.add_argument("--quick", action="store_true", help="only quick suites, no timed tests")
    parser.add_argument("--except", nargs="*", metavar="SUITE", dest="others", default=[])
    arguments = parser.parse_args()
    if unknown := {*arguments.suites, *arguments.others} - set(names()):
        parser.error(f"no suite {', '.join(sorted(unknown))}: choose from {', '.join(names())}")
    chosen = [name for name in arguments.suites or names() if name not in arguments.others]
    if not chosen:
        parser.error("--except leaves no suite to run: name fewer suites there")
    suites = {name: load(name).SUITE for name in chosen}
    if arguments.quick and not arguments.suites:
        suites = {name: suite for name, suite in suites.items() if suite.quick}
    verdicts = []
    for name, suite in list(suites.items()):
        if commands := missing_clone(suite):  # That fails only a suite that was asked for by name.
            verdicts.append((not arguments.suites, [f"{name}: SKIPPED. It needs: {commands}"]))
            del suites[name]
    with ThreadPoolExecutor() as pool:
        sources = list(pool.map(unpacked, suites.values()))
    for (name, suite), source in zip(suites.items(), sources, strict=True):
        print(f"\n{name}: the tests of {source.name}", flush=True)
        verdicts.append(verdict(name, suite, run(name, source, arguments.quick)))
    print("", *(line for _, lines in verdicts for line in lines), sep="\n")
    return 0 if all(passed for passed, _ in verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
