"""Advice on the setting ``region``, and on regions that are lost."""

from __future__ import annotations

import re
from contextlib import nullcontext
from unittest.mock import patch

import pytest

from dynamokv.cli import main
from dynamokv.protocol.membership.health.regions import region_fault, region_healths
from dynamokv.testing.ring import Ring
from tests.advice.following import command_in, named, refusal, said
from tests.advice.simulated import assert_serves, crash, fill, line_with, run
from tests.protocol.membership.test_region_changes import Site

pytestmark = pytest.mark.slow

TWO = ["eu"] * 3 + ["us"] * 3


@pytest.mark.parametrize(
    ("regions", "n", "wrong"), [(("eu", "us"), 2, ""), (("eu",), 5, "us")], ids=["none", "too many"]
)
def test_a_newcomer_joins_in_a_region_that_its_refusal_names(regions, n, wrong):
    site = Site(*regions, n=n)
    message = site.refusals[site.add(wrong).name]
    offered = re.findall(r"'(\w+)'", said(message, "set region to (.*)"))
    assert offered == [*regions]
    assert all(site.add(region).ready for region in offered)


def test_an_owner_starts_again_in_the_region_that_its_refusal_names():
    site = Site("eu", "us")
    refused = site.restart(3, region="eu")
    region = said(site.refusals[refused.name], r"for the region '(\w+)'")
    again = site.cluster.start(refused.machine, region=region)
    site.cluster.run_until(lambda: again.ready)


def test_a_client_is_ready_in_a_region_of_the_ring():
    with Ring(6, regions=TWO, partitions=4) as ring:
        local = {"consistency": "local_quorum"}
        message = ring.client(region="uss", **local).status()["not_ready_because"]
        assert ring.client(**named(message, region="us"), **local).status()["ready"]


def test_a_new_region_serves_with_as_many_members_as_its_error_names():
    with Ring(3, regions=["eu"] * 3, partitions=4) as ring:
        fill(ring)
        first = ring.add(region="us")
        message = refusal(first.get, "key 1", consistency="local_quorum")
        assert first.get("key 1", consistency=said(message, r"\. (\w+) needs no copies")) == 1
        for _ in range(int(said(message, r"start n=(\d)")) - 1):
            ring.add(region="us")
        assert first.get("key 1", consistency="local_quorum") == 1


def test_a_region_in_memory_gets_its_data_once_its_members_have_directories():
    site = Site("eu")
    settings = {"region": "us", **site.settings}
    in_memory = [site.cluster.member(name, durable=False, **settings) for name in ("n3", "n4")]
    site.cluster.run(10)
    state = site.members[0].state
    named(region_fault(site.record, region_healths(state)[-1], state.contact)[1], data_dir=None)
    for member in in_memory:
        machine = site.cluster.stop(member)
        machine.wipe()
        site.members.append(site.cluster.start(machine, durable=True))
    site.cluster.run(30)
    assert region_fault(site.record, region_healths(state)[-1], state.contact) == ("", "")
    assert site.record.regions == ("eu", "us")


def test_two_regions_take_the_n_that_the_refusal_names():
    with Ring(6, regions=TWO, partitions=4) as ring:
        ring[0].change_n(n := int(said(refusal(ring[0].change_n, 5), r"choose n=(\d)")))
        assert ring[0].status()["n"] == n


def test_the_last_member_of_a_region_goes_with_its_region():
    with Ring(2, n=1, regions=["eu", "us"], partitions=4) as ring:
        fill(ring)
        said(refusal(ring[1].leave), "drop the region")
        ring[0].drop_region("us")
        assert len(ring) == 1
        assert_serves(ring[0])


@pytest.mark.parametrize("lost", [2, 3])
def test_members_that_stay_with_their_lost_region_go_when_it_is_dropped(lost):
    with Ring(6, regions=TWO, partitions=4, remove_after=15) as ring:
        fill(ring)
        crash(ring, *ring.nodes_in("us")[:lost])
        [message] = set(ring[0].status()["away"].values())
        said(message, "drop the region")
        if lost < 3:
            assert run(ring, command_in(refusal(ring[0].drop_region, "us"))) == 0
        ring[0].drop_region("us", accept_loss=lost == 3)
        assert ring[0].status()["away"] == {}
        assert_serves(ring[0])


def test_a_ring_is_healthy_after_the_command_for_its_silent_region():
    with Ring(6, regions=TWO, partitions=4) as ring:
        fill(ring)
        crash(ring, *ring.nodes_in("us"))
        ring.advance(60)
        assert run(ring, command_in(line_with(ring[0].session.process.reports, "is cut off"))) == 0
        assert ring[0].status()["healthy"]
        assert_serves(ring[0])


def test_the_check_fails_at_a_region_that_was_dropped_while_it_was_cut_off():
    """Its members led the command to the other region, which passed."""
    with Ring(6, regions=TWO, partitions=4) as ring:
        eu, us = ring.nodes_in("eu"), ring.nodes_in("us")
        ring.partition(eu, us)
        ring.advance(10)
        eu[0].drop_region("us", accept_loss=True)
        ring.heal()
        ring.advance(10)
        for asked, status in ((us, 1), ([us[0], eu[0]], 0)):
            with patch("dynamokv.connect", return_value=nullcontext(ring.client(asked))):
                assert main(["status", *(it.address for it in asked), "--check"]) == status
