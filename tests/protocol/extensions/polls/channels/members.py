"""A member whose peers are played by hand. They name their releases at once."""

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.polls.channels.publisher import owners_in_order
from dynamokv.wire import messages as m
from dynamokv.wire.messages.channels import encode_message
from dynamokv.wire.messages.features import ASKS_FEATURES, FEATURE_LEVEL
from tests.protocol.single_node import NAME, SingleNode, of
from tests.ring.records import ids, owned_by, ring_record, with_all_voters

ME, A, B, C, D = ids(*range(5))


def publish(number=0, name=NAME, value=b"value"):
    """A request of the application, or with a number, one that a publisher has sent."""
    return m.Publish(number, 0, 5000, [name], value, 7 if number else 0, number, 0)


def message(number, value=b"value"):
    return encode_message(publish(number, value=value))


class Member(SingleNode):
    """A member of five, in which these members own everything.

    Attributes:
        silent: the peers that do not answer on a new connection.
        out: the replies and messages that no test has taken, with their receivers.
    """

    def __init__(self, *owners):
        self.silent, self.out = set(), []
        topology = owned_by(with_all_voters(ring_record(5, partitions=8)), *owners)
        super().__init__(topology=topology, peer_level=None)
        assert owners_in_order(self.state.ring, NAME) == list(owners)

    def step(self, event):
        effects = super().step(event)
        self.out += [(e.LOCAL, it.message) for it in of(e.Reply, effects)] + of(e.Send, effects)
        for peer, asked in of(e.Send, effects):
            is_question = type(asked) is m.TopologyRequest and asked.id == ASKS_FEATURES
            if is_question and peer not in self.silent:
                self.receive(peer, m.Features(FEATURE_LEVEL))
        return effects

    def relink_silently(self, peer):
        """Reconnect a peer, which then does not answer."""
        self.silent.add(peer)
        self.step(e.PeerDown(peer))
        self.step(e.PeerUp(peer))

    def take(self, kind, peer=e.LOCAL):
        """The messages of this kind for a peer, or for the application."""
        found = [it for it in self.out if it[0] == peer and type(it[1]) is kind]
        self.out = [it for it in self.out if it not in found]
        return [message for _, message in found]

    def send(self, peer, request):
        """A request of a peer that knows the topology."""
        self.receive(peer, request._replace(version=self.state.ring.version))
