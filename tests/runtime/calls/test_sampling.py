"""A tap leaves its target as it was."""

from dynamokv.runtime.calls.sampling import Taps
from tests.protocol.single_node import SingleNode


def test_methods_of_the_class_and_of_the_object_are_restored():
    node, taps = SingleNode().node, Taps()
    before = node.receive, node.step
    for method in ("receive", "step"):
        taps.set(node, method, lambda original: original)
    assert (node.receive(), node.step()) == before
    taps.remove()
    assert (node.receive, node.step) == before
