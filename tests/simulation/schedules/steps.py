"""Rings and steps that several schedules share."""

from __future__ import annotations

from typing import Any

from dynamokv.records import record as records
from dynamokv.records.keys import BARRIER_BUCKET, name_of
from dynamokv.testing.simulation.process import Process
from tests.protocol.extensions.clearing.cache_ring import CacheRing
from tests.simulation.leased_ring import MOMENT, TERM, WrongAnswer
from tests.simulation.lending_ring import LendingRing


def with_a_settled_key(members: int = 3, **options: Any) -> tuple[Any, ...]:
    """A ring and the owners of its key. The last one answers from its store."""
    ring = LendingRing(members, **options)
    ring.settle(ring.owners[-1])
    return ring, *ring.owners


def write_while_suspended(ring: LendingRing, writer: Process, reader: Process) -> None:
    ring.cluster.pause(reader)
    ring.suspended.add(reader)
    since_ns = ring.cluster.now_ns
    ring.write(writer)
    reader.clock.slept(ring.cluster.now_ns - since_ns)
    ring.suspended.clear()
    ring.run(MOMENT)


def acknowledge_by_a_barrier(
    ring: LendingRing, writer: Process, other: Process, holder: Process
) -> None:
    """As a worker does that finds its lost put. The holder has not heard of that put."""
    ring.hold(writer, holder)
    ring.withhold_records(holder)
    ring.begin_write(writer)
    (found,) = ring.call(other, ring.get_request()).records
    ring.write(other, names=[name_of(BARRIER_BUCKET, b"0")], values=[b""], delete=True)
    ring.was_acknowledged(records.context_of(found))
    ring.run(MOMENT)


class ClearedRing(LendingRing, CacheRing):
    def clear_and_read(self, process: Process, reader: Process) -> None:
        self.clear(process)
        for _ in range(20):
            if getattr(self.read_locally(reader), "content", b""):
                raise WrongAnswer(f"{reader.name} shows a value that was cleared")
            self.cluster.run(TERM / 20)
