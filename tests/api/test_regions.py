"""What an application sees of regions: the levels of its calls, its status, and dropping one."""

import asyncio

import pytest

import dynamokv
from dynamokv import Consistency
from dynamokv.api.plumbing import calls
from dynamokv.config import NodeConfig
from dynamokv.config.url import load
from dynamokv.testing import Ring
from tests.support.handles import scope_of, session_of

TWO = ["eu"] * 3 + ["us"] * 3
LEVELS = ("local_quorum", "each_quorum")
ROUND_TRIP = 0.4
"""Longer than all calls of ``use_every_call`` take within a region."""


def use_every_call(kv, level):
    """Each call that has a level, given to the call or to its bucket."""
    at = {"consistency": level}
    assert kv.put("key", 1, ttl=600, **at).needed >= 2
    kv.update("key", lambda value: value + 1, resolver="latest", **at)
    assert kv.extend("key", 900, **at)
    assert kv.get("key", **at) == kv.read("key", **at).value == 2
    keys = {f"key {number}": number for number in range(8)}
    kv.batch_put(keys, **at)
    assert kv.batch_get(keys, **at) == keys
    kv.batch_delete(keys, **at)
    kv.delete("key", **at)
    assert "key" not in kv.bucket("other", **at)
    carts = kv.sets("carts", **at)
    carts.add("ada", "tea", "milk")
    carts.discard("ada", "tea")
    assert carts.get("ada") == {"milk"}
    copied = kv.bucket("copied", max_stale=60, **at)
    for value in (1, 2):
        copied.put("key", value)
        assert copied.get("key") == copied.get("key") == value
        assert "key" in copied


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("level", LEVELS)
def test_without_regions_both_levels_are_quorum(level):
    with Ring(3, consistency=level) as ring:
        ring.crash("n3")
        ring.advance(3)
        for kv in (ring[0], ring.client(ring.nodes[:2], consistency=level)):
            use_every_call(kv, level)
            assert kv.status()["healthy"]
            assert kv.status()["ready"]
        assert ring[0].metrics()["local_copy_hits"] > 0
        ring.crash("n2")
        ring.advance(12)
        assert not ring[0].status()["ready"]


@pytest.mark.parametrize("level", LEVELS)
def test_a_leased_copy_serves_these_levels_only_in_one_region(level, monkeypatch):
    with Ring(2, n=1, regions=["eu", "us"]) as two, Ring(1, regions=["eu"]) as one:
        for ring, expected in ((one, b"record"), (two, None)):
            session, scope = session_of(ring[0]), scope_of(ring[0])
            monkeypatch.setattr(session, "copy_of", lambda _: calls.NO_SEAL + b"record")
            assert calls.read_here(session, scope, "key", level, None) == expected


@pytest.mark.slow
@pytest.mark.parametrize("level", [*LEVELS, "sloppy_quorum"])
def test_a_regional_read_does_not_use_the_copy_of_a_quorum_read(level):
    with Ring(6, regions=TWO, partitions=8) as ring:
        kv = ring["n4"]
        plain = kv.bucket("b", max_stale=60)
        regional = kv.bucket("b", max_stale=60, consistency=level)
        plain.put("key", 1)
        for _ in range(3):
            plain.get("key")
            ring.advance(1)
        assert (hits := kv.metrics()["local_copy_hits"])
        assert regional.get("key") == asyncio.run(regional.asyncio.get("key")) == 1
        assert "key" in regional
        assert kv.metrics()["local_copy_hits"] == hits
        assert not regional.explain("key")["read"]["local"]


@pytest.mark.slow
def test_every_call_at_local_quorum_stays_in_its_region_also_in_a_cut():
    with Ring(6, regions=TWO, round_trip=ROUND_TRIP) as ring:
        handles = [ring["n4"], ring.client(region="US"), ring["n1"]]
        use_every_call(handles[1], "each_quorum")
        assert (
            "no lease" in ring["n4"].bucket("b", consistency=LEVELS[0]).explain("k")["read"]["why"]
        )
        for _ in ("connected", "cut"):
            for kv in handles:
                ring.advance(3)
                began = ring.seconds
                use_every_call(kv, Consistency.LOCAL_QUORUM)
                assert ring.seconds - began < ROUND_TRIP
            ring.cut_off("us")
        ring.advance(10)
        with pytest.raises(dynamokv.Unavailable):
            ring["n1"].put("key", 1, consistency="each_quorum")


