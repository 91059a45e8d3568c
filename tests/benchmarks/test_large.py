"""The large ring of ``storage``, at a small size."""

import json
import subprocess
import sys
import zlib

import pytest

from benchmarks.__main__ import main
from benchmarks.harness.machine import HAS_PROC

pytest.importorskip("rocksdict")

from benchmarks.workloads.storage import large
from benchmarks.workloads.storage.large.ring import LargeRing
from benchmarks.workloads.storage.large.usage import Meter
from benchmarks.workloads.storage.large.values import DELETED, Values

pytestmark = pytest.mark.skipif(not HAS_PROC, reason="needs /proc")

PARENT = (
    "import subprocess, sys; subprocess.run([sys.executable, '-uc', input()]); print(); input()"
)
HELPER = "open('f', 'wb').write(bytes(50_000_000)); open('f', 'rb').read(); print(); input()"


@pytest.mark.parametrize("size", large.VALUE_BYTES)
def test_values_differ_by_key_and_version_and_do_not_compress(size):
    values = Values(size)
    some = [values.of(number, version) for number in range(5) for version in (1, 2)]
    assert len(set(some)) == 10
    assert len(zlib.compress(b"".join(some))) >= 10 * size


def test_a_step_brings_those_that_it_needs():
    assert large.chosen_steps(["restore", "kill"]) == ["load", "kill", "backup", "restore"]


@pytest.mark.program
def test_a_meter_counts_a_helper_once_and_sees_a_peak_between_samples(tmp_path):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-uc", PARENT], cwd=tmp_path, **pipes) as parent:
        meter = Meter(parent.pid, tmp_path)
        for line in (HELPER, "exit"):
            print(line, file=parent.stdin, flush=True)
            parent.stdout.readline()
            used = meter.used()
            assert all(50e6 <= used[it] < 99e6 for it in ("read", "written", "memory")), used
        meter.reset()
        assert meter.used()["read"] == 0 < meter.used()["memory"] < 50e6
        parent.communicate("\n")


@pytest.mark.program
@pytest.mark.asyncio
async def test_the_check_finds_a_stale_a_lost_and_an_undeleted_key_at_each_member():
    async with LargeRing(10, 100, None) as ring:
        await ring.found()
        await ring.write(range(9))
        await ring.settle()
        assert await ring.count_wrong() == 0
        ring.versions[0], ring.versions[9], ring.versions[1] = 2, 1, DELETED
        assert await ring.count_wrong() == 9


@pytest.mark.program
def test_a_quick_run_reports_every_step_and_leaves_no_files(tmp_path):
    output, folder = tmp_path / "latest.json", tmp_path / "data"
    assert main(["storage", "--large", "--quick", f"--folder={folder}", f"--output={output}"]) == 0
    rows = json.loads(output.read_bytes())["rows"]
    found = {row["name"].removeprefix("storage.large.50000."): row["median"] for row in rows}
    for step in large.STEPS:
        assert found[f"{step}.wrong"] == 0 < found[f"{step}.memory"]
    ratios = {step: found[f"{step}.ratio"] for step in large.RATIOS}
    # The others are the bytes read less those of compactions, which may leave none at this size.
    assert ratios["load"] > 0 < ratios["delete"]
    # In MB: three copies of all values, one copy, and three copies of half.
    assert 6 <= found["load.written"] < 9
    assert found["repair.written"] >= 2
    assert found["restore.written"] >= 3
    assert not any(folder.iterdir())
