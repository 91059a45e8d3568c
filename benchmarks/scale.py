"""``python -m benchmarks.scale [--quick]``: what a ring costs its members as it grows, in virtual
time. A full run puts the figures into ``docs/scaling.md``.

Rings of up to 100 members run in the simulator, where one more member joins. For 1,000 members,
only the planner and the gossip are called, with a record of that size (``scale_record.py``).

Rules:
    - A message's bytes are those of its frame. ZeroMQ and TCP add some tens of bytes to each.
    - What members say at rest is not counted as a part of a join.
    - Only the time of a plan depends on this machine.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from benchmarks import plot, report, scale_record
from benchmarks.child import ROOT
from benchmarks.cpu import Neighbours
from dynamokv.protocol.effects import BallotStored, Effect, Event, Write
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_plan import plan_moves
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.network import Endpoint
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.frame import FrameReader
from dynamokv.wire.keys import name_of

PAGE: Final = ROOT / "docs" / "scaling.md"

BEGIN: Final = "<!-- scale -->\n"
END: Final = "<!-- end -->"
KILOBYTE: Final = 1e3
MEGABYTE: Final = 1e6

SIMULATED: Final = (10, 30, 100)
QUICK: Final = (5,)
PARTITIONS: Final = 512
LARGEST: Final = (1000, 4096)
"""Members and partitions of the largest ring, which is not simulated."""

FOUNDERS: Final = 3
ROWS: Final = 5000
BATCH: Final = 500
VALUE: Final = bytes(100)
QUIET_SECONDS: Final = 90.0
"""After this time, 100 members have spread what they heard when they started."""

NEWS_SECONDS: Final = 30.0
"""The same for the news of one member."""

REST_SECONDS: Final = 60.0
"""Every pair of owners compares its copies once in this time."""

AFTER_SECONDS: Final = 2.0
"""A join still causes messages for so long after the last partition has moved."""

CHANGE_SECONDS: Final = 120.0
LOOK_SECONDS: Final = 0.05

KINDS: Final = {
    "dynamokv.wire.messages": "records",
    "dynamokv.wire.votes": "records",
    "dynamokv.wire.probes": "probes",
    "dynamokv.merkle.messages": "copies",
}
"""Module of a message -> what it is for. All others are about copies, too."""

JOIN_KINDS: Final = ("records", "probes", "copies")

ROW_MESSAGES: Final = (m.Fetched, m.Replicate, m.Hint)
"""They carry rows."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """The figures of a ring of one size. None: not measured.

    Attributes:
        messages, rest: what a member sends in a second at rest: messages, and bytes by kind.
        join: bytes of one join by kind, without rows.
        join_seconds: until the newcomer has its share.
        announced: bytes that tell all members of one record.
        known_ms: from the proposal of a record until all members know it.
        gossiped: seconds until all know a record that was announced to one member only.
        imbalance: copies of the most loaded member, over its fair share.
        moved: rows that a join moved, over the newcomer's fair share of them.
        memory: bytes of one member's ring state.
        plan_ms: real time of one plan.
    """

    members: int
    partitions: int
    messages: float
    rest: Mapping[str, float]
    join: Mapping[str, float] | None = None
    join_seconds: float | None = None
    announced: float
    known_ms: float | None = None
    gossiped: float
    imbalance: float
    moved: float
    memory: float
    plan_ms: float


class Traffic:
    """Counts what the members of a simulated ring send.

    Attributes:
        messages: their number, without those about copies.
        sizes: bytes by kind.
        rows: number of rows that were sent.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.messages = self.rows = 0
        self.sizes: Counter[str] = Counter()
        self._read = FrameReader().messages
        cluster.network.on_send = self._on_send

    def clear(self) -> None:
        """Begin to count anew."""
        self.messages = self.rows = 0
        self.sizes.clear()

    def _on_send(self, _: Endpoint, frame: bytes) -> None:
        messages = self._read(frame)
        kinds = [KINDS.get(type(message).__module__, "copies") for message in messages]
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
        record = self.members[0].state.topology
        assert record is not None
        return record

    def add(self, count: int) -> None:
        """So many processes join at once. Returns when nothing moves any more."""
        seeds = tuple(f"n{number}:1" for number in range(FOUNDERS))
        for number in range(len(self.members), len(self.members) + count):
            place = scale_record.place_of(number)
            settings = {"seeds": seeds, "expect_members": FOUNDERS, "partitions": self.partitions}
            self.members.append(self.cluster.member(f"n{number}", **settings, **place))
        self.cluster.run_until(self._is_settled, CHANGE_SECONDS, every=LOOK_SECONDS)

    def put(self, rows: int) -> None:
        """Write so many rows to all of their owners."""
        first = self.members[0]
        for begin in range(0, rows, BATCH):
            numbers = range(begin, begin + BATCH)
            tickets = {first.request(_put(number), together=True) for number in numbers}
            self.cluster.run_until(partial(tickets.issubset, first.replies), every=LOOK_SECONDS)
            replies = [first.replies.pop(ticket) for ticket in tickets]
            assert all(type(reply) is m.PutDone for reply in replies), replies

    def known_ms(self, epoch: int) -> float:
        """The longest time from a proposal until all members knew the record, since this epoch."""
        epochs = [each for each in self._proposed_ns if each > epoch]
        return max(self._known_ns[e] - self._proposed_ns[e] for e in epochs) / MILLISECOND

    def _is_settled(self) -> bool:
        if not all(member.ready for member in self.members):
            return False
        epochs = {member.state.epoch for member in self.members}
        record = self.record
        return (
            len(epochs) == 1
            and len(record.members) == len(self.members)
            and not any(record.moves)
            and not plan_moves(record, {member.state.node_id for member in self.members})
        )

    def _on_step(self, process: Process, _: Event | None, effects: list[Effect]) -> None:
        known, epoch = self._epochs[process.number], process.state.epoch
        self._known_ns |= dict.fromkeys(range(known + 1, epoch + 1), self.cluster.now_ns)
        self._epochs[process.number] = epoch
        for effect in effects:
            if type(effect) is Write and type(effect.then) is BallotStored:
                self._proposed_ns[effect.then.prepare.epoch + 1] = self.cluster.now_ns


