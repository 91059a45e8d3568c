"""The workload ``ycsb``: its turns, its search for the highest rate, and each store."""

import asyncio
import json
from collections import Counter
from dataclasses import dataclass, field, replace

import pytest

from benchmarks.__main__ import main
from benchmarks.harness import revisions, servers
from benchmarks.harness.figures import Results
from benchmarks.harness.machine import HAS_PROC
from benchmarks.workloads import ycsb
from dynamokv.bench.load import Outcomes


def at_rate(rate):
    outcomes = Outcomes(seconds=1)
    outcomes.goodput[0] = rate
    return outcomes


def test_reads_and_writes_each_have_a_p99_that_is_compared():
    played, results = {"dynamokv": at_rate(0), "redis": at_rate(0)}, Results(ycsb.FIGURES, {})
    for outcomes, seconds in zip(played.values(), (0.01, 0.04), strict=True):
        outcomes.succeeded("read", 0.002, 0)
        outcomes.succeeded("update", seconds, 0)
    ycsb._report_round("ycsb.peers.A", played, results)
    tails = [row.median for row in results.rows() if "p99" in row.name]
    assert tails == pytest.approx([2, 10, 1, 0.25], rel=0.02)


@dataclass
class FakeStore:
    """Above the rate ``limit``, one more call has the outcome ``excess``."""

    rate: float
    limit: float = 0
    excess: object = None
    turns: list = field(default_factory=list)

    async def peak(self, workload, seconds, callers):
        self.turns.append((self.rate, workload, callers))
        return at_rate(self.rate)

    async def reads(self):
        return Counter()

    async def offer(self, workload, seconds, rate):
        outcomes = Outcomes(seconds)
        outcomes.succeeded("read", 0.009, 0)
        outcomes.succeeded("update", 0.049, 0)
        if rate > self.limit:
            self.excess(outcomes)
        return outcomes


def compared(method, part, ours, theirs, **counts):
    results, stores = Results(ycsb.FIGURES, ycsb.TARGETS), {"dynamokv": ours, "redis": theirs}
    asyncio.run(method(part, stores, replace(ycsb.FULL, **counts), results))
    return {row.name.split(".", 3)[3]: row.values for row in results.rows()}


def test_stores_alternate_and_the_warm_up_is_not_counted():
    turns = []
    stores = FakeStore(6, turns=turns), FakeStore(3, turns=turns)
    found = compared(ycsb._throughput, "peers", *stores, rounds=2, cases=["A1"])
    assert turns == [(rate, "A", 1) for rate in (3, 6, 6, 3) * 4 + (3, 6)]
    assert found == {"dynamokv": (6, 6), "redis": (3, 3), "redis.ratio": (2, 2)}


@dataclass
class WarmingStore:
    """Its rate rises for its first ``cold_seconds`` under load, from 100 to 1,000."""

    cold_seconds: float
    used: float = 0
    reads = FakeStore.reads

    async def peak(self, workload, seconds, callers):
        self.used += seconds
        return at_rate(100 + 900 * min(1, self.used / self.cold_seconds))


def test_each_store_is_measured_once_its_rate_has_stopped_rising():
    stores = WarmingStore(20), WarmingStore(2)
    found = compared(ycsb._throughput, "peers", *stores, rounds=1, cases=["C"])
    assert found == {"dynamokv": (1000,), "redis": (1000,), "redis.ratio": (1,)}


def test_a_store_whose_rate_never_stops_rising_is_named():
    results, stores = Results(ycsb.FIGURES, ycsb.TARGETS), {"dynamokv": WarmingStore(200)}
    asyncio.run(ycsb._throughput("peers", stores, replace(ycsb.FULL, cases=["C"]), results))
    assert results.notes == ["not in a steady state: dynamokv, loopback: C, only reads"]


@pytest.mark.parametrize(
    "excess",
    [
        lambda outcomes: outcomes.succeeded("read", 0.011, 0),
        lambda outcomes: outcomes.succeeded("update", 0.051, 0),
        lambda outcomes: outcomes.failed(TimeoutError()),
    ],
)
def test_the_search_finds_the_highest_rate_without_slow_or_failed_calls(excess):
    stores = FakeStore(6400, 2750, excess), FakeStore(6400, 0, excess)
    found = compared(ycsb._latency, "latency", *stores, rounds=1)
    assert found == {"dynamokv": (2700,), "redis": (0,)}


@dataclass
class SteadyStore:
    """A turn has 8 local reads, and 2 remote ones of which 1 lacks a lease. A lead-in is slow."""

    latency: float
    counted: Counter = field(default_factory=Counter)

    async def reads(self):
        return self.counted.copy()

    async def offer(self, workload, seconds, rate):
        assert (workload, rate) == ("A", 600)
        is_turn, outcomes = seconds == ycsb.FULL.steady_seconds, Outcomes(seconds)
        self.counted.update({"local": 8, "remote": 2, "no_lease": 1} if is_turn else {"remote": 50})
        outcomes.succeeded("read", self.latency if is_turn else 1, 0)
        return outcomes


