"""A simulated ring over long links, for the tests of what copies and repair send across them."""

from collections import Counter

from dynamokv.protocol.base import effects as e
from dynamokv.records.keys import END_OF_DATA, name_of, partition_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.single_node import put_request
from tests.simulation.campaign.trees import differing_owners

ROUND_TRIP = 0.15
VALUE = b"v" * 4000


def names(count, prefix=b"key"):
    return [name_of(b"", b"%s %d" % (prefix, number)) for number in range(count)]


class FarRing:
    """Three members at each of these sites. A site is a region, or else a zone.

    Attributes:
        seen: the messages and other effects, by the sender's name, the receiver's, and their kind.
        rules: called with each process and effect. The effect is dropped if one returns True.
    """

    def __init__(self, *sites, kind="region", memory=True, round_trip=ROUND_TRIP, **settings):
        self.cluster = Cluster(memory=memory, shuffled=False)
        self.network = self.cluster.network
        self.network.set_round_trip(round_trip)
        self.kind, self.settings = kind, settings
        self.seen, self.rules, self._names = Counter(), [], {}
        self.cluster.watchers.append(self._watch)
        self.seeds = tuple(f"{sites[0]}{number}:1" for number in (1, 2, 3))
        for site in sites:
            self.add(site, 3)
            self.settle()
        self.cluster.run(4.0)
        self.forget_traffic()

    def add(self, site, count=1, **settings):
        """Start members at a site, and return the last."""
        for _ in range(count):
            name = f"{site}{sum(it.startswith(site) for it in self.cluster.machines) + 1}"
            self.network.place(f"{name}:1", **{self.kind: site})
            given = {"seeds": self.seeds, "expect_members": 3, self.kind: site}
            process = self.cluster.member(name, **given | self.settings | settings)
        return process

    def __getitem__(self, name):
        return self.cluster.running[name]

    @property
    def members(self):
        return list(self.cluster.running.values())

    def at(self, site):
        return [member for member in self.members if member.name.startswith(site)]

    def owners(self, name, site):
        """The running owners of a key at a site, the first one first."""
        by_id = {member.state.node_id: member for member in self.at(site)}
        state = self.members[0].state
        owners = state.ring.owners[partition_of(state.ring.locate(name)[0])]
        return [by_id[it] for it in owners if it in by_id]

    def settle(self, seconds=120.0):
        """Let all moves end."""

        def is_settled():
            return all(
                it.ready and it.state.ring.owns_data and not any(it.state.ring.topology.moves)
                for it in self.members
            )

        self.cluster.run_until(is_settled, seconds, every=0.05)

    def put(self, process, keys, value=VALUE, level=Consistency.LOCAL_QUORUM, **options):
        groups = {}
        for name in keys:
            groups.setdefault(process.state.ring.locate(name)[1], []).append(name)
        for group in groups.values():
            request = put_request(names=group, values=[value] * len(group), level=level, **options)
            assert type(self.cluster.ask(process, request)) is m.PutDone

    def rows(self, process):
        return dict(process.engine.scan(b"", END_OF_DATA))

    def converge(self, seconds):
        """Let all owners become equal within this time."""
        self.cluster.run_until(lambda: not any(differing_owners(self.members)), seconds, every=0.25)

    def forget_traffic(self):
        self.seen.clear()
        self.network.bytes_between.clear()

    def copies_sent(self, source, target, count):
        """How often this many values fit into the bytes that were sent from one site to another."""
        return self.network.bytes_between[source, target] / (count * len(VALUE))

    def count(self, kind, source="", target=""):
        """The effects of a kind, between members whose names begin so."""
        return sum(
            count
            for (sender, receiver, its), count in self.seen.items()
            if its is kind and sender.startswith(source) and receiver.startswith(target)
        )

    def _watch(self, process, _event, effects):
        self._names[process.state.node_id] = process.name
        effects[:] = [it for it in effects if not any(rule(process, it) for rule in self.rules)]
        for effect in effects:
            if type(effect) is e.Send:
                self.seen[process.name, self._names.get(effect.peer, ""), type(effect.message)] += 1
            else:
                self.seen[process.name, "", type(effect)] += 1
