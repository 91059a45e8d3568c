"""Seeded rings in which reads take longer than a round of collection: no read may return a value
that was deleted before the read began.

Each episode prepares the same race. One owner misses a delete, and reads begin just before it is
told. Some links are slow, so reads join what this owner showed then with what others answer up to
seconds later. Meanwhile the owners agree, and drop the tombstone.
"""

from __future__ import annotations

from random import Random
from typing import Final

from dynamokv.records import record as records
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND
from dynamokv.types import Consistency
from dynamokv.wire import messages as m

EPISODES: Final = 4
GRACE: Final = 0.3
NAMES: Final = [name_of(b"", b"%d" % number) for number in range(3)]


class Race:
    """A ring of five members with three copies, and a client.

    Attributes:
        reads: how many returned something, or nothing, in time.
    """

    def __init__(self, seed: int) -> None:
        self.random = Random(f"{seed} reads across rounds")
        self.cluster = Cluster(seed, memory=True)
        self.members = self.cluster.ring(5, partitions=1, tombstone_grace=GRACE)
        self.client = self.cluster.client("client", *(one.address for one in self.members))
        by_id = {one.state.node_id: one for one in self.members}
        self.owners = [by_id[owner] for owner in self.members[0].state.ring.owners_of(0)]
        self.reads = 0

    def play(self) -> list[str]:
        """What is wrong."""
        wrong: list[str] = []
        for number in range(EPISODES):
            wrong += self._episode(b"old %d" % number)
        return wrong

    def _put(self, value: bytes, level: Consistency) -> None:
        delete = not value
        values = [value] * len(NAMES)
        request = m.PutRequest(0, 0, 5_000, level, False, delete, 0, NAMES, values, [])
        assert type(self.cluster.ask(self.owners[0], request)) is m.PutDone

    def _episode(self, old: bytes) -> list[str]:
        cluster, random = self.cluster, self.random
        *others, behind = self.owners
        self._put(old, Consistency.ALL)
        reader = random.choice([one for one in self.members if one not in self.owners])
        far = [one.address for one in self.members if one not in (behind, reader)]
        cluster.network.partition([behind.address], far)
        cluster.wait(lambda: behind.state.node_id not in others[0].state.peers.up, 5.0)
        self._put(b"", Consistency.QUORUM)
        cluster.run(2 * GRACE)
        self._slow_down()
        begun = [self._read(random.choice([reader, reader, self.client])) for _ in range(9)]
        cluster.run(random.choice((0.001, 0.002, 0.01)))
        cluster.network.reunite([behind.address], far)
        if random.random() < 0.3:
            self._pause(random.choice(self.members))
        cluster.wait(lambda: all(ticket in at.replies for at, ticket in begun), 40.0)
        cluster.network.latencies.clear()
        cluster.run(3.0)
        return [
            f"{at.name} returns {old!r}" for at, ticket in begun if old in self._shown(at, ticket)
        ]

    def _slow_down(self) -> None:
        """What some members send to some owners arrives late, and their reads cannot be hedged."""
        for member in self.members:
            late_ns = self.random.choice((0, 5, 50, 500, 2_000, 4_000)) * MILLISECOND
            owner = self.random.choice(self.owners)
            if owner is not member and late_ns:
                delay = Delay(self.random, late_ns, late_ns)
                self.cluster.network.latencies[member.address, owner.address] = delay
            if self.random.random() < 0.7:
                member.state.load.hedging.budget.spend(1_000)

    def _read(self, at: Process) -> tuple[Process, int]:
        """A read of one key or of all, with a timeout of up to half a minute."""
        names = self.random.choice((NAMES, NAMES[:1]))
        budget_ms = self.random.choice((5_000, 30_000))
        level = self.random.choice((Consistency.QUORUM, Consistency.QUORUM, Consistency.ALL))
        return at, at.request(m.GetRequest(0, 0, budget_ms, level, False, names))

    def _pause(self, member: Process) -> None:
        """It finds in one go what has come in meanwhile."""
        self.cluster.pause(member, frozen=False)
        self.cluster.run(self.random.choice((0.1, 1.0, 4.0)))
        self.cluster.resume(member)

    def _shown(self, at: Process, ticket: int) -> set[bytes]:
        answer = at.replies.get(ticket)
        if type(answer) is not m.GetDone:
            return set()
        self.reads += 1
        found = filter(None, answer.records)
        return {value for record in found for value in records.live_values(record, 0)}
