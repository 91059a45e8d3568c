"""Both sides of a split ring take writes, and the checker finds each way to break that."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.documents import ROOT
from tests.nemesis import machines
from tests.nemesis.split.checker import Write, judge, missing_from

PUT = Write("three", "put", "key", "tea", due=3.0, seconds=0.01, sloppy=True)
FAILED = PUT._replace(value="milk", error="Indeterminate: no answer")
HISTORIES = {
    "a served call": ([PUT], None),
    "a failure before the cut is detected": ([PUT, FAILED._replace(due=2.9, seconds=2)], None),
    "a failure after that": ([PUT, FAILED], "failed"),
    "a failure after the repair": ([PUT, FAILED._replace(due=11)], "failed"),
    "a slow side": ([PUT._replace(seconds=0.06)], "p99"),
    "a lost item": ([PUT, PUT._replace(value="milk", due=1)], "lost"),
    "a lost key": ([PUT._replace(key="other")], "lost"),
    "a cut without effect": ([PUT._replace(sloppy=False)], "shows nothing"),
    "a side without calls": ([], "shows nothing"),
}


@pytest.mark.parametrize(("of_three", "expected"), HISTORIES.values(), ids=HISTORIES)
def test_each_side_is_judged(of_three, expected):
    writes = [PUT._replace(side="six")] * 200 + of_three
    _, findings = judge(writes, missing_from({"key": ["tea"]}, writes), cut_seconds=10, p99_ms=50)
    assert [expected in finding for finding in findings] == ([True] if expected else [])


@pytest.mark.chaos
@pytest.mark.timeout(400)
def test_no_write_fails_or_is_lost_on_nine_members_split_six_to_three():
    if obstacle := machines.obstacle():
        pytest.skip(obstacle)
    # The default rate needs two cores to itself, and other tests run beside this one.
    options = "--seconds=12", "--rate=40", "--p99-ms=inf"
    command = [sys.executable, "-m", "tests.nemesis.split", *options]
    run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert run.returncode == 0, run.stdout + run.stderr
