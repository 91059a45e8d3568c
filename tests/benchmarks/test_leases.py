"""The workload ``leases``."""

import json

import pytest

from benchmarks.__main__ import main
from benchmarks.harness import servers
from benchmarks.workloads.ring import leases

pytestmark = [pytest.mark.program, pytest.mark.timeout(240)]

needs_redis = pytest.mark.skipif(bool(servers.missing("redis")), reason="Redis is not installed")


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
    assert all(found.values())


def test_each_reader_is_timed_on_local_copies(quick):
    found = quick("leases", "--parts", "copies")
    assert all(found[name] > 0 for name in leases.GETS["copies"])


def test_distant_members_talk_through_the_proxy(quick):
    found = quick("leases", "--parts", "distant")
    assert found.keys() == figures("distant")
    assert found["leases.distant.put"] >= leases.QUICK.round_trip_ms / 2  # on any machine


def test_writes_are_timed_while_a_holder_restarts_and_is_killed(quick):
    found = quick("leases", "--parts", "holder")
    assert found.keys() == figures("restart", "kill")
    assert found["leases.restart.longest"] > 0
    assert found["leases.kill.longest"] > 0
