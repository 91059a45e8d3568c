"""Which events make the node review its state and collect the deadlines of its mechanisms."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.deadlines import UNKNOWN
from dynamokv.wire import messages as m
from tests.protocol.single_node import SingleNode, of, sent
from tests.support.deadlines import assert_deadlines_reported


def test_no_event_of_a_general_put_causes_a_review():
    lone = SingleNode(fast_path=False)
    deadlines, writes = lone.state.deadlines, sent(m.Replicate, lone.put())
    assert deadlines.background != UNKNOWN
    effects = []
    for peer, write in writes.items():
        effects += lone.step(e.Written(write.id))
        assert deadlines.background != UNKNOWN
        effects += lone.receive(peer, m.Replicated(write.id))
        assert deadlines.background != UNKNOWN
    assert of(e.Reply, effects)


def test_a_request_that_has_to_wait_for_a_topology_closes_the_fast_path():
    lone = SingleNode(fast_path=True)
    assert lone.node.router.uses_fast_path
    lone.receive(lone.peers[0], m.Fetch(7, 2, 5000, [lone.row], []))
    assert not lone.node.router.uses_fast_path


def test_a_deadline_counts_once_it_is_reported_and_a_missed_report_is_found():
    node = SingleNode().node
    node.retransmission.due = due = node.next_deadline() - 1
    assert node.next_deadline() > due
    with pytest.raises(AssertionError, match="Retransmission"):
        assert_deadlines_reported(node, None)
    node.state.deadlines.report(due)
    node.state.deadlines.report(due + 0.5)
    assert node.state.deadlines.idle_until == due == node.next_deadline()
