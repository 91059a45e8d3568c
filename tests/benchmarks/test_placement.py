"""The placement workload, and the planner's promises that it measures."""

import asyncio
from dataclasses import replace

import pytest

from benchmarks.harness.figures import Results
from benchmarks.workloads.scale import placement


@pytest.mark.slow
def test_a_ring_that_grows_and_shrinks_has_few_sets_at_a_bounded_cost() -> None:
    results = Results(placement.FIGURES, placement.TARGETS)
    counts = replace(placement.QUICK, members=15, partitions=256, shown=(6, 12))
    asyncio.run(placement.measure(counts, results))
    found = {row.name.removeprefix("placement."): row.median for row in results.rows()}
    assert (found["6.sets"], found["12.sets"]) == (2, 4)
    assert found["12.pairs"] == pytest.approx(100 * 12 / 66)
    assert found["12.triples"] == pytest.approx(100 * 4 / 220)
    for kind in placement.KINDS:
        assert 1 <= found[f"{kind}.change"] <= 2.2, kind
