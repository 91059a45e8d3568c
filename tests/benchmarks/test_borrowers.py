"""The messages of leases and loans are bounded for each member."""

import asyncio

import pytest

from benchmarks.harness.figures import Results
from benchmarks.workloads.scale import borrowers
from dynamokv.protocol.extensions.leases.lender import lender


@pytest.mark.slow
def test_more_clients_than_a_member_lends_to_cost_it_no_more_messages(monkeypatch):
    for module in (lender, borrowers):
        monkeypatch.setattr(module, "BORROWERS_MAX", 2)
    results = Results(borrowers.FIGURES, borrowers.TARGETS)
    asyncio.run(borrowers.measure(borrowers.QUICK, results))
    found = {row.name.removeprefix("borrowers."): row.median for row in results.rows()}
    for kind in ("leases", "loans"):
        assert 0 < found[f"{kind}.mean"] <= found[f"{kind}.busiest"] <= found[f"{kind}.bound"]
    assert 25 < found["local"] < 100
