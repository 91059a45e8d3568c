"""A store's life and the busy application of ``storage``, at a small size."""

import json
import pkgutil

import pytest

from benchmarks.__main__ import main
from benchmarks.harness.machine import HAS_PROC

pytest.importorskip("rocksdict")

from benchmarks.workloads.storage import life
from benchmarks.workloads.storage.life import model

pytestmark = pytest.mark.skipif(not HAS_PROC, reason="needs /proc")


def quick(folder, command):
    output = folder / "latest.json"
    assert main([*command.split(), "--quick", f"--output={output}"]) == 0
    rows = json.loads(output.read_bytes())["rows"]
    return {row["name"].removeprefix("storage.life."): row["median"] for row in rows}


@pytest.mark.parametrize("name", model.SIZES + model.PERIODS)
def test_the_model_divides_constants_that_exist(name):
    assert pkgutil.resolve_name(name) > 0


@pytest.mark.program
def test_a_life_reports_every_story_and_target(tmp_path):
    found = quick(tmp_path, "storage --parts life")
    assert {f"target.{name}" for name in life.BOUNDS} <= found.keys()
    for engine in life.ENGINES:
        assert all(found[f"{story}.peak.{engine}"] >= 1 for story in life.STORIES)
        assert found[f"overwrites.written.{engine}"] > 1


@pytest.mark.program
def test_a_ring_without_scaling_reports_the_bytes_of_one_member(tmp_path):
    size = "--scale 1 --members 3 --gigabytes 0.005 --value-bytes 50000"
    found = quick(tmp_path, f"storage --parts life {size} --engines lsm --stories queue")
    assert 1 <= found["load.written.lsm"] < 2
    assert found["queue.poll.lsm"] > 0


@pytest.mark.program
def test_every_put_beside_the_busy_application_is_counted(tmp_path):
    found = quick(tmp_path, "storage busy")
    assert found["busy.puts"] + found["busy.failed"] == 20
    assert found["busy.writing"] > 0
