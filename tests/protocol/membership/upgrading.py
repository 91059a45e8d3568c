"""A member of a ring whose upgrade is not finished, and the releases of its peers."""

from dataclasses import replace

from dynamokv.protocol.base import effects as e
from dynamokv.ring.record import BASE_LEVEL
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import FEATURE_LEVEL, RaiseLevel
from tests.protocol.single_node import SingleNode
from tests.ring.records import ring_record, with_all_voters

OLD, NEW = BASE_LEVEL, FEATURE_LEVEL
UNFINISHED = replace(with_all_voters(ring_record(3, partitions=8)), level=OLD)
RAISE = RaiseLevel(7, 1, 1000, NEW)


def connect(lone, peer, level):
    lone.step(e.PeerUp(peer))
    return lone.receive(peer, m.Features(level))


def beside(*levels, **settings):
    """A member whose peers have named these levels."""
    lone = SingleNode(number=2, peer_level=None, topology=UNFINISHED, **settings)
    for peer, level in zip(lone.peers, levels, strict=False):
        connect(lone, peer, level)
    return lone
