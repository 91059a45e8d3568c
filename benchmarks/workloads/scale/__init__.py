"""What a ring costs its members as it grows, in virtual time.

Rings of up to 100 members run in the simulator, where one more member joins. For 1,000 members,
only the planner and gossip are called, with a ring record of that size. A message counts as the
bytes of its frame, without the headers of ZeroMQ and TCP. Idle traffic is not counted as part of a
join. Only the time of a plan depends on the machine.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from functools import partial
from typing import Final

from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.workloads.scale import model
from dynamokv.protocol.base.effects import BallotStored, Effect, Event, Write
from dynamokv.records.keys import name_of
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_plan import plan_moves
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.network import Endpoint
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.frame import FrameReader
from dynamokv.wire.messages import probes, votes

KILOBYTE: Final = 1e3
MEGABYTE: Final = 1e6

FOUNDERS: Final = 3
BATCH: Final = 500
VALUE: Final = bytes(100)
QUIET_SECONDS: Final = 90.0
"""By this time, 100 members have gossiped everything that they learned at their start."""

NEWS_SECONDS: Final = 30.0
"""By this time, gossip about one join has ended."""

REST_SECONDS: Final = 60.0
"""Every pair of owners compares its Merkle trees once in this time."""

AFTER_SECONDS: Final = 2.0
"""A join causes messages for this long after its last partition has moved."""

CHANGE_SECONDS: Final = 120.0
POLL_SECONDS: Final = 0.05

JOIN_KINDS: Final = ("records", "probes", "copies")

ROW_MESSAGES: Final = (m.Fetched, m.Replicate, m.Hint)
RECORD_MESSAGES: Final = (
    *(m.TopologyRequest, m.TopologyReply, m.Announce, m.KnownEpoch),
    *(m.JoinRequest, m.JoinAnswer, m.Identify, m.Identified),
    *(m.ChangeRequest, m.CopyReport, m.SlowDown),
)

TABLE: Final = {
    "partitions": ("partitions", ""),
    "gossip.messages": ("gossip per member", "messages/s"),
    "gossip": ("gossip per member", "bytes/s"),
    "announced": ("one ring record, sent to all members", "MB"),
    "join": ("a join, all messages except rows", "MB"),
    "moved": ("a join, rows moved / the newcomer's share", ""),
    "join.time": ("a join, until the newcomer has its share", "s"),
    "known": ("until all members know a new record", "ms"),
    "gossiped": ("until gossip alone has spread a record", "s"),
    "imbalance": ("most loaded member / its share", ""),
    "memory": ("ring state of a member", "KB"),
    "plan": ("one plan, in real time", "ms"),
}
"""The label and unit of each figure in the page's table."""

LABELS: Final = TABLE | {
    "copies": ("anti-entropy per member", "bytes/s"),
    **{f"join.{kind}": (f"a join, messages about {kind}", "KB") for kind in JOIN_KINDS},
}
"""All figures of a ring, including those that only the charts show."""

FIGURES: Final[dict[str, Figure]] = {}
"""Empty: each size of ring adds its figures."""

TARGETS: Final[dict[str, Target]] = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """Each simulated ring has this many `rows` and `partitions`."""

    rows: int = 5000
    partitions: int = 512
    simulated: tuple[int, ...] = (10, 30, 100)
    modelled: tuple[tuple[int, int], ...] = ((1000, 4096),)
    """The members and partitions of the rings that are too large to simulate."""


FULL: Final = Counts()
QUICK: Final = Counts(rows=500, partitions=64, simulated=(5,), modelled=())


async def measure(counts: Counts, results: Results) -> None:
    rings = {n: partial(simulated, n, counts.rows, counts.partitions) for n in counts.simulated}
    rings |= {n: partial(modelled, n, partitions) for n, partitions in counts.modelled}
    for members, measure_ring in rings.items():
        progress(group := f"{members:,} members")
        values = measure_ring()
        for name in filter(values.__contains__, LABELS):
            results.figures[f"scale.{members}.{name}"] = Figure(group, *LABELS[name])
            results.add(f"scale.{members}.{name}", values[name])


def _kind(message: object) -> str:
    """What a message is about: ring "records", "probes" of the failure detector, or "copies"."""
    module = type(message).__module__
    if module == votes.__name__ or isinstance(message, RECORD_MESSAGES):
        return "records"
    return "probes" if module == probes.__name__ else "copies"