@pytest.mark.slow
def test_a_client_is_judged_by_its_own_region():
    with Ring(6, regions=TWO, consistency="local_quorum") as ring:
        eu, us, typo = (ring.client(region=it, consistency=LEVELS[0]) for it in ("eu", "us", "uss"))
        assert {us.status()["region"] for _ in range(6)} == {"us"}
        assert not typo.status()["ready"]
        assert "'uss'" in typo.status()["not_ready_because"]
        for down in (ring.nodes_in("us")[:2], ring.nodes_in("us")[2:]):
            for node in down:
                ring.crash(node)
            ring.advance(12)
            assert all(eu.status()["ready"] and not us.status()["ready"] for _ in range(4))


def test_the_setting_takes_both_levels_and_the_owners_of_all_regions(monkeypatch):
    monkeypatch.setenv("DYNAMOKV_CONSISTENCY", "Each_Quorum")
    assert NodeConfig.load().consistency == Consistency.EACH_QUORUM
    config, _ = load("dynamokv:///ring?consistency=local_quorum", {})
    assert NodeConfig.load(config, n=1).consistency == Consistency.LOCAL_QUORUM
    assert NodeConfig(consistency=6, region="eu").consistency == 6
    with pytest.raises(dynamokv.ConfigError, match="at most 8"):
        NodeConfig(consistency=9, n=2, region="eu")


@pytest.mark.slow
@pytest.mark.parametrize("caller", ["member", "client"])
def test_a_dropped_region_leaves_its_writes_behind(caller):
    with Ring(4, n=2, regions=["eu", "eu", "us", "us"], round_trip=ROUND_TRIP) as ring:
        eu, us = ring["n1"], ring["n3"]
        us.put("key", "from us", consistency="local_quorum")
        if caller == "member":
            asyncio.run(eu.asynchronous.drop_region(" US "))
        else:
            ring.client(region="us").drop_region("us")
        ring.advance(1)
        assert list(eu.status()["regions"]) == ["eu"]
        assert eu.get("key", consistency="all") == "from us"


@pytest.mark.slow
def test_a_lost_region_is_given_up_only_with_accept_loss():
    with Ring(6, regions=TWO) as ring:
        us = ring["n4"]
        us.put("key", 1, consistency="each_quorum")
        for node in ring.nodes_in("eu"):
            ring.crash(node)
        ring.advance(12)
        with pytest.raises(dynamokv.ChangeError, match=r"accept.loss"):
            us.drop_region("eu", timeout=5)
        us.drop_region("eu", accept_loss=True)
        ring.advance(2)
        assert list(us.status()["regions"]) == ["us"]
        assert us.get("key") == us.atomic().incr("count") == 1


def test_a_wrong_name_drops_nothing():
    with Ring(2, n=1, regions=["eu", "us"]) as ring:
        kv = ring[0]
        for name in ("", None, ["us"]):
            with pytest.raises(dynamokv.UsageError, match="name of a region"):
                kv.drop_region(name)
        for name in ("uss", ring[1].node_id[:4], ring[1].address):
            with pytest.raises(dynamokv.ChangeRefused, match=name):
                kv.drop_region(name)
        assert len(kv.status()["members"]) == 2


def test_a_plan_puts_newcomers_into_the_region_of_its_caller():
    with Ring(2, n=1, regions=["eu", "us"]) as ring:
        partitions = ring[0].status()["partitions"]
        assert ring.client(region="asia").plan(joining=1)["copies"] == {"newcomer 1": partitions}
        client = ring.client(region="us")
        assert 0 < client.plan(joining=1)["moving"] < partitions
        assert client.plan(joining=1)["of"] == 2 * partitions
        with pytest.raises(dynamokv.ChangeRefused, match="drop the region"):
            client.plan([ring[1].address])
