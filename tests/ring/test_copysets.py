"""Regrouping: few sets of owners, in tables that ordinary plans leave alone."""

from __future__ import annotations

import pytest

from dynamokv.ring.planner import plan
from tests.ring.test_planner import ALL, check, members, new_ring, settled


@pytest.mark.parametrize("zones", ["", "abc"])
@pytest.mark.parametrize("count", [6, 9, 12])
def test_equal_members_form_disjoint_teams(count: int, zones: str) -> None:
    ring = members(count, zones=zones)
    owners, _ = settled(ring, new_ring(ring[:3]))
    while moves := plan(ring, owners, 3, moves_max=ALL, regroup=True):
        for partition, following in moves:
            owners[partition] = following
    check(ring, owners, 3)
    assert len(set(map(frozenset, owners))) == count // 3
    assert plan(ring, owners, 3, moves_max=ALL, regroup=True) == []
