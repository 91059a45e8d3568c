"""``status()`` and the errors of management calls name the members whose disks are full."""

from __future__ import annotations

from dynamokv.runtime.management import View
from dynamokv.runtime.status import members
from tests.protocol.membership.changing_ring import ChangingRing
from tests.protocol.membership.test_full_disk import fill, in_order


def test_a_change_that_waits_for_the_only_voter_names_its_disk() -> None:
    ring = ChangingRing(2)
    voter, other = in_order(ring)
    fill(ring, voter)
    ring.cluster.run_until(lambda: bool(other.state.full))
    seen = members(other.state)
    assert [it["address"] for it in seen.values() if it["disk_full"]] == [voter.address]
    assert f"the disk refuses writes at {voter.address}" in View(seen, {}).text([])
