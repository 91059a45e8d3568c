"""Runs in two regions find nothing in the product."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play

pytestmark = [pytest.mark.slow, pytest.mark.unmeasured]

SMALL = Plan(
    seed=0,
    members=4,
    n=2,
    sites="aabb",
    clients=2,
    partitions=4,
    cold_keys=2,
    seconds=3.0,
    aftermath=False,
)


def happened_in(plan: Plan) -> Counter[str]:
    outcome = play(plan)
    assert not outcome.findings, outcome.findings[0]
    return outcome.happened


def test_a_region_that_is_dropped_in_a_cut_loses_no_write() -> None:
    faults = (("long site cut", 1.0), ("dropped region", 0.7))
    happened = happened_in(replace(SMALL, workers=1, families=faults))
    assert happened["regions dropped"]
    for level in ("LOCAL_QUORUM", "EACH_QUORUM", "QUORUM"):
        assert happened[f"reads checked at {level}"]


def test_a_regional_write_waits_for_no_lease_in_another_region() -> None:
    leased = replace(
        SMALL,
        members=6,
        n=3,
        sites="aaabbb",
        read_lease=0.5,
        read_loans=True,
        begins_with_leases=True,
        applications={"local reads": 1},
        families=(("partial cut", 2.0),),
    )
    assert happened_in(leased)["regional calls in a cut"]