def _put(number: int) -> m.PutRequest:
    names = [name_of(b"", b"row-%d" % number)]
    return m.PutRequest(0, 0, 10_000, Consistency.ALL, True, False, 0, names, [VALUE], [])


def simulated(members: int, rows: int = ROWS, partitions: int = PARTITIONS) -> Case:
    """One more member joins a ring, which then rests."""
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
    share = scale_record.shares(record)[newcomer.node_id]
    gained = sum(newcomer.node_id in owners for owners in record.owners)
    held = sum(map(newcomer.trees.rows, range(record.partitions)))
    return Case(
        messages=traffic.messages / REST_SECONDS / members,
        rest={kind: size / members for kind, size in rest.items()},
        join={kind: join[kind] - rest.get(kind, 0.0) * seconds for kind in JOIN_KINDS},
        join_seconds=join_seconds,
        known_ms=ring.known_ms(before.epoch),
        # Partitions differ in their rows, so these are counted in partitions of the newcomer.
        moved=float(rows_sent / held * gained / share),
        **_called(record),
    )


def called(members: int, partitions: int) -> Case:
    """The same of a ring of which there is only a record."""
    founders, newcomer = scale_record.founded(members - 1, partitions), members - 1
    record, copies = scale_record.joined(founders, scale_record.member_of(newcomer))
    share = scale_record.shares(record)[record.members[-1].node_id]
    messages, size = scale_record.LoneMember(record).at_rest()
    return Case(
        messages=messages, rest={"probes": size}, moved=float(copies / share), **_called(record)
    )


def _called(record: RingRecord) -> dict[str, Any]:
    """What the planner and the gossip say of a record."""
    return {
        "members": len(record.members),
        "partitions": record.partitions,
        "announced": scale_record.announcement_bytes(record),
        "gossiped": scale_record.spread_seconds(record),
        "imbalance": scale_record.imbalance(record),
        "memory": scale_record.LoneMember(record).memory,
        "plan_ms": 1000 * scale_record.plan_seconds(record),
    }


# --- what is shown --------------------------------------------------------------------------------

