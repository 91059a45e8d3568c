"""``status()`` names joining members, members whose disks are full, and holders of read leases."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from dynamokv.ring.record import MemberState
from dynamokv.runtime.process.management import RingView
from dynamokv.runtime.reports.status import _joining, members
from dynamokv.testing import Ring
from tests.protocol.membership.changing_ring import ChangingRing, fill, in_order
from tests.testing.simulation.clusters import put_of


@pytest.mark.parametrize(
    ("owners", "filling", "leaving", "joining"),
    [
        ("abc", "d", "", "d"),
        ("abcd", "d", "", "d"),  # it has some of its partitions already
        ("abcd", "cd", "", "cd"),
        ("abcd", "b", "", ""),  # an old member with a greater weight
        ("abcd", "bcd", "a", ""),  # they take the partitions of one that leaves
        ("abc", "bcd", "a", "d"),
    ],
)
def test_only_new_members_are_joining(owners, filling, leaving, joining) -> None:
    members = [
        SimpleNamespace(node_id=id, state=MemberState.LEAVING if id in leaving else MemberState.UP)
        for id in "abcd"
    ]
    record = SimpleNamespace(
        members=members, owners=[tuple(owners)], moves=[None], n=3, safe_n=3, replicas=3
    )
    assert _joining(record, set(filling)) == set(joining)


def test_a_change_that_waits_for_the_only_voter_names_its_disk() -> None:
    ring = ChangingRing(2)
    voter, other = in_order(ring)
    fill(ring, voter)
    voter.request(put_of("k", "shows that the disk is full"))
    ring.cluster.run_until(lambda: bool(other.state.peers.full))
    seen = members(other.core)
    assert [it["address"] for it in seen.values() if it["disk_full"]] == [voter.address]
    assert f"the disk refuses writes at {voter.address}" in RingView(seen, {}).text([])


def read_until_local(ring, node):
    while not node.metrics()["counters"]["local_reads"]:
        assert ring.seconds < 10
        node.get("key")
        ring.advance(0.01)


def test_a_holder_and_its_grantors_report_their_leases() -> None:
    with Ring(3, read_lease=0.5) as ring:
        holder, writer, third = ring.nodes
        assert holder.status()["read_leases"]["local_share"] is None
        read_until_local(ring, holder)
        leases, counters = holder.status()["read_leases"], holder.metrics()["counters"]
        assert leases["held_from"] == sorted([writer.node_id, third.node_id])
        assert (leases["why_not"], leases["granted_to"]) == ("", [])
        assert leases["local_share"] == 1 / (1 + counters["local_read_misses"])
        assert leases == holder.metrics()["read_leases"]
        leases = writer.status()["read_leases"]
        assert (leases["held_from"], leases["granted_to"]) == ([], [holder.node_id])
        assert "not being read" in leases["why_not"]


@pytest.mark.slow
def test_a_write_that_outwaits_a_lease_is_reported() -> None:
    with Ring(3, read_lease=0.5) as ring:
        holder, writer, _ = ring.nodes
        read_until_local(ring, holder)
        assert writer.metrics()["counters"]["lease_waits"] == 0
        ring.pause(holder)
        writer.put("key", 1)
        leases, counters = writer.status()["read_leases"], writer.metrics()["counters"]
        assert counters["lease_waits"] == counters["held_answers"] == counters["lease_pauses"] == 1
        assert 0.3 < leases["mean_wait"] < 0.6
        assert (leases["granted_to"], len(leases["paused"])) == ([], 1)
        ring.advance(max(leases["paused"].values()) + 0.01)
        assert writer.status()["read_leases"]["paused"] == {}


def test_a_member_without_leases_says_so() -> None:
    with Ring(1, read_lease=0) as ring:
        [node] = ring.nodes
        node.get("key")
        assert node.status()["read_leases"]["why_not"] == "this member has read_lease=0"
        assert node.metrics()["counters"]["local_reads"] == 0
