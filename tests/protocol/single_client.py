"""One real client among members that are only names."""

from dataclasses import replace
from random import Random
from typing import Any

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.process_state import ProcessState, Settings
from dynamokv.protocol.client import ClientNode
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_codec import encode
from dynamokv.testing.simulation.clocks import NodeClock
from dynamokv.testing.simulation.schedule import Schedule, nanoseconds
from dynamokv.testing.simulation.table import DictTable
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Message
from dynamokv.wire.messages.features import ASKS_FEATURES, FEATURE_LEVEL
from tests.ring.records import ring_record

SEED, OTHER_SEED = b"10.0.0.0:7401", b"10.0.0.9:7401"
RING = ring_record(3, partitions=8)
MEMBERS: list[bytes] = [member.node_id for member in RING.members]


def shown(topology: RingRecord) -> list[Any]:
    """A topology as a client gets it: without the ring's secret."""
    return encode(replace(topology, context_key=b""))


def naming(level: int) -> Message:
    """The answer of a member to the question for its feature level."""
    return m.Features(level) if level else m.TopologyReply(ASKS_FEATURES, shown(RING))


class Asking:
    """A client by hand; ``known``: it has the topology, and all members are up, at this
    feature level."""

    def __init__(self, *, known: bool = True, level: int = FEATURE_LEVEL, **settings: Any) -> None:
        self.schedule = Schedule()
        seeds = (SEED.decode(), OTHER_SEED.decode())
        settings.setdefault("restart_seconds", 0.0)
        given = Settings(cluster="test", seeds=seeds, hedge_after=5.0, **settings)
        state = ProcessState(given, NodeClock(self.schedule), Random(0))
        self.table = DictTable(state.clock) if given.read_loans else None
        self.client = ClientNode(state, self.table)
        self.links = self.client.start()
        if known:
            self.learn(RING)
            for member in MEMBERS:
                self.link(member, level)
            self.after(0.0)

    def step(self, event: e.Event) -> list[Effect]:
        return self.client.step(event)

    def receive(self, peer: bytes, message: Message) -> list[Effect]:
        return self.step(e.Received(peer, message))

    def link(self, member: bytes, level: int = FEATURE_LEVEL) -> list[Effect]:
        """A member is connected, and names its feature level."""
        self.step(e.PeerUp(member))
        return self.receive(member, naming(level))

    def learn(self, topology: RingRecord) -> list[Effect]:
        return self.receive(SEED, m.TopologyReply(0, shown(topology)))

    def after(self, seconds: float) -> list[Effect]:
        self.schedule.run_until(self.schedule.now_ns + nanoseconds(seconds))
        return self.step(e.Tick())

    def epoch(self) -> int:
        return self.client.state.ring.epoch
