"""Rounds that bring the past back while tombstones are collected, and contexts get floors.

Owners agree on a horizon only in a ring that is whole, so most rounds are calm. None is lossy:
nothing that was deleted may return, and nothing else may go.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from dynamokv.protocol.base.effects import Effect, Send, Tick
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.types import Consistency
from dynamokv.wire.messages.rounds import Horizons
from tests.simulation.campaign.faults.amnesia import OlderCopy
from tests.simulation.campaign.rounds import LOOK_SECONDS, Round, Script

if TYPE_CHECKING:
    from tests.simulation.campaign.plan import Plan

LEVELS: Final = (Consistency.ONE, Consistency.QUORUM, Consistency.ALL)

COLLECT_SECONDS: Final = 1.5
"""With a short grace, a tombstone is mostly gone after this time."""

SLOW_MS: Final = (0, 1_000, 5_000, 15_000)
"""By how much a clock is behind. With the last, no round of collecting comes to its end."""


class _Collecting(Round):
    """A round around one owner of the target's key."""

    seconds_min = 6.0

    @classmethod
    def fits(cls, plan: Plan) -> bool:
        return super().fits(plan) and plan.n > 1

    def begin(self) -> None:
        """The first round comes at once, as other faults may keep the ring from being whole."""
        super().begin()
        self.world.during_chaos(0.0, self.strike)

    def script(self) -> Script:
        yield from self.calm(1.0)
        if owners := self.owners():
            yield from self._around(self.random.choice(owners))

    def _around(self, owner: Process) -> Script:
        raise NotImplementedError

    def _start(self, machine: Machine) -> Process | None:
        """Its process manager may have done so already."""
        world = self.world
        if machine in world.machines and not world.process_on(machine):
            world.start(machine)
        return world.process_on(machine)

    def _return_in_the_past(self, machine: Machine) -> Script:
        """Start a member with a slow clock, and write there as soon as it takes calls."""
        machine.clock.jump(-machine.clock.offset_ms - self.random.choice(SLOW_MS))
        yield self.world.plan.notice_us / 1e6
        if member := self._start(machine):
            yield from self.until(lambda: member.ready, 2.0)
            for call in (self.target.read, self.target.write, self.target.read):
                self.ask(call, member, self.random.choice(LEVELS))
                yield 0.1
        machine.clock.jump(-machine.clock.offset_ms)


class FramesAfterCollection(_Collecting):
    """The frames of a write come twice, some of them when its key is deleted and collected."""

    name = "frames after collection"
    repeats = delays = True

    def _around(self, owner: Process) -> Script:
        network, plan = self.world.network, self.world.plan
        shares = network.duplicate.share, network.late.share
        network.lateness.set(1 * SECOND, 4 * SECOND)
        network.duplicate.share, network.late.share = 1.0, 0.5
        self.struck += 1
        try:
            self.ask(self.target.write, owner)
            yield 0.005 + 2 * plan.disk_us / 1e6
        finally:
            network.duplicate.share, network.late.share = shares
        yield 0.1
        self.ask(self.target.delete, owner, Consistency.ALL)
        yield 2 * COLLECT_SECONDS
        for member in self.owners():
            self.ask(self.target.read, member, Consistency.ONE)


class ReplacementWithoutHorizons(_Collecting):
    """An owner loses its disk. Its successor is filled while the gossip of horizons is lost."""

    name = "replacement without horizons"
    shuns = ("remove_after",)
    spares_quorums = wrong_clocks = True

    def _around(self, owner: Process) -> Script:
        world = self.world
        self.ask(self.target.delete, owner, Consistency.ALL)
        yield self.random.choice((0.1, COLLECT_SECONDS))
        if not (owner.alive and world.all_whole() and world.may_lose(owner)):
            return
        self.struck += 1
        world.wipe(owner, replace=owner.address)
        world.cluster.watchers.append(lose_horizons)
        try:
            yield from self._return_in_the_past(owner.machine)
        finally:
            world.cluster.watchers.remove(lose_horizons)


def lose_horizons(_process: Process, _event: object, effects: list[Effect]) -> None:
    effects[:] = [it for it in effects if type(it) is not Send or type(it.message) is not Horizons]


class CopyBeforeCollection(_Collecting, OlderCopy):
    """An owner returns with an older copy, which has a value whose tombstone is collected."""

    name = "copy from before a collection"
    wrong_clocks = True
    damages = False
    seconds_min = 8.0

    def _around(self, owner: Process) -> Script:
        self.ask(self.target.write, owner, Consistency.ALL)
        yield 0.1
        if owner.alive and self._take(owner):
            self._copy_and_restart()
            if (yield from self.until(self._is_remembered, 2.0)):
                yield from self._fall_back(self.world.process_on(self.machine))

    def _lose(self, process: Process) -> bool:
        """Only members that share a partition can notice an older copy. Until they have, another
        one would count it in its quorums (``unnoticed.py``), so those are kept away."""
        world, machine = self.world, self.machine
        others = [it.address for it in world.machines if it not in (machine, *self.told)]

        def keep_away() -> None:
            member = world.process_on(machine)
            if member and not member.state.peers.unheard:
                world.network.reunite([process.address], others)
            else:
                world.network.partition([process.address], others)
                world.during_chaos(LOOK_SECONDS, keep_away)

        super()._lose(process)
        keep_away()
        return True

    def _fall_back(self, owner: Process) -> Script:
        self.ask(self.target.delete, owner, Consistency.ALL)
        yield COLLECT_SECONDS
        if self._forget():
            yield from self._return_in_the_past(self.machine)


class CopyBehindFallbacks(CopyBeforeCollection):
    """A coordinator returns with an older copy, so only fallback replicas have its last write. The
    owners are equal and want a horizon, but the hints do not reach them."""

    name = "copy behind fallbacks"
    wrong_clocks = False

    @classmethod
    def fits(cls, plan: Plan) -> bool:
        return super().fits(plan) and plan.members > plan.n and not plan.grows

    def _fall_back(self, owner: Process) -> Script:
        world, network = self.world, self.world.network
        targets = [it.address for it in self.owners() if it is not owner]
        rest = [it.address for it in world.machines if it.address not in targets]
        self.ask(self.target.delete, owner, Consistency.ALL)
        yield 0.1
        network.partition(targets, rest)
        try:
            yield 0.3 + world.plan.notice_us / 1e6
            self.ask(self.target.write, owner, Consistency.SLOPPY_QUORUM)
            yield 0.2
            if self._forget():
                network.reunite(targets, [owner.address])
                world.start(self.machine)
                yield 2 * COLLECT_SECONDS
        finally:
            network.reunite(targets, rest)


def _take_new_actor(member: Process) -> None:
    """The product does this within a step, whose review stores the actor."""
    member.state.dots.take_new_actor(warns=False)
    member.executor.step(Tick())


class NewActors(Round):
    """Owners take a new actor for each write, as after a crash, so that contexts grow long. One of
    them may be cut off, and then its write is a sibling that no floor must cover."""

    name = "new actors"

    def script(self) -> Script:
        world, owners = self.world, self.owners()
        apart = [it for it in owners[1:] if self.random.random() < 0.25]
        sides = (
            [it.address for it in apart],
            [it.address for it in world.members() if it not in apart],
        )
        world.network.partition(*sides)
        try:
            for owner in apart + owners * 3:
                if owner in world.callers():
                    self.struck += 1
                    owner.do(partial(_take_new_actor, owner))
                    self.target.write(owner, self.random.choice(LEVELS))
                yield self.random.choice((0.0, 0.05, 0.2))
        finally:
            world.network.reunite(*sides)
