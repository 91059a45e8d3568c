"""``status()`` names joining members, and members whose disks are full."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from dynamokv.ring.record import MemberState
from dynamokv.runtime.management import View
from dynamokv.runtime.status import _joining, members
from tests.protocol.membership.changing_ring import ChangingRing, fill, in_order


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
    record = SimpleNamespace(members=members, owners=[tuple(owners)])
    assert _joining(record, set(filling)) == set(joining)


def test_a_change_that_waits_for_the_only_voter_names_its_disk() -> None:
    ring = ChangingRing(2)
    voter, other = in_order(ring)
    fill(ring, voter)
    ring.cluster.run_until(lambda: bool(other.state.full))
    seen = members(other.state)
    assert [it["address"] for it in seen.values() if it["disk_full"]] == [voter.address]
    assert f"the disk refuses writes at {voter.address}" in View(seen, {}).text([])
