"""A simulated ring with LSM stores and some rows, which a fourth member joins by streams."""

from collections import Counter

from dynamokv.protocol.base import effects as e
from dynamokv.records.keys import name_of, partition_range
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.types import Consistency
from tests.protocol.single_node import put_request
from tests.simulation.campaign.trees import differing_owners, wrong_trees

NAMES = [name_of(b"", b"key %d" % number) for number in range(60)]
SETTINGS = {"partitions": 4, "stream_rows_min": 4, "stream_block_bytes": 200}


class Streaming:
    """Attributes:
    seen: how often each member sent or performed each kind of thing, by its name and the kind.
    rules: called with each process and effect. If a rule returns a list, it replaces the effect.
    """

    def __init__(self, **settings):
        self.cluster = Cluster(shuffled=False)
        self.settings = SETTINGS | settings
        self.owners = self.cluster.ring(3, **self.settings)
        self.seen = Counter()
        self.rules = []
        self.put(NAMES, b"a value of some length")
        self.cluster.watchers.append(self._watch)

    def put(self, names, value, **options):
        for name in names:
            request = put_request(names=[name], values=[value], level=Consistency.ALL, **options)
            assert type(self.cluster.ask(self.owners[0], request)).__name__ == "PutDone"

    def join(self, machine=None, **settings):
        machine = machine or self.cluster.machines.get("new") or self.cluster.machine("new")
        seeds = tuple(owner.address for owner in self.owners)
        self.new = self.cluster.start(machine, seeds=seeds, **self.settings | settings)
        return self.new

    def on(self, kind, action, *, times=None):
        """Let ``action(process, effect)`` decide what becomes of these messages or effects."""
        left = [times]

        def rule(process, effect):
            if type(_content(effect)) is kind and left[0] != 0:
                left[0] = left[0] and left[0] - 1
                return action(process, effect)
            return None

        self.rules.append(rule)

    def until(self, kind, count=1, name="new"):
        self.cluster.run_until(lambda: self.seen[name, kind] >= count)

    @property
    def counters(self):
        return self.new.state.counters

    def rows(self, process):
        """The rows of the partitions that a member holds."""
        held = filter(process.state.ring.holds, range(self.settings["partitions"]))
        return dict(row for p in held for row in process.engine.scan(*partition_range(p)))

    def settle(self):
        """Let the join end, and check the stores. Returns the number of the newcomer's rows."""
        members = list(self.cluster.running.values())

        def is_settled():
            records = [member.state.ring.topology for member in members]
            return all(it and len(it.members) == 4 and not any(it.moves) for it in records)

        self.cluster.run_until(lambda: self.new.ready and is_settled(), 120.0, every=0.05)
        for member in members:
            assert not [*wrong_trees(member)]
        assert not [*differing_owners(members)]
        assert self.rows(self.new)
        return len(self.rows(self.new))

    def _watch(self, process, _event, effects):
        for effect in list(effects):
            self.seen[process.name, type(_content(effect))] += 1
            for rule in self.rules:
                instead = rule(process, effect)
                if instead is not None:
                    at = effects.index(effect)
                    effects[at : at + 1] = instead
                    break


def lost(_process, _effect):
    return []


def _content(effect):
    return effect.message if type(effect) is e.Send else effect
