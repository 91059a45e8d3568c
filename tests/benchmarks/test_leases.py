"""The workload ``leases``, and ``latency`` with mostly reads."""

import json

import pytest

from benchmarks.__main__ import main
from benchmarks.workloads import latency, peers
from benchmarks.workloads.ring import leases

pytestmark = [pytest.mark.program, pytest.mark.timeout(240)]

needs_redis = pytest.mark.skipif(
    bool(peers.how_to_install(peers.PEERS["redis"])), reason="Redis is not installed"
)


@pytest.fixture
def quick(tmp_path):
    def run(*arguments):
        output = tmp_path / "latest.json"
        assert main([*arguments, "--quick", f"--output={output}"]) == 0
        return {row["name"]: row["median"] for row in json.loads(output.read_text("utf-8"))["rows"]}

    return run


def figures(*parts):
    return {name for name in leases.FIGURES if name.split(".")[1] in parts}


@needs_redis
def test_a_warm_get_is_compared_with_redis(quick):
    found = quick("leases", "--parts", "get")
    assert found.keys() == figures("get")
    for kind in leases.KINDS:
        speedup = found["leases.get.redis"] / found[f"leases.get.{kind}"]
        assert found[f"leases.get.{kind}.speedup"] == pytest.approx(speedup)


def test_distant_members_talk_through_the_proxy(quick):
    found = quick("leases", "--parts", "distant")
    assert found.keys() == figures("distant")
    assert found["leases.distant.put"] >= leases.QUICK.round_trip_ms / 2  # on any machine


def test_writes_are_timed_while_a_holder_restarts_and_is_killed(quick):
    found = quick("leases", "--parts", "holder")
    assert found.keys() == figures("restart", "kill")
    assert found["leases.restart.longest"] > 0
    assert found["leases.kill.longest"] > 0


def test_an_idle_ring_is_compared_with_one_without_leases(quick):
    found = quick("leases", "--parts", "idle")
    # In so short a time the other ring may use nothing, and then there is no ratio.
    unused = {name.removesuffix(".off") for name, value in found.items() if not value}
    assert found.keys() == figures("idle") - {f"{name}.ratio" for name in unused}


@needs_redis
def test_the_rates_with_mostly_reads_are_compared(quick):
    found = quick("latency", "--mostly-reads")
    ours, theirs = found.pop("latency.reads.ours"), found.pop("latency.reads.theirs")
    assert {ours, theirs} <= {0, *latency.RISING_RATES[: latency.QUICK.steps]}
    assert found == ({"latency.reads.ratio": ours / theirs} if theirs else {})
