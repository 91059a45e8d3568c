"""Placement: a plan once for each change of the members, the rest for each request."""

from __future__ import annotations

from random import Random

import pytest

from benchmarks.harness.calls import KEYS, VALUE_BYTES
from benchmarks.micro.samples import NAME, Benchmark, node, topology
from dynamokv.protocol.coordinator.batch import group
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingMember
from dynamokv.ring.record_plan import plan_moves
from dynamokv.types import NodeId


def ids(count: int) -> list[NodeId]:
    random = Random(count)
    return [NodeId(random.randbytes(16)) for _ in range(count)]


@pytest.mark.parametrize("members", [3, 20, 100])
def test_plan_a_join(benchmark: Benchmark, members: int) -> None:
    ring = topology(ids(members))
    newcomer = RingMember(NodeId(bytes(16)), "10.0.1.1:7401", "", 1)
    assert benchmark(plan_moves, ring.with_member(newcomer), {*ids(members), newcomer.node_id})


def test_locate(benchmark: Benchmark) -> None:
    core, key = node(0)
    assert benchmark(core.state.ring.locate, NAME)[0] == key


def test_group_1000_names(benchmark: Benchmark) -> None:
    core, _ = node(0)
    names = [row_keys.name_of(b"", key.encode()) for key in KEYS]
    groups = benchmark(group, core.state, names, [VALUE_BYTES] * len(names))
    assert sum(map(len, groups)) == len(names)
