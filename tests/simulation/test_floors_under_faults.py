"""A whole campaign, in which a context of two entries is long: watches, sets, locks and local reads
all meet floors. ``floor_trial.py`` looks at floors alone."""

from __future__ import annotations

import pytest

from dynamokv.causality import vector_clock
from dynamokv.protocol.coordinator import new_versions
from dynamokv.wire.stored import record as records
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import replay


@pytest.mark.slow
def test_no_checker_notices_floors(monkeypatch):
    raised = []

    def raise_floor(state, time):
        raised.append(vector_clock.raise_floor(state, time))
        return raised[-1]

    monkeypatch.setattr(new_versions, "raise_floor", raise_floor)
    monkeypatch.setattr(new_versions, "min", lambda _, floored, key: floored, raising=False)
    monkeypatch.setattr(records, "SHORT_ENTRIES", 1)
    for module in (new_versions, records):
        monkeypatch.setattr(module, "SHORT", (1).to_bytes(2))
    families = (("clean restart", 0.5), ("broken links", 0.5), ("kill", 0.5))
    users = {"locks": 1, "watches": 2, "sets": 2, "touches": 1, "local reads": 1}
    settings = {"tombstone_grace": 0.3, "read_lease": 0.25, "hot_keys": 4, "workers": 1}
    replay(Plan(seed=0, seconds=8.0, families=families, applications=users, **settings))
    assert len(raised) > 10