class Traffic:
    """Counts what the members of a simulated ring send.

    Attributes:
        messages: the number of messages, except those about copies.
        sizes: bytes by kind.
        rows: number of rows that were sent.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.messages = self.rows = 0
        self.sizes: Counter[str] = Counter()
        self._read = FrameReader().messages
        cluster.network.on_send = self._on_send

    def clear(self) -> None:
        self.messages = self.rows = 0
        self.sizes.clear()

    def _on_send(self, _: Endpoint, frame: bytes) -> None:
        messages = self._read(frame)
        kinds = [_kind(message) for message in messages]
        rows = [message for message in messages if isinstance(message, ROW_MESSAGES)]
        self.rows += sum(len(message.records) for message in rows)
        self.messages += sum(kind != "copies" for kind in kinds)
        # Nearly all frames have one message.
        self.sizes["rows" if rows else kinds[0]] += len(frame)


class GrowingRing:
    """A simulated ring to which members are added."""

    def __init__(self, partitions: int) -> None:
        self.partitions = partitions
        self.cluster = Cluster(seed=1, memory=True)
        self.members: list[Process] = []
        self.cluster.watchers.append(self._on_step)
        self._proposed_ns: dict[int, int] = {}
        self._known_ns: dict[int, int] = {}
        self._epochs: Counter[int] = Counter()
        self.add(FOUNDERS)

    @property
    def record(self) -> RingRecord:
        """The topology, as the first member knows it."""
        record = self.members[0].state.ring.topology
        assert record is not None
        return record

    def add(self, count: int) -> None:
        """Let ``count`` members join at once, and run until no partition moves any more."""
        seeds = tuple(f"n{number}:1" for number in range(FOUNDERS))
        for number in range(len(self.members), len(self.members) + count):
            location = model.zone_and_weight(number)
            settings = {"seeds": seeds, "expect_members": FOUNDERS, "partitions": self.partitions}
            self.members.append(self.cluster.member(f"n{number}", **settings, **location))
        self.cluster.run_until(self._is_settled, CHANGE_SECONDS, every=POLL_SECONDS)

    def put(self, rows: int) -> None:
        """Write this many rows at ALL."""
        first = self.members[0]
        for begin in range(0, rows, BATCH):
            numbers = range(begin, min(begin + BATCH, rows))
            tickets = {first.request(_put(number), together=True) for number in numbers}
            self.cluster.run_until(partial(tickets.issubset, first.replies), every=POLL_SECONDS)
            replies = [first.replies.pop(ticket) for ticket in tickets]
            assert all(type(reply) is m.PutDone for reply in replies), replies

    def known_ms(self, epoch: int) -> float:
        """The longest time from a proposal until all members knew the record, since this epoch."""
        epochs = [each for each in self._proposed_ns if each > epoch]
        return max(self._known_ns[e] - self._proposed_ns[e] for e in epochs) / MILLISECOND

    def _is_settled(self) -> bool:
        if not all(member.ready for member in self.members):
            return False
        epochs = {member.state.ring.epoch for member in self.members}
        record = self.record
        return (
            len(epochs) == 1
            and len(record.members) == len(self.members)
            and not any(record.moves)
            and not plan_moves(record, {member.state.node_id for member in self.members})
        )

    def _on_step(self, process: Process, _: Event | None, effects: list[Effect]) -> None:
        known, epoch = self._epochs[process.number], process.state.ring.epoch
        self._known_ns |= dict.fromkeys(range(known + 1, epoch + 1), self.cluster.now_ns)
        self._epochs[process.number] = epoch
        for effect in effects:
            if type(effect) is Write and type(effect.then) is BallotStored:
                self._proposed_ns[effect.then.prepare.epoch + 1] = self.cluster.now_ns


def _put(number: int) -> m.PutRequest:
    names = [name_of(b"", b"row-%d" % number)]
    return m.PutRequest(0, 0, 10_000, Consistency.ALL, True, False, 0, names, [VALUE], [])


def simulated(members: int, rows: int, partitions: int) -> dict[str, float]:
    """The figures of a simulated ring: its last member joins, and then the ring is idle."""
    ring = GrowingRing(partitions)
    ring.add(members - 1 - FOUNDERS)
    ring.put(rows)
    ring.cluster.run(QUIET_SECONDS)

    traffic = Traffic(ring.cluster)
    before, began_ns = ring.record, ring.cluster.now_ns
    ring.add(1)
    join_seconds = (ring.cluster.now_ns - began_ns) / SECOND
    ring.cluster.run(AFTER_SECONDS)
    join, rows_sent = traffic.sizes.copy(), traffic.rows
    ring.cluster.run(NEWS_SECONDS)

    traffic.clear()
    ring.cluster.run(REST_SECONDS)
    rest = {kind: size / REST_SECONDS for kind, size in traffic.sizes.items()}
    seconds = join_seconds + AFTER_SECONDS

    record, newcomer = ring.record, ring.members[-1].member_state
    share = model.shares(record)[newcomer.node_id]
    gained = sum(newcomer.node_id in owners for owners in record.owners)
    held = sum(map(newcomer.trees.rows, range(record.partitions)))
    joining = {f"join.{kind}": join[kind] - rest.get(kind, 0.0) * seconds for kind in JOIN_KINDS}
    return {
        "gossip.messages": traffic.messages / REST_SECONDS / members,
        "gossip": sum(size for kind, size in rest.items() if kind != "copies") / members,
        "copies": rest.get("copies", 0.0) / members,
        "join": sum(joining.values()) / MEGABYTE,
        **{name: size / KILOBYTE for name, size in joining.items()},
        "join.time": join_seconds,
        "known": ring.known_ms(before.epoch),
        # Partitions differ in size, so rows are counted in the newcomer's average partitions.
        "moved": float(rows_sent / held * gained / share),
        **_of_record(record),
    }


def modelled(members: int, partitions: int) -> dict[str, float]:
    """The figures that need only a ring record."""
    founders = model.founded(members - 1, partitions)
    record, copies = model.joined(founders, model.member_of(members - 1))
    moved = float(copies / model.shares(record)[record.members[-1].node_id])
    messages, size = model.LoneMember(record).at_rest()
    return {"gossip.messages": messages, "gossip": size, "moved": moved, **_of_record(record)}


def _of_record(record: RingRecord) -> dict[str, float]:
    return {
        "partitions": record.partitions,
        "announced": model.announcement_bytes(record) / MEGABYTE,
        "gossiped": model.spread_seconds(record),
        "imbalance": model.imbalance(record),
        "memory": model.LoneMember(record).memory / KILOBYTE,
        "plan": 1000 * model.plan_seconds(record),
    }
