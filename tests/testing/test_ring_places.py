"""Zones and regions of a simulated ring: where processes run, how far apart, and their cuts."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

import dynamokv
from dynamokv.testing import Ring

ZONES = ["a", "b", "c"]
PAIRS = {("a", "b"): 0.06, ("c", "a"): 0.15, ("b", "c"): 0.1}


def seconds_to_read_all(ring: Ring, reader: Any) -> float:
    began = ring.seconds
    reader.get("key", consistency="ALL")
    return ring.seconds - began


def reached(ring: Ring, name: str) -> list[str]:
    status = ring.status()
    return list((status["nodes"] | status["clients"])[name]["reaches"])


def test_zones_are_a_round_trip_apart_also_after_healing() -> None:
    with Ring(3, zones=ZONES, round_trip=timedelta(milliseconds=60)) as ring:
        assert [node.config.zone for node in ring] == ZONES
        assert 0.06 <= seconds_to_read_all(ring, ring[0]) < 0.08
        ring.cut_off("c")
        ring.advance(3)
        ring.heal()
        assert 0.06 <= seconds_to_read_all(ring, ring[0]) < 0.08


@pytest.mark.slow
def test_each_pair_has_its_own_round_trip() -> None:
    with Ring(3, zones=ZONES, round_trip=PAIRS) as ring:
        assert 0.15 <= seconds_to_read_all(ring, ring[0]) < 0.17
        assert 0.1 <= seconds_to_read_all(ring, ring[1]) < 0.12
        with pytest.raises(dynamokv.UsageError, match=r"no entry for \('a', 'd'\)"):
            ring.add(zone="d")
        assert ring.add(zone="c").name == "n4"


@pytest.mark.slow
def test_a_region_is_cut_off_with_its_clients_also_with_later_ones() -> None:
    with Ring(6, regions=["eu", "us"] * 3, zones=list("aabbcc"), round_trip=0.06) as ring:
        assert [node.name for node in ring.nodes_in("us")] == ["n2", "n4", "n6"]
        assert [node.name for node in ring.nodes_in("b")] == ["n3", "n4"]
        assert ring.cluster.network.distance_ns("n1:1", "n3:1") == 0
        ring.client(region="us")
        ring.client()
        ring.cut_off("us")
        ring.client(region="us")
        ring.advance(5)
        assert reached(ring, "n1") == ["n3", "n5"]
        assert reached(ring, "c1") == reached(ring, "c3") == ["n2", "n4", "n6"]
        assert reached(ring, "c2") == ["n1", "n3", "n5"]
        assert "us cut off" in ring.story()[0]
        ring.heal()
        assert len(reached(ring, "c3")) == 6
        assert ring.add().config.region == "eu"


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("one_way", [True, False])
def test_a_write_arrives_through_a_one_way_cut_and_is_not_acknowledged(one_way: bool) -> None:
    with Ring(3, zones=ZONES, round_trip=0.06) as ring:
        ring.cut_off("c", one_way=one_way)
        with pytest.raises(dynamokv.Indeterminate):
            ring[0].put("key", 1, consistency="ALL")
        ring.advance(5)
        assert reached(ring, "n3") == []
        assert ring[2].get("key", consistency="ONE") == (1 if one_way else None)


@pytest.mark.slow
def test_a_partition_ends_a_cut() -> None:
    with Ring(3, zones=ZONES) as ring:
        ring.cut_off("c")
        ring.partition(["n1"])
        ring.client(zone="c")
        ring.advance(3)
        assert reached(ring, "n3") == ["n2"]
        assert reached(ring, "c1") == ["n1", "n2", "n3"]


NONSENSE: list[tuple[Callable[[], object], str]] = [
    (lambda: Ring(3, zones="abc"), "zones must be a list with a name for each of the 3"),
    (lambda: Ring(6, regions=["eu", "us"]), r"regions=\['eu'\] \* 3 \+ \['us'\] \* 3"),
    (lambda: Ring(1, regions=[""]), "region"),
    (lambda: Ring(3, zones=ZONES, round_trip=60), "0.06 for 60 ms, not 60"),
    (lambda: Ring(3, zones=ZONES, round_trip=-1), "not -1"),
    (lambda: Ring(3, zones=ZONES, round_trip=float("nan")), "not nan"),
    (lambda: Ring(3, zones=ZONES, round_trip={("a", "a"): 0.1}), "two different names"),
    (lambda: Ring(3, zones=ZONES, round_trip={("a", "b"): 0.1}), r"no entry for \('a', 'c'\)"),
    (lambda: Ring(1).cut_off("us"), "this ring has none"),
    (lambda: Ring(1, zone="a").cut_off("us"), r"use one of \['a'\]"),
    (lambda: Ring(1, zone="a").nodes_in("us"), "no zone or region 'us'"),
]


@pytest.mark.parametrize(("nonsense", "text"), NONSENSE, ids=[text for _, text in NONSENSE])
def test_nonsense_is_refused(nonsense: Callable[[], object], text: str) -> None:
    with pytest.raises(dynamokv.UsageError, match=text):
        nonsense()
