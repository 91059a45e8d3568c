"""Rounds in which the owners of a busy key differ at the worst moment."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from dynamokv.records.keys import partition_of
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND
from dynamokv.types import Consistency
from tests.simulation.campaign.rounds import Round, Script

if TYPE_CHECKING:
    from tests.simulation.campaign.plan import Plan


class _OwnerBehind(Round):
    """One owner reads while it lacks what another one has written."""

    @classmethod
    def fits(cls, plan: Plan) -> bool:
        return super().fits(plan) and plan.copies > 1

    def script(self) -> Script:
        if len(owners := self.owners()) > 1:
            yield from self._leave_behind(*self.random.sample(owners, 2))

    def _leave_behind(self, reader: Process, writer: Process) -> Script:
        raise NotImplementedError

    def _reads(self, reader: Process, count: int, seconds: float) -> Script:
        for _ in range(count):
            self.ask(self.target.read, reader)
            yield seconds

    @contextmanager
    def _slow_disk(self, member: Process) -> Iterator[None]:
        latency, usual_ns = member.machine.commit_latency, self.world.plan.disk_us * 1_000
        latency.set(150 * MILLISECOND, 300 * MILLISECOND)
        self.struck += 1
        try:
            yield
        finally:
            latency.set(usual_ns, usual_ns)


class StaleOwner(_OwnerBehind):
    """It misses writes and deletes, builds on its copy, and reads before it has caught up."""

    name = "stale owner"

    def _leave_behind(self, reader: Process, writer: Process) -> Script:
        self.ask(self.target.write, reader)
        yield 0.05
        with self.cut([reader]):
            for call in (self.target.delete, self.target.write) * 2:
                self.ask(call, writer)
                yield 0.05
            yield 0.1 + self.world.plan.read_lease
            self.ask(self.target.write, reader, Consistency.ONE)
            yield 0.02
        with self._slow_disk(reader):
            yield from self._reads(reader, 8, 0.03)


class WriteBesideDeletes(_OwnerBehind):
    """It builds on its own last write, which all other owners are deleting at that moment."""

    name = "write beside deletes"

    def _leave_behind(self, reader: Process, writer: Process) -> Script:
        self.ask(self.target.write, reader)
        yield 0.1
        with self.cut([reader]):
            for owner in self.owners():
                if owner is reader:
                    self.ask(self.target.write, owner, Consistency.ONE)
                else:
                    self.ask(self.target.delete, owner)
            yield 0.1 + self.world.plan.read_lease
        yield from self._reads(reader, 3, 0.1)


class SlowHolder(_OwnerBehind):
    """It holds read leases, and a write is acknowledged before its slow disk has that."""

    name = "slow holder"
    needs = ("read_lease",)

    def _leave_behind(self, reader: Process, writer: Process) -> Script:
        yield from self._reads(reader, 4, 0.15)
        with self._slow_disk(reader):
            self.ask(self.target.write, writer)
            yield from self._reads(reader, 6, 0.04)


class OversleepingHolder(_OwnerBehind):
    """After a pause that outlasts its read leases, it serves calls before its frames and timers."""

    name = "oversleeping holder"
    needs = ("read_lease",)

    def _leave_behind(self, reader: Process, writer: Process) -> Script:
        world = self.world
        yield from self._reads(reader, 4, 0.15)
        if reader not in world.callers():
            return
        with self.cut([reader]):
            world.cluster.pause(reader, frozen=False)
            pauses = reader.pauses
            self.ask(self.target.write, writer)
            yield 0.2 + 1.5 * world.plan.read_lease
            if reader.paused and reader.pauses == pauses:
                yield from self._wake(reader)

    def _wake(self, reader: Process) -> Script:
        missed = [*reader.waiting]
        reader.waiting.clear()
        self.world.resume(reader)
        try:
            yield from self._reads(reader, 2, 0.0)
            yield 1e-6
        finally:
            for action in missed:
                reader.do(action)


class WritesAtHorizon(Round):
    """In a calm ring, a horizon passes the latest write of a key. Then all its owners write at
    once, so that each folds or prunes it in its own way."""

    name = "writes at a horizon"
    seconds_min = 6.0

    def script(self) -> Script:
        yield from self.calm(1.0)
        yield self.random.choice((0.3, 1.0))
        if not (owners := self.owners()):
            return
        first = self.random.choice(owners)
        self.ask(self.target.write, first)
        yield 0.1
        # Owners agree on a horizon only if they have something to collect.
        self.ask(self.world.application("keys").delete, first)
        state, written = first.state, first.state.hybrid.last
        partition = partition_of(state.ring.locate(self.target.busiest())[0])
        yield from self.until(lambda: state.horizons.collected.get(partition, 0) > written, 0.8)
        self.struck += 1
        for owner in owners:
            self.ask(self.target.write, owner)
        yield 0.1
        self.ask(self.target.read, first, Consistency.ALL)
