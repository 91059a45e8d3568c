"""The workload ``features``: its choice of cases, its ratios, and a quick run of every case."""

import dataclasses
import json

import pytest

from benchmarks.__main__ import main
from benchmarks.harness import servers
from benchmarks.harness.machine import HAS_PROC
from benchmarks.workloads import NEEDS

for module in NEEDS["features"][1]:
    pytest.importorskip(module)

from benchmarks.workloads import features  # noqa: E402
from benchmarks.workloads.features.outcome import Outcome  # noqa: E402
from benchmarks.workloads.features.shapes import Shapes  # noqa: E402


def chosen(**options):
    return [case.name for case in features.chosen(dataclasses.replace(features.FULL, **options))]


def test_the_mean_is_of_111_cases_among_which_are_all_that_have_a_target():
    assert len(features.IN_MEAN) == 111
    assert features.GOALS.keys() < features.IN_MEAN < set(chosen())
    assert features.typical.LABELS.keys() < set(chosen())


def test_cases_are_chosen_by_name_by_feature_and_by_interface():
    assert chosen(cases=["query", "set-add-10"]) == ["set-add-10", "query-10", "query-500"]
    assert set(chosen(cases=["targets"])) == features.GOALS.keys()
    assert chosen(cases=["command-get", "lock"], interfaces=["member"]) == ["lock"]


def test_a_seed_always_draws_the_same_sizes_and_shapes():
    assert chosen(seed=1) == chosen(seed=1) != chosen(seed=2) != chosen()
    assert Shapes(1).item == Shapes(1).item != Shapes(2).item != Shapes(0).item


def test_each_interface_is_compared_with_its_own_kind_of_redis_client_and_the_worst_counts():
    costs = {
        "dynamokv": {"member": 30, "member-aio": 40},
        "revision": {"member": 60, "member-aio": 320},
        "redis": {"client": 10, "client-aio": 20},
    }
    outcome = Outcome(features.CASES[0], costs)
    assert outcome.over_redis() == {"member": 3, "member-aio": 2}
    assert (outcome.worst(), outcome.worst("revision")) == (3, 16)
    assert outcome.over_other() == pytest.approx(1 / 4)


@pytest.mark.program
@pytest.mark.timeout(400)
@pytest.mark.skipif(not HAS_PROC or bool(servers.missing("redis")), reason="needs Linux and Redis")
def test_a_quick_run_plays_every_case_through_each_of_its_interfaces(tmp_path):
    output = tmp_path / "latest.json"
    assert main(["features", "--quick", "--seed=5", f"--output={output}"]) == 0
    document = json.loads(output.read_bytes())
    assert {row["name"]: row["median"] for row in document["rows"]}["features.failed"] == 0
    cases = features.chosen(dataclasses.replace(features.QUICK, seed=5))
    assert {case.feature for case in cases} == {case.feature for case in features.CASES}
    played = {name: set(costs["dynamokv"]) for name, costs in document["cpu_us"].items()}
    assert played == {case.name: set(case.interfaces) for case in cases}
