"""The inputs of the micro-benchmarks: a ring of three, its records and messages, 1 KB values."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any, Final, Protocol

from benchmarks.harness.calls import VALUE
from dynamokv.causality.hlc import HybridClock, time_at
from dynamokv.causality.vector_clock import Dot, KeyState, Version
from dynamokv.limits import CLOCK_DRIFT_MAX_MS
from dynamokv.ports import BatchExtender, Clock, CopyTable, Reader, Staged, WholeStore, WorkingSet
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.process_state import Settings
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.node import MemberNode
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.ring.legacy.conversion import convert
from dynamokv.ring.legacy.topology import Member, Topology
from dynamokv.ring.record import RingRecord
from dynamokv.runtime.system.clocks import SystemClock, SystemRng
from dynamokv.types import Actor, ClusterId, NodeId
from dynamokv.wire import messages as m


class Benchmark(Protocol):
    """pytest-benchmark's fixture, which has no types of its own."""

    def __call__[**P, T](
        self, function: Callable[P, T], /, *arguments: P.args, **options: P.kwargs
    ) -> T: ...

    def pedantic[T](
        self,
        target: Callable[..., T],
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        *,
        rounds: int,
        iterations: int,
        warmup_rounds: int,
    ) -> T: ...


NODES: Final = tuple(NodeId(bytes([number]) * 16) for number in range(1, 4))
ACTORS: Final = tuple(Actor(bytes([number]) * 8) for number in range(1, 4))
NAME: Final = row_keys.name_of(b"", b"key-1")

EARLIER: Final = time_at(SystemClock().wall_ms())
"""A timestamp that every clock here accepts."""

BUDGET_MS: Final = 5000
HOUR_MS: Final = 3_600_000


def topology(ids: Sequence[NodeId]) -> RingRecord:
    """A settled ring of these members."""
    ring = Topology(
        cluster_id=ClusterId(b"c" * 16),
        cluster="benchmark",
        epoch=1,
        partitions=Settings().partitions,
        n=3,
        seed=7,
        context_key=b"k" * 16,
        members=tuple(Member(id, f"10.0.0.{at}:7401", "", 1, id) for at, id in enumerate(ids)),
        change=None,
    )
    record = convert(ring)
    return replace(record, voters=record.with_voters(ids).voters)


def record(*dots: Dot, context: dict[Actor, int] | None = None) -> bytes:
    """The record of these siblings, 1 KB each."""
    known = {dot.actor: dot.time for dot in dots} | (context or {})
    return records.encode(KeyState(tuple(Version(dot, VALUE) for dot in sorted(dots)), known))


PLAIN: Final = record(Dot(ACTORS[0], EARLIER))
"""A record that one coordinator has written."""

NEWER: Final = record(Dot(ACTORS[0], EARLIER + 1))
"""The same coordinator's next write."""

WRITTEN_BY_ALL: Final = record(
    Dot(ACTORS[2], EARLIER + 2), context={ACTORS[0]: EARLIER, ACTORS[1]: EARLIER + 1}
)
"""A record after each of three members has coordinated a write."""

OTHER: Final = record(Dot(ACTORS[1], EARLIER + 1))
"""Concurrent with ``PLAIN``."""

SIBLINGS: Final = record(*(Dot(actor, EARLIER) for actor in ACTORS))
"""Three concurrent writes."""


class Rows:
    """``ports.Reader`` over a dict, which nothing changes: a write of the core goes nowhere."""

    def __init__(self) -> None:
        self.rows: dict[bytes, bytes] = {}
        self.visible = self.newest = self.visible_head = self.newest_head = self.rows.get
        self.staged: dict[bytes, bytes | None] = {}
        self.cached = self.rows.get
        self.working_set: WorkingSet = WholeStore()
        self.stage: Callable[..., Any] = list
        self.image_bytes = 0

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return iter(sorted(row for row in self.rows.items() if start <= row[0] < end))

    scan_visible = scan_readable = scan_heads = scan

    def snapshot(self, start: bytes, end: bytes, *, heads: bool) -> Iterator[tuple[bytes, bytes]]:
        """Whole rows."""
        return self.scan(start, end)

    def walk_heads(
        self, start: bytes, end: bytes, *, reverse: bool
    ) -> Iterator[tuple[bytes, bytes]]:
        """Whole rows, from either end."""
        return iter(sorted(self.scan(start, end), reverse=reverse))

    def stored_bytes(self) -> int:
        """Too few to save a tree for."""
        return 0

    def is_changing(self, start: bytes, end: bytes) -> bool:
        """No write is ever under way."""
        return False

    def quarantined(self) -> tuple[tuple[bytes, bytes], ...]:
        return ()

    def disk_waits(self) -> list[Any]:
        return []

    can_stream = False
    queued_bytes = 0
    on_stage: Callable[[Staged], None] | None = None
    extender: BatchExtender | None = None

    def backlog_bytes(self) -> int:
        return 0

    def last_key(self, start: bytes, end: bytes) -> bytes | None:
        return None

    def at_rest(self, action: Callable[[], None]) -> None:
        action()


def node(
    number: int,
    store: Reader | None = None,
    clock: Clock | None = None,
    *,
    table: CopyTable | None = None,
    read_lease: float = 0.0,
    ring: RingRecord | None = None,
) -> tuple[MemberNode, bytes]:
    """A ready, connected member of ``ring`` or of a ring of three, and the row key of ``NAME``.
    Without a ``store``, that row holds ``PLAIN``."""
    ring, clock, rows = ring or topology(NODES), clock or SystemClock(), Rows()
    ids, address = [it.node_id for it in ring.members], ring.members[number].address
    state = ExtendedState(
        node_id=ids[number],
        actor=Actor(ids[number][:8]),
        settings=Settings(address=address, has_witnesses=False, read_lease=read_lease),
        reader=rows if store is None else store,
        clock=clock,
        rng=SystemRng(),
        hybrid=HybridClock(last=EARLIER, drift_max_ms=CLOCK_DRIFT_MAX_MS),
        table=table,
    )
    core = MemberNode(state, ring)
    core.start()
    core.step(e.IdentityStored(time_at(clock.wall_ms() + HOUR_MS)))
    for peer in ids:
        if peer != ids[number]:
            core.step(e.PeerUp(peer))
    assert core.ready
    key, owners = state.ring.locate(NAME)
    assert set(owners) <= set(ids) == state.peers.up
    rows.rows[key] = PLAIN
    return core, key


def replicate(key: bytes, record: bytes = NEWER, id: int = 1) -> m.Replicate:
    """A write on its way to another owner."""
    return m.Replicate(id, 1, BUDGET_MS, [key], [record])


def fetch(key: bytes, held: bytes = PLAIN, id: int = 1) -> m.Fetch:
    """A read on its way to another owner."""
    return m.Fetch(id, 1, BUDGET_MS, [key], [records.digest(held)])


def put_request(id: int = 1) -> m.PutRequest:
    """A write as a client asks for it."""
    return m.PutRequest(id, 1, BUDGET_MS, 0, True, False, 0, [NAME], [VALUE], [])


def get_request(level: int = 0, id: int = 1) -> m.GetRequest:
    """A read as a client asks for it."""
    return m.GetRequest(id, 1, BUDGET_MS, level, False, [NAME])
