"""Members that agree on horizons, without the rest of a node: messages and writes go where the test
lets them."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from random import Random

from dynamokv.causality.hlc import HybridClock, time_at
from dynamokv.limits import CLOCK_DRIFT_MAX_MS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.process_state import Settings
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.tombstone_gc.collector import TombstoneCollector
from dynamokv.protocol.replica.expiry_index import ExpiryIndex
from dynamokv.protocol.replica.requests import serve_fetch, serve_replicate
from dynamokv.records import record as records
from dynamokv.records.horizon_rules import collectable_at
from dynamokv.records.keys import is_data_row, name_of, partition_range
from dynamokv.testing.simulation.clocks import START_MS, NodeClock
from dynamokv.testing.simulation.schedule import Schedule, nanoseconds
from dynamokv.types import Actor, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import rounds
from dynamokv.wire.messages.rounds import RoundStep
from tests.protocol.fakes import Store
from tests.ring import rings
from tests.ring.records import ring_record
from tests.support.records import record, tombstone

NOW = time_at(START_MS)
GRACE = 2.0
NAME = name_of(b"", b"key")
X, Y = Actor(b"actor xx"), Actor(b"actor yy")


class ShownTrees:
    """``MerkleTrees`` that looks at the rows themselves."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.unknown: set[int] = set()

    def root(self, partition: int) -> bytes | None:
        rows = repr([(key, records.digest(row)) for key, row in self._rows(partition)])
        return None if partition in self.unknown else rows.encode()

    def expiry_index(self, partition: int) -> ExpiryIndex:
        index = ExpiryIndex()
        for key, row in self._rows(partition):
            if (at := collectable_at(row)) is not None:
                index.add(key, at)
        return index

    def _rows(self, partition: int) -> list[tuple[bytes, bytes]]:
        first, last = partition_range(partition)
        rows = self.store.rows.items()
        return sorted((k, row) for k, row in rows if first <= k < last and is_data_row(k))


class KeptHints:
    """``Custody`` with hints of the partitions that the test names."""

    def __init__(self) -> None:
        self.partitions: set[int] = set()

    def holds(self, partition: int) -> bool:
        return partition in self.partitions


class ReadPartitions:
    """``views.Reads`` of partitions that the test names."""

    def __init__(self) -> None:
        self.partitions: set[int] = set()

    def partitions_read(self, partitions: Collection[int], before: int) -> set[int]:
        return self.partitions.intersection(partitions)


class Seat:
    """One member."""

    def __init__(self, council: Council, number: int, store: Store) -> None:
        self.council = council
        self.store = store
        self.trees, self.hints, self.reads = ShownTrees(store), KeptHints(), ReadPartitions()
        me = rings.member(number)
        self.id = me.node_id
        self.state = NodeState(
            node_id=me.node_id,
            actor=Actor(b"actor %02d" % number),
            settings=Settings(cluster="test", partitions=8, tombstone_grace=GRACE),
            reader=store,
            clock=NodeClock(council.schedule),
            rng=Random(number),
            hybrid=HybridClock(last=0, drift_max_ms=CLOCK_DRIFT_MAX_MS),
        )
        self.state.horizons.load(forgot=False, partitions=8)
        self.state.hybrid.pass_by(self.state.horizons.watermark)
        self.state.adopt(council.topology)
        self.state.peers.up = {mb.node_id for mb in council.topology.members}
        self.state.requests.last_id = number * 1000
        self.state.custody = self.hints
        self.state.trees.root = self.trees.root
        self.state.trees.expiry_index = self.trees.expiry_index
        self.collector = TombstoneCollector(self.state, self.reads)
        self.state.topology_listeners.append(self.collector.on_topology_changed)

    def do(self, effects: list[Effect]) -> None:
        for effect in self.state.horizons.before(effects):
            if type(effect) is e.Send:
                self.council.under_way.append((self.id, NodeId(effect.peer), effect.message))
            else:
                assert type(effect) is e.Write
                self.store.write(effect)

    def tick(self) -> None:
        self.do(self.state.calls.tick(self.state.clock.monotonic()))
        self.do(self.collector.tick(self.state.clock.monotonic()))

    def lose(self, peer: NodeId) -> None:
        self.collector.on_peer_down(peer)
        self.do(self.state.calls.fail_calls_to(peer))

    def receive(self, peer: NodeId, message: m.Message) -> None:
        collector = self.collector
        match message:
            case rounds.Round() | rounds.BusyRound():
                if message.epoch == self.state.ring.epoch:
                    self.do(collector.serve_round(peer, message))
            case rounds.Agreed():
                self.do(collector.on_agreed(peer, message))
            case rounds.Horizons():
                self.do(collector.gossip.on_horizons(peer, message))
            case m.Replicate():
                self.do(serve_replicate(self.state, peer, message))
            case m.Fetch():
                self.do(serve_fetch(self.state, peer, message))
            case m.Fetched() | m.DigestMatch() if (message.id, peer) in self.state.calls.open:
                self.do(self.state.calls.on_answer(peer, message) or [])
            case _:
                self.council.answers.append(message)

    def durable(self) -> bool:
        """Whether there was something to write, which is on the disk now."""
        if not self.store.begin():
            return False
        for after in self.store.finish():
            if type(after) is e.WriteBarrier:
                self.do(self.collector.on_write_barrier(after))
            elif type(after) is e.HorizonsGone:
                self.do(self.state.horizons.on_gone(after))
            elif type(after) is e.SweepRefused:
                self.do(self.collector.sweeper.on_refused(after))
            else:
                assert type(after) is e.Send
                self.do([after])
        return True

    def hold(self, record: bytes | None, name: bytes = NAME) -> None:
        """Its store has this."""
        key = self.state.ring.locate(name)[0]
        if record is None:
            self.store.rows.pop(key, None)
        else:
            self.store.rows[key] = record

    def held(self, name: bytes = NAME) -> bytes | None:
        return self.store.newest(self.state.ring.locate(name)[0])


