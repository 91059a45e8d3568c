"""The workload ``timeline`` follows atomic writes through real processes."""

import json

import pytest

from benchmarks.__main__ import main
from benchmarks.workloads import services, timeline
from benchmarks.workloads.timeline.path import Step, follow
from benchmarks.workloads.timeline.probes import Event

PATH = (
    Step("log", "", "replica", "log"),
    Step("count", "", "coordinator", "Replicated", "replica"),
    Step("answer", "", "coordinator", "local send"),
)


@pytest.mark.parametrize(("answered", "seconds"), [(20, [1, 9, 10]), (7, [2, 3, 2]), (4, None)])
def test_the_path_leads_through_the_last_replica_before_the_answer(answered, seconds):
    events = [
        Event(0, "worker", "call"),
        Event(1, "c", "log"),
        Event(2, "b", "log"),
        Event(5, "a", "Replicated", "b"),
        Event(10, "a", "Replicated", "c"),
        Event(answered, "a", "local send"),
    ]
    assert follow(PATH, sorted(events)) == seconds


@pytest.mark.program
@pytest.mark.timeout(240)
def test_a_quick_run_reports_each_step_of_both_paths_and_the_ratios(tmp_path):
    output = tmp_path / "latest.json"
    assert main(["timeline", "--quick", f"--output={output}"]) == 0
    found = {row["name"]: row["median"] for row in json.loads(output.read_text("utf-8"))["rows"]}
    absent = ("redis", "durable") if "redis" in services.missing() else ()
    assert found.keys() == {name for name in timeline.FIGURES if name.split(".")[1] not in absent}
    if not absent:
        ratio = found["timeline.dynamokv.mean"] / found["timeline.durable.mean"]
        assert found["timeline.durable.ratio"] == pytest.approx(ratio)
