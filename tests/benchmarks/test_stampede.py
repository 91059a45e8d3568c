"""``@kv.cached`` in real processes."""

import json

import pytest

from benchmarks.__main__ import main

pytestmark = pytest.mark.program


def test_fifty_callers_compute_once_and_one_takes_over_from_a_killed_process(tmp_path):
    output = tmp_path / "latest.json"
    assert main(["stampede", "--quick", f"--output={output}"]) == 0
    found = {row["name"]: row["median"] for row in json.loads(output.read_text("utf-8"))["rows"]}
    assert (found["stampede.callers"], found["stampede.runs"]) == (50, 1)
    assert (found["stampede.killed.callers"], found["stampede.killed.runs"]) == (40, 1)
