"""What the state of a process answers by itself."""

from __future__ import annotations

from random import Random

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.process_state import ProcessState, Settings
from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire import messages as m
from tests.protocol.joining import seeking
from tests.protocol.single_node import (
    ACTOR,
    ELSE,
    NAME,
    NOW,
    SingleNode,
    get_request,
    put_request,
    record,
)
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


def test_the_dynamo_writes_and_reads_without_any_extension() -> None:
    lone = SingleNode()
    clock, peer, origin = lone.state.clock, lone.peers[0], e.Origin(e.LOCAL, 7)
    state = NodeState(
        node_id=lone.me,
        actor=ACTOR,
        settings=lone.state.settings,
        reader=lone.store,
        clock=clock,
        rng=Random(0),
        hybrid=lone.state.hybrid,
    )
    state.adopt(lone.topology)
    state.peers.up.update([lone.me, peer])

    put = PutOp(1, origin, put_request(sloppy=False), clock.monotonic())
    write, send = put.start(state)
    lone.store.write(write)
    lone.durable()
    put.on_reply(state, lone.me, m.Replicated(1))
    [reply] = put.on_reply(state, peer, m.Replicated(1))
    assert type(reply.message) is m.PutDone

    get = GetOp(2, origin, get_request(), clock.monotonic())
    get.start(state)
    [reply] = get.on_reply(state, peer, m.DigestMatch(get.id))
    assert reply.message.records == send.message.records

    # Nothing delays a move or a shutdown, or adds rows to them.
    assert (state.has_outdated_caches(), state.owes_answers()) == (False, False)
    assert state.rows_to_restore() == state.rows_at_shutdown() == []
