"""The whole workload ``joining``, which is too long for the tests of every change."""

import asyncio

import pytest

from benchmarks.harness.figures import Results
from benchmarks.workloads import joining


@pytest.mark.chaos
def test_a_member_that_joins_under_load_has_every_row():
    results = Results(joining.FIGURES, joining.TARGETS)
    asyncio.run(joining.measure(joining.QUICK, results))
    medians = {row.name: row.median for row in results.rows()}
    assert medians["joining.loaded.missing"] == 0
    assert medians["joining.loaded.over_idle"] > 0
    assert medians["joining.crowded.p99"] > 0
    assert medians["joining.loaded.p99.over_steady"] > 0
