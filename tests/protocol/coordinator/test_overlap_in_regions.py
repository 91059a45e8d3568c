"""Levels that add up to more than the number of owners overlap in a ring with regions too."""

import pytest

import dynamokv
from dynamokv.testing import Ring


@pytest.mark.slow
def test_in_a_cut_only_the_first_region_serves_a_level_of_half_of_the_owners():
    """Both sides served, and missed each other's writes."""
    with Ring(4, n=2, regions=["eu", "eu", "us", "us"]) as ring:
        eu, us = ring["n1"], ring["n3"]
        us.put("key", "old", consistency=2)
        ring.cut_off("us")
        ring.advance(3)
        assert eu.get("key") == "old"
        eu.put("key", "new")
        assert eu.get("key", consistency=2) == "new"
        with pytest.raises(dynamokv.Unavailable, match="first region"):
            us.get("key", consistency=2, timeout=0.2)
        with pytest.raises(dynamokv.Unavailable, match="first region"):
            us.put("key", "unseen", consistency=2, timeout=0.2)
        assert us.get("key", consistency="local_quorum") == "old"


def test_a_number_that_overlaps_local_quorum_reads_under_no_lease():
    """A read of both owners returned the leased copy, and missed an acknowledged write."""
    with Ring(2, n=1, partitions=4, regions=["eu", "us"], round_trip=0.02, read_lease=0.5) as ring:
        eu, us = ring
        eu.put("key", "old")
        ring.advance(3)
        for _ in range(50):
            eu.get("key")
            ring.advance(0.01)
        us.put("key", "new", consistency="local_quorum")
        assert eu.get("key") == "old", "under its lease"
        assert eu.get("key", consistency=2) == "new"
