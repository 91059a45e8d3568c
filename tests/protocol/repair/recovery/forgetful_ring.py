"""A simulated ring in which n1 loses writes that only it and n2 have, while n3 is away."""

from contextlib import closing
from pathlib import Path

from dynamokv.cli.data_files import _abandon
from dynamokv.records import record as records
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.machine import DIRECTORY
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from tests.protocol.extensions.paxos.requests import increment
from tests.protocol.single_node import get_request, put_request

NAME = name_of(b"", b"key")
GOLDEN_DOUBT, GOLDEN_MARKS = (
    (Path(__file__).parents[3] / "golden/doubt.txt").read_text().splitlines()
)


class ForgetfulRing:
    def __init__(self, count=3, **settings):
        self.cluster = Cluster(0, shuffled=False)
        self.cluster.ring(count, partitions=8, **settings)
        # The restart puts the identity into a table, so that it outlives the log.
        self.restart("n1")

    def __getitem__(self, name):
        return self.cluster.running[name]

    def stop(self, *names):
        for name in names:
            self.cluster.stop(self[name])

    def start(self, *names, seconds=1.0):
        for name in names:
            self.cluster.start(self.cluster.machines[name])
        self.cluster.run(seconds)

    def restart(self, name):
        self.stop(name)
        self.start(name)

    def lose_log(self, name):
        disk = self.cluster.machines[name].disk
        disk.lose(DIRECTORY / max(path.name for path in disk.contents() if "wal-" in path.name))

    def abandon(self, name, *, accept_loss=True):
        """Run the command on the directory of a stopped member."""
        with closing(self.cluster.machines[name]._open_engine()) as engine:
            _abandon(engine, accept_loss=accept_loss)

    def write_without_n3(self):
        """Then all members are stopped."""
        self.stop("n3")
        self.cluster.run(0.5)
        assert type(self.put("n1", b"acknowledged")) is m.PutDone
        assert [self.incr("n1") for _ in range(3)] == [1, 2, 3]
        self.stop("n1", "n2")

    def put(self, member, value, **fields):
        return self.cluster.ask(self[member], put_request(names=[NAME], values=[value], **fields))

    def get(self, member, **fields):
        """The values; None if the read fails."""
        done = self.cluster.ask(self[member], get_request(NAME, **fields))
        if type(done) is not m.GetDone:
            return None
        return records.live_values(done.records[0], 0) if done.records[0] else []

    def incr(self, member):
        """The new number; None if the call fails."""
        done = self.cluster.ask(self[member], increment(1))
        return atomic.integer_in(done.content) if type(done) is m.AtomicDone else None

    def in_doubt(self):
        running = self.cluster.running.items()
        return sorted(
            name for name, it in running if it.engine and it.state.health.doubt.partitions
        )


def after_a_lost_log():
    """n1 has lost its log, n3 is behind, and n2 is away."""
    ring = ForgetfulRing()
    ring.write_without_n3()
    ring.lose_log("n1")
    ring.start("n1", "n3", seconds=3.0)
    return ring
