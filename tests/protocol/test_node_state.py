"""What the state of a process answers by itself."""

from __future__ import annotations

from random import Random

from dynamokv.protocol.base.process_state import ProcessState, Settings
from tests.protocol.joining import seeking
from tests.protocol.single_node import ELSE, NAME, NOW, SingleNode, record
from tests.ring.records import ids, owned_by
from tests.ring.rings import node_id

HELD = record((ELSE, NOW, b"value"))


def test_an_owner_reads_its_own_copy() -> None:
    lone = SingleNode()
    assert lone.state.read_here(NAME) == b""
    lone.hold(HELD)
    assert lone.state.read_here(NAME) == HELD


def test_a_damaged_copy_is_left_to_other_owners() -> None:
    lone = SingleNode()
    lone.hold(HELD)
    lone.store.disk.damaged = {lone.row}
    assert lone.state.read_here(NAME) is None


def test_neither_a_former_owner_nor_a_client_reads_by_itself() -> None:
    lone = SingleNode(5)
    lone.hold(HELD)
    lone.learn(owned_by(lone.topology, *ids(1, 2, 3)))
    assert lone.state.read_here(NAME) is None
    client = ProcessState(Settings(), lone.state.clock, Random(0))
    assert (client.read_here(NAME), client.can_store()) == (None, False)


def test_a_process_that_has_lost_its_ring_forgets_former_members_too() -> None:
    state = seeking().state
    state.peers.seen_up.add(node_id(1))
    state.peers.returned[node_id(1)] = 0.0
    state.forget_member(node_id(1))
    assert not state.peers.seen_up
    assert not state.peers.returned
