"""Walks over an engine that has only ``scan``."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from dynamokv.runtime.commits.commit_queue import CommitQueue
from dynamokv.storage import walks
from dynamokv.storage.memory import MemoryEngine
from dynamokv.types import Durability


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("count", [0, 1, 4, 5, 12])
def test_a_reader_walks_an_engine_without_the_method(monkeypatch, count, reverse):
    monkeypatch.setattr(walks, "TAIL_KEYS", 4)
    rows = [(bytes([n]), bytes(n)) for n in range(20)]
    engine = MemoryEngine(dict(rows))
    reader = CommitQueue(SimpleNamespace(get=engine.get, scan=engine.scan), Durability.FSYNC)
    reader.stage([(b"\2", b"not visible yet")])
    walk = reader.walk_visible(b"\2", bytes([2 + count]), reverse=reverse)
    assert list(walk) == sorted(rows[2 : 2 + count], reverse=reverse)