LINES: Final[Mapping[str, Callable[[Case], float | None]]] = {
    "gossip, messages a second and member": lambda case: case.messages,
    "gossip, bytes a second and member": lambda case: _gossip(case.rest),
    "one record, sent to all members, MB": lambda case: case.announced / MEGABYTE,
    "a join, all messages without rows, MB": lambda case: (
        sum(case.join.values()) / MEGABYTE if case.join else None
    ),
    "a join, rows moved / the newcomer's share": lambda case: case.moved,
    "a join, until the newcomer has its share, s": lambda case: case.join_seconds,
    "until all members know a new record, ms": lambda case: case.known_ms,
    "the same if only one member was told, s": lambda case: case.gossiped,
    "most loaded member / its share": lambda case: case.imbalance,
    "ring state of a member, KB": lambda case: case.memory / KILOBYTE,
    "one plan, ms of real time": lambda case: case.plan_ms,
}
"""The table: what a line is called, and its figure."""


def _gossip(rest: Mapping[str, float]) -> float:
    return sum(size for kind, size in rest.items() if kind != "copies")


def table(cases: Sequence[Case]) -> Iterator[str]:
    """A column for each size."""
    yield f"| members | {' | '.join(f'{case.members:,}' for case in cases)} |"
    yield f"|---{'|--:' * len(cases)}|"
    yield f"| partitions | {' | '.join(f'{case.partitions:,}' for case in cases)} |"
    for label, figure in LINES.items():
        figures = map(figure, cases)
        cells = ["" if value is None else report.shown(value) for value in figures]
        yield f"| {label} | {' | '.join(cells)} |"


def plots(cases: Sequence[Case]) -> dict[str, str]:
    """The contents of the plots, by the names of their files."""
    rest = {
        f"{case.members:,} members": {
            "gossip": _gossip(case.rest),
            **{kind: size for kind, size in case.rest.items() if kind == "copies"},
        }
        for case in cases
    }
    join = {
        f"{case.members:,} members": {kind: case.join[kind] / KILOBYTE for kind in JOIN_KINDS}
        for case in cases
        if case.join
    }
    return {
        "scaling-rest.svg": plot.bars("Bytes that a member sends in a second, at rest", rest),
        "scaling-join.svg": plot.bars("KB that all members send for one join, without rows", join),
    }


def page(text: str, lines: Sequence[str]) -> str:
    """The page with these lines in the place of those of an earlier run."""
    before, _, rest = text.partition(BEGIN)
    _, _, after = rest.partition(END)
    if not after:
        raise ValueError(f"the page needs {BEGIN.strip()} ... {END}")
    return "\n".join((before + BEGIN.rstrip(), *lines, END + after))


def source(others: float) -> str:
    """Where the figures are from."""
    made = report.begin("scale", quick=False)
    host, versions = made["machine"], made["versions"]
    return (
        f"`python -m benchmarks.scale`, {made['began'][:10]}: {host['cpu']}, "
        f"{host['cores']} cores, {versions['python']}, dynamokv {versions['dynamokv']}. "
        f"{report.neighbours(others).capitalize()}."
    )


def main(given: Sequence[str] | None = None) -> None:
    """Measure, print, and write the page."""
    parser = argparse.ArgumentParser("python -m benchmarks.scale", description="Grow rings.")
    parser.add_argument("--quick", action="store_true", help="see that it works; write nothing")
    quick = parser.parse_args(given).quick
    others, cases = Neighbours(), list[Case]()
    for members in QUICK if quick else SIMULATED:
        print(f"{members} members ...", file=sys.stderr, flush=True)
        cases.append(simulated(members, BATCH if quick else ROWS))
    if not quick:
        print(f"{LARGEST[0]} members ...", file=sys.stderr, flush=True)
        cases.append(called(*LARGEST))
    lines = [*table(cases), "", source(others.share())]
    print(*lines, sep="\n")
    if not quick:
        PAGE.write_text(page(PAGE.read_text("utf-8"), lines), "utf-8")
        for name, drawn in plots(cases).items():
            PAGE.with_name(name).write_text(drawn, "utf-8")


if __name__ == "__main__":
    main()
