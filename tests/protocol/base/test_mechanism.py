"""The node passes each event to all its mechanisms."""

from collections import Counter

from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.replica.background_task import BackgroundTask
from tests.protocol.single_node import SingleNode


def test_each_mechanism_of_the_node_is_in_its_tuple_once():
    node = SingleNode().node
    owners = (node, node.state, node.life.changes, *node.mechanisms)
    found = {it for owner in owners for it in vars(owner).values() if isinstance(it, Mechanism)}
    # The mechanism that owns a background task may run it itself.
    parts = {it for it in found if isinstance(it, BackgroundTask)}
    parts -= {*node.mechanisms, *filter(lambda it: isinstance(it, Mechanism), vars(node).values())}
    assert Counter(node.mechanisms) == Counter(found - parts)


def test_no_message_or_event_has_two_handlers():
    parts = SingleNode().node.mechanisms
    kinds = Counter(kind for it in parts for kind in (*it.handlers, *it.gated, *it.events))
    assert set(kinds.values()) == {1}
