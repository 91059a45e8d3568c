"""A member that has left is still answered, and learns that it has left.

Writes that it coordinated ended as ``Indeterminate``, and its ``leave()`` returned late. The
others disconnected as soon as it was no member any more, so it got neither their answers nor the
record without it.
"""

from __future__ import annotations

from random import Random
from types import SimpleNamespace

import pytest

from dynamokv.protocol.base.effects import Disconnect
from dynamokv.protocol.base.process_state import ProcessState, Settings
from dynamokv.protocol.membership.agreeing.former_members import LINGER_SECONDS, FormerMembers
from dynamokv.testing.simulation.process import Process
from tests.protocol.membership.changing_ring import ChangingRing, core_of
from tests.ring.rings import node_id


def test_the_link_to_a_former_member_is_kept_for_a_while() -> None:
    now = 100.0
    state = ProcessState(Settings(), SimpleNamespace(monotonic=lambda: now), Random(0))
    state.peers.seen_up.add(node_id(1))
    former = FormerMembers(state)
    former.add([node_id(1)])
    assert former.tick(now + LINGER_SECONDS / 2) == []
    assert former.tick(now + LINGER_SECONDS) == [Disconnect(node_id(1))]
    assert not state.peers.seen_up
    assert former.tick(now + 2 * LINGER_SECONDS) == []


# --- Members that come and go for years leave nothing behind in the memory of the others.


def known_to(process: Process) -> list[int]:
    """How many members, present or former, each part of a member has entries for."""
    state, anti_entropy = process.state, core_of(process).anti_entropy
    members = (state.peers.seen_up, state.peers.greeted_by, state.horizons.heard)
    exchanges = (anti_entropy._scheduled, anti_entropy._under_way)
    return [len(known) for known in (*members, *exchanges)]


@pytest.mark.unmeasured
@pytest.mark.slow
def test_a_former_member_is_forgotten() -> None:
    ring = ChangingRing(3)
    for number in range(3):
        ring.leave(*ring.join(f"visitor{number}"))
    ring.until(ring.settled)
    ring.cluster.run(LINGER_SECONDS + 1.0)
    for member in ring.members:
        assert max(known_to(member)) <= len(ring.members)
