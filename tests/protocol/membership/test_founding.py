"""A ring is founded with the processes that are there, and its members are linked at once.

A process without a data directory that was started twice before the founding stopped it for ever.
It had asked under two node ids from one address. The founder took them for two members, and the
topology record refused that with an exception. With another address, the ring was founded with a
member that no longer existed.

Founders also waited for the whole grace period until all were linked. A member that got an
announcement before it knew its ring ignored it, and no peer repeated it.
"""

from __future__ import annotations

from typing import Any

import pytest

from dynamokv.limits import FOUND_GRACE_SECONDS
from dynamokv.runtime.startup.readiness import all_linked
from dynamokv.testing.simulation.cluster import Cluster
from tests.protocol.cluster import plain_cluster


@pytest.mark.parametrize("second", ["n2", "n9"])
def test_a_process_that_started_twice_counts_once(second: str) -> None:
    cluster = plain_cluster()
    settings: dict[str, Any] = {"seeds": ("n1:1",), "expect_members": 3}
    first = cluster.member("n1", **settings)
    cluster.run(1.5)
    machine = cluster.power_cut(cluster.member("n2", **settings))
    machine.wipe()
    gone = cluster.start(machine)
    cluster.run(0.3)
    cluster.power_cut(gone).wipe()
    cluster.run(FOUND_GRACE_SECONDS)
    other = machine if second == machine.name else cluster.machine(second)
    others = [cluster.start(other, **settings), cluster.member("n3", **settings)]
    cluster.run(3.0)
    assert first.state.topology is not None
    names = {member.address for member in first.state.topology.members}
    assert names == {"n1:1", f"{second}:1", "n3:1"}
    assert all(member.ready for member in (first, *others))


@pytest.mark.unmeasured
@pytest.mark.parametrize("seed", range(10))
def test_founders_are_linked_at_once(seed: int) -> None:
    cluster = Cluster(seed=seed, memory=True)
    members = cluster.ring(3)
    ready_ns = cluster.now_ns
    cluster.run_until(
        lambda: all(all_linked(one.state, member=True) for one in members), seconds=0.2
    )
    assert cluster.now_ns - ready_ns < 200_000_000
