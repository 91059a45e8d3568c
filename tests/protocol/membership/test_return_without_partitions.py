"""A member that has lost all its partitions while it was away is no newcomer."""

import pytest

from dynamokv.protocol.membership.health.judgement import judge
from dynamokv.wire.messages import Management
from tests.protocol.membership.changing_ring import ChangingRing, core_of, in_order, record_of

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("restarts_again", [False, True])
def test_it_serves_at_once_and_not_from_its_old_rows(restarts_again):
    ring = ChangingRing(5, n=5)
    leader, *_, away = in_order(ring)
    ring.kill(away)
    ring.until(lambda: away.state.node_id not in leader.state.peers.up)
    ring.call(leader, Management.CHANGE_N, "3", str(record_of(leader).epoch))
    ring.until(lambda: ring.settled() and {*map(len, record_of(leader).owners)} == {3})
    ring.write(len(ring.written))
    epoch, back = record_of(leader).epoch, ring.back(away)
    if restarts_again:
        ring.cluster.run_until(lambda: back.state.ring.stored_epoch >= epoch, 5)
        ring.kill(back)
        back = ring.back(away)
    ring.cluster.run_until(lambda: back.ready and back.state.ring.epoch >= epoch, 5)
    assert not back.state.ring.owns_data
    assert judge(core_of(back).life).ready
    ring.members = [back]
    ring.check()