def test_a_steady_rate_has_a_p99_and_shares_of_reads_without_its_lead_in():
    found = compared(ycsb._steady, "steady", SteadyStore(0.002), SteadyStore(0.004), rounds=2)
    assert found["redis.reads.p99.ratio"] == pytest.approx((0.5, 0.5), rel=0.02)
    assert (found["dynamokv.remote"], found["dynamokv.no_lease"]) == ((20, 20), (10, 10))


def test_a_missing_peer_is_named_with_its_install_command(monkeypatch):
    monkeypatch.setenv("PATH", "")
    results = Results({}, {})
    assert ycsb._installed("peers", ycsb.FULL, results) == []
    for name, note in zip(ycsb.PEERS, results.notes, strict=True):
        assert f"{ycsb.TITLES[name]} is not installed: {servers.SOFTWARE[name][1]}" in note


@pytest.mark.program
@pytest.mark.parametrize(
    ("command", "figure"),
    [
        ("ycsb --parts network --stores redis", "network.F.redis"),
        ("ycsb --parts network --stores etcd", "network.F.etcd"),
        ("ycsb --parts network --stores mongodb", "network.F.mongodb"),
        *((f"ycsb --parts peers --stores {it}", f"peers.E.{it}") for it in ycsb.PEERS),
        ("ycsb --parts rings", "rings.F.six"),
        ("ycsb --parts latency sustained", "sustained.A.redis"),
        ("ycsb --parts steady", "steady.A.redis.reads.p99"),
        ("ycsb --against=72fed590", "peers.F.revision"),
    ],
)
def test_a_store_returns_what_was_written_and_is_compared(command, figure, tmp_path):
    store, output = figure.split(".")[2], tmp_path / "latest.json"
    if store in ycsb.PEERS and (how := servers.missing(store)):
        pytest.skip(how)
    if store == "revision" and not revisions.exists("72fed590"):
        pytest.skip("release 0.9.0 is not in this checkout's history")
    assert main([*command.split(), "--quick", "--cases", "E", "F", f"--output={output}"]) == 0
    found = {row["name"]: row["median"] for row in json.loads(output.read_bytes())["rows"]}
    assert found[f"ycsb.{figure}.ratio"] > 0
    assert found["ycsb.failed"] == 0


@pytest.mark.program
def test_the_layers_of_a_call_add_up_to_its_cpu_time(tmp_path):
    output = tmp_path / "latest.json"
    assert main(["ycsb", "--parts", "layers", "--quick", f"--output={output}"]) == 0
    found = {row["name"]: row["median"] for row in json.loads(output.read_bytes())["rows"]}
    for case in "A", "A128":
        times = {it: found[f"ycsb.layers.{case}.layer.{it}"] for it in ycsb.layers.LABELS}
        whole = times.pop("all")
        assert 0 < times["threads"] < whole == pytest.approx(sum(times.values()), rel=0.01)


@pytest.mark.program
@pytest.mark.skipif(not HAS_PROC, reason="CPU time comes from /proc")
@pytest.mark.parametrize(("size", "source"), [(6, "members"), (4, "workers"), (3, "clients")])
def test_a_ring_size_has_its_costs_and_six_members_have_a_control(size, source, tmp_path):
    output, group = tmp_path / "latest.json", f"sizes.{size}.{source}"
    command = f"ycsb sizes --quick --members {size} --sources {source} --cases A even"
    assert main([*command.split(), f"--output={output}"]) == 0
    found = {row["name"]: row["median"] for row in json.loads(output.read_bytes())["rows"]}
    assert found[f"{group}.A.dynamokv.messages"] > 0
    assert 1 <= found[f"{group}.even.dynamokv.busiest"] < size
    assert (found[f"{group}.even.dynamokv.sets"] == 1) == (size == 3)
    if size == 6:
        assert 0 <= found[f"{group}.A.control.no_lease"] <= found[f"{group}.A.control.remote"]
        ratio = found[f"{group}.A.dynamokv.cpu"] / found[f"{group}.A.control.cpu"]
        assert found[f"{group}.A.control.ratio"] == pytest.approx(ratio, rel=0.01)


@pytest.mark.program
@pytest.mark.skipif(not HAS_PROC, reason="CPU time comes from /proc")
def test_a_raised_ring_is_compared_with_an_unraised_one_and_with_rings_of_three(tmp_path):
    output = tmp_path / "latest.json"
    command = "ycsb --parts raised --quick --members 6 --cases B"
    assert main([*command.split(), f"--output={output}"]) == 0
    found = {row["name"]: row["median"] for row in json.loads(output.read_bytes())["rows"]}
    for group in "ycsb.raised.6.B", "ycsb.raised.6.B99":
        for other in "unraised", "control":
            ratio = found[f"{group}.dynamokv.cpu"] / found[f"{group}.{other}.cpu"]
            assert found[f"{group}.{other}.ratio"] == pytest.approx(ratio, rel=0.01)
        capacity = found[f"{group}.dynamokv.capacity"]
        assert capacity == pytest.approx(2 / found[f"{group}.control.ratio"])
    assert found["ycsb.failed"] == 0
