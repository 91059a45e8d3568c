"""All hosts behind a name stop, and return with their disks: in any order, at any addresses."""

from __future__ import annotations

import pytest

from dynamokv.protocol.membership.health.judgement import judge
from dynamokv.protocol.membership.phase import Phase
from dynamokv.wire.messages import Management
from tests.protocol.membership.changing_ring import ChangingRing
from tests.protocol.membership.joining.test_shared_seeds import SAME, tell
from tests.support.data_loss import kill_and_wipe
from tests.support.soak import SOAK


def run(ring, seconds):
    """Play the name server, and the runtime of members that have lost their places."""
    cluster = ring.cluster
    for _ in range(seconds):
        for index, host in enumerate(ring.members):
            if host.core.life.phase is Phase.OUT:
                former = host.core.life.ring_addresses
                machine = kill_and_wipe(cluster, host if host.alive else ring.back(host))
                ring.members[index] = cluster.start(machine, former_ring=former, wait=False)
        assert all(host.alive for host in ring.members), [it.refused for it in ring.members]
        tell(*(host.address for host in ring.members), to=ring.members)
        cluster.run(1.0)


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("seed", range(8 * SOAK))
def test_they_are_one_ring_with_all_data(seed):
    count, leaves = 2 + seed // 2 % 4, bool(seed % 2)
    ring = ChangingRing(count, seed=seed, leave_on_exit=leaves, remove_after=60.0)
    cluster, chance = ring.cluster, ring.cluster.random
    hosts, ring.members = chance.sample(ring.members, count), []
    for host in hosts:
        action = Management.HAND_OVER if leaves else Management.STEP_ASIDE
        ticket = ring.call(host, action, host.address)
        cluster.wait(lambda h=host, t=ticket: t in h.replies, chance.choice((0.01, 30, 30, 30)))
        cluster.stop(host)
    numbers = chance.sample(range(1, 2 * count + 1), count)
    for host, number in zip(chance.sample(hosts, count), numbers, strict=True):
        ring.members.append(ring.back(host, **SAME, expect_members=None, address=f"n{number}:1"))
        run(ring, chance.choice((0, 1, 7, 15)))
    for _ in range(12):
        run(ring, 5)
        if not any(reasons := [judge(host.core.life).reason for host in ring.members]):
            break
    assert not any(reasons), reasons
    ring.check()
