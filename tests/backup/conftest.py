"""A simulated ring, and small files, so that a few hundred keys fill several."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from dynamokv.backup import writer
from dynamokv.bulk import ring_rows
from dynamokv.protocol.coordinator import scan
from dynamokv.testing.handles import SimulatedClient
from dynamokv.testing.ring import Ring


@pytest.fixture
def small_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pages and frames of a few dozen records, and data files of some frames."""
    monkeypatch.setattr(writer, "FRAME_BYTES", 1000)
    monkeypatch.setattr(writer, "FRAME_KEYS", 30)
    monkeypatch.setattr(writer, "DATA_BYTES", 2000)
    monkeypatch.setattr(writer, "LIST_BYTES", 4000)
    monkeypatch.setattr(ring_rows, "READ_AT_ONCE", 16)
    monkeypatch.setattr(scan, "PARTITIONS_MAX", 2)


@pytest.fixture
def ring() -> Iterator[Ring]:
    """Three members, in virtual time."""
    with Ring(3, partitions=16) as found:
        yield found


@pytest.fixture
def kv(ring: Ring) -> SimulatedClient:
    """A client of it."""
    return ring.client()
