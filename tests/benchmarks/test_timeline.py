"""The workload ``timeline`` follows atomic writes through real processes."""

import json

import pytest

from benchmarks.__main__ import main
from benchmarks.harness import network
from benchmarks.workloads import services
from benchmarks.workloads.writes import timeline
from benchmarks.workloads.writes.timeline.path import Step, follow
from benchmarks.workloads.writes.timeline.probes import Event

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
def test_a_quick_run_reports_each_step_of_both_paths(tmp_path):
    output = tmp_path / "latest.json"
    assert main(["timeline", "--quick", f"--output={output}"]) == 0
    found = {row["name"]: row["median"] for row in json.loads(output.read_text("utf-8"))["rows"]}
    assert found.keys() == {f"timeline.{name}" for name in timeline.ON_EACH_NETWORK}


@pytest.mark.program
@pytest.mark.timeout(240)
def test_each_hop_of_each_store_passes_the_delay_line(tmp_path, monkeypatch):
    """No machine can be faster than the line, which here is not calibrated."""
    if how := services.missing().get("redis"):
        pytest.skip(how)
    monkeypatch.setitem(network.ROUND_TRIPS, "1ms", 0.02)
    monkeypatch.setattr(network, "CALIBRATIONS", 0)
    monkeypatch.setattr(network, "PINGS", 3)
    output, options = tmp_path / "latest.json", ["--networks=1ms", "--calls=5"]
    assert main(["writes", "--quick", *options, f"--output={output}"]) == 0
    found = {row["name"]: row["median"] for row in json.loads(output.read_text("utf-8"))["rows"]}
    assert "writes.1ms.round_trip" in found
    for store, round_trips in {"redis": 1, "durable": 2, "dynamokv": 1}.items():
        assert found[f"writes.1ms.atomic.{store}.mean"] >= round_trips * 20_000, store
