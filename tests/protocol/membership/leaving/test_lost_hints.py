"""The hints for a member that was removed."""

import pytest

from dynamokv.wire.messages import Management
from tests.protocol.membership.changing_ring import ChangingRing, phases
from tests.protocol.membership.leaving.test_hand_over import stall_copies


@pytest.mark.slow
def test_they_are_gone_before_the_copy_that_replaces_it_has_arrived():
    """They stayed until that move had ended, for which they could leave no room."""
    ring = ChangingRing(4)
    lost = ring.members[3]
    ring.kill(lost)
    ring.cluster.run(5)
    ring.write(30)
    assert all(it.state.hints.by_target for it in ring.members)
    stall_copies(*ring.members)
    ring.call(ring.members[0], Management.REMOVE, lost.address)
    ring.cluster.run(10)
    assert phases(ring.members[0]), "the move is still under way"
    assert not any(it.state.hints.total for it in ring.members)
    ring.check()
