"""A simulated ring that the tests of a file share, each with buckets of its own."""

import pytest

from dynamokv.testing import Ring


@pytest.fixture(scope="module")
def simulated():
    with Ring(4, partitions=8) as ring:
        yield ring


@pytest.fixture(scope="module", params=["member", "client"])
def store(request, simulated):
    return simulated[0] if request.param == "member" else simulated.client()


@pytest.fixture
def small_steps(monkeypatch):
    """Each page is a step of an index's build, and has one partition."""
    monkeypatch.setattr("dynamokv.api.indexes.settled_items.STEP_ITEMS", 1)
    monkeypatch.setattr("dynamokv.protocol.coordinator.scan.PARTITIONS_MAX", 1)