class Council:
    """All members of a ring.

    Attributes:
        under_way: from whom, to whom, what.
        answers: messages for the coordinator, which this test has not.
    """

    def __init__(self, count: int = 3, n: int = 3) -> None:
        self.schedule = Schedule()
        self.topology = ring_record(count, n=n, partitions=8)
        self.under_way: deque[tuple[NodeId, NodeId, m.Message]] = deque()
        self.answers: list[m.Message] = []
        self.seats = [Seat(self, number, Store()) for number in range(count)]
        self.by_id = {seat.id: seat for seat in self.seats}
        self.partition = self.seats[0].state.ring.locate(NAME)[0][1]
        first = self.seats[0].state.ring.owners_of(self.partition)[0]
        self.driver = self.by_id[first]
        self.others = [seat for seat in self.seats if seat is not self.driver]

    def restart(self, seat: Seat) -> Seat:
        """The same member on the same disk, after a stop."""
        number = self.seats.index(seat)
        store = Store()
        store.rows.update(seat.store.rows)
        again = self.seats[number] = self.by_id[seat.id] = Seat(self, number, store)
        self.driver = again if seat is self.driver else self.driver
        self.others = [one for one in self.seats if one is not self.driver]
        return again

    def wait(self, seconds: float) -> None:
        self.schedule.run_until(self.schedule.now_ns + nanoseconds(seconds))

    def pass_on(self, *kinds: type[m.Message]) -> None:
        """Deliver what is under way, or only messages of these kinds, in order."""
        for _ in range(len(self.under_way)):
            sender, target, message = self.under_way.popleft()
            if not kinds or type(message) in kinds:
                self.by_id[target].receive(sender, message)
            else:
                self.under_way.append((sender, target, message))

    def settle(self) -> None:
        """Until nothing is under way and nothing waits for a disk."""
        written = True
        while self.under_way or written:
            self.pass_on()
            written = max([seat.durable() for seat in self.seats])

    def go_on(self, seconds: float = GRACE) -> None:
        """So much time passes, and each member does what is due."""
        until = self.schedule.now_ns + nanoseconds(seconds)
        while self.schedule.now_ns < until:
            self.wait(0.1)
            for seat in self.seats:
                if min(seat.collector.due, seat.state.calls.due) <= seat.state.clock.monotonic():
                    seat.tick()
            self.settle()

    def everywhere(self, record: bytes | None, name: bytes = NAME) -> None:
        for seat in self.seats:
            seat.hold(record, name)

    def count(self, counter: str) -> int:
        return sum(seat.state.counters[counter] for seat in self.seats)


GONE = record(tombstone(X, NOW + 5), knows={Y: NOW + 3})


def steps(council: Council) -> list[RoundStep]:
    """The steps under way, each once for all who are asked."""
    asked = [message for *_, message in council.under_way if type(message) is rounds.Round]
    return list(dict.fromkeys(RoundStep(message.step) for message in asked))


def up_to(step: RoundStep) -> Council:
    """A council that all agree in, until the questions of this step are under way."""
    council = Council()
    council.everywhere(GONE)
    council.wait(2 * GRACE)
    council.driver.tick()
    council.wait(GRACE)
    council.driver.tick()
    while steps(council) != [step]:
        council.pass_on()
        for seat in council.seats:
            seat.durable()
    return council
