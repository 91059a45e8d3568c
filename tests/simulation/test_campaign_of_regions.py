"""The campaign of regions finds nothing in the product."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from tests.simulation.regions.plan import RegionPlan, draw
from tests.simulation.regions.run import replay

pytestmark = [pytest.mark.slow, pytest.mark.unmeasured]

SMALL = RegionPlan(seed=0, partitions=4, cold_keys=2)


def test_some_seeds_find_nothing() -> None:
    happened = sum((replay(draw(seed)).happened for seed in range(3)), Counter[str]())
    for level in ("LOCAL_QUORUM", "EACH_QUORUM", "QUORUM"):
        assert happened[f"reads checked at {level}"]
    assert happened["regional calls in a cut"]


def test_a_plan_prints_as_the_source_that_replays_it() -> None:
    assert eval(str(draw(7)), {"RegionPlan": RegionPlan}) == draw(7)  # noqa: S307


def test_a_region_that_is_dropped_in_a_cut_loses_no_write() -> None:
    faults = (("long site cut", 1.0), ("dropped site", 0.7))
    replay(replace(SMALL, n=2, sizes=(2, 2), seconds=4.0, site_families=faults))


def test_a_regional_write_waits_for_no_lease_in_another_region() -> None:
    leased = replace(SMALL, read_lease=0.5, read_loans=True, applications={"local reads": 1})
    replay(replace(leased, sizes=(3, 3), seconds=3.0, site_families=(("partial cut", 2.0),)))
