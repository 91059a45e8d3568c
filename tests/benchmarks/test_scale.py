"""The scale workload: a small simulated ring, and the model of large rings."""

import asyncio
from dataclasses import replace

import pytest

from benchmarks.harness.figures import Results
from benchmarks.workloads import scale
from benchmarks.workloads.scale import model


@pytest.fixture(scope="module")
def rows():
    """A simulated ring of 5 members, and a modelled ring of 6."""
    results = Results(scale.FIGURES, scale.TARGETS)
    asyncio.run(scale.measure(replace(scale.QUICK, modelled=((6, 64),)), results))
    return {row.name: row for row in results.rows()}


@pytest.mark.slow
def test_a_simulated_ring_has_every_figure(rows):
    assert [name for name in scale.TABLE if not rows[f"scale.5.{name}"].median > 0] == []
    assert rows["scale.5.imbalance"].median <= 1.10
    assert 0.8 < rows["scale.5.moved"].median <= 1.3


@pytest.mark.slow
def test_the_model_agrees_with_the_simulated_ring(rows):
    """Otherwise the figures of the largest ring could not be compared with the others."""
    modelled = scale.modelled(5, scale.QUICK.partitions)
    for name in ("gossip.messages", "gossip", "moved"):
        assert modelled[name] == pytest.approx(rows[f"scale.5.{name}"].median, rel=0.05)


def test_joins_move_the_share_of_the_newcomer_and_keep_the_balance():
    record = model.founded(3, 64)
    for number in range(3, 12):
        newcomer = model.member_of(number)
        record, copies = model.joined(record, newcomer)
        assert abs(copies - model.shares(record)[newcomer.node_id]) <= 2
        assert model.imbalance(record) <= 1.10
