"""Collection rounds over long links, and across a cut between regions."""

import pytest

from tests.protocol.far_ring import FarRing, names

DEAD, HOT = names(4, b"dead"), names(4, b"hot")
SETTINGS = {"partitions": 1, "tombstone_grace": 2.0}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("regions", "round_trip"), [(("eu", "us", "ap"), 0.15), (("eu", "us"), 0.6)]
)
def test_tombstones_are_collected_beside_constant_writes_of_all_regions(regions, round_trip):
    ring = FarRing(*regions, round_trip=round_trip, **SETTINGS)
    ring.put(ring["eu1"], DEAD, b"", delete=True)
    for turn in range(150):
        site = regions[turn % len(regions)]
        ring.put(ring[f"{site}2"], [b"%s %d" % (HOT[0], turn), HOT[1]], b"hot")
        ring.cluster.run(0.1)
        if not any(key.endswith(tuple(DEAD)) for it in ring.members for key in ring.rows(it)):
            return
    pytest.fail("the tombstones stay")


@pytest.mark.slow
def test_a_cut_stops_collection_and_no_deleted_value_returns():
    ring = FarRing("eu", "us", **SETTINGS, hint_bytes=1)
    ring.put(ring["eu1"], DEAD)
    ring.cluster.run(1.0)
    ring.network.cut_off("us")
    ring.put(ring["eu1"], DEAD, b"", delete=True)
    ring.cluster.run(10.0)
    assert all(len(ring.rows(it)) == len(DEAD) for it in ring.members)
    ring.network.heal()
    ring.cluster.run_until(lambda: not any(map(ring.rows, ring.members)), 15.0, every=0.5)
    ring.cluster.run(3.0)
    assert not any(map(ring.rows, ring.members))
