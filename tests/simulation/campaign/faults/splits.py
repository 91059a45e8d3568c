"""Network partitions that aim at the owners of a busy key, so that fallback members take its calls,
and changes of the ring without members that are cut off and keep writing."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.simulation.campaign.faults.ring import SOME_STAY, Change
from tests.simulation.campaign.rounds import Round, Script

if TYPE_CHECKING:
    from tests.simulation.campaign.plan import Plan

LEVELS: Final = (Consistency.QUORUM, *[Consistency.SLOPPY_QUORUM, Consistency.ANY] * 2)

SETTLE_SECONDS: Final = 0.3
"""All have noticed a partition this long after its connections have broken."""

CHANGE_SECONDS: Final = 7.0
"""A change of members that can end during a cut does so in this time."""


class Split(Round):
    """What these rounds share."""

    @classmethod
    def fits(cls, plan: Plan) -> bool:
        """Some member has to be no owner."""
        return super().fits(plan) and plan.members > plan.copies and not plan.grows

    def fallbacks(self) -> list[Process]:
        """The members that take calls, and do not own the key."""
        callers, owners = self.world.callers(), self.owners()
        return [it for it in self.world.members() if it in callers and it not in owners]

    def some_apart(self) -> list[Process]:
        """One side of a partition. Mostly, it has no owner."""
        owners, share = self.owners(), self.random.choice((0.0, 0.0, 0.4))
        users = self.world.users()
        return [it for it in users if self.random.random() < (share if it in owners else 0.85)]

    def until_noticed(self) -> Script:
        """Wait until a new cut has broken its connections."""
        plan = self.world.plan
        yield plan.notice_us / 1e6 + plan.round_trips(1) + SETTLE_SECONDS

    def calls(self, callers: Sequence[Process], count: int) -> Script:
        """Begin calls, some of them at the same moment."""
        random, target = self.random, self.target
        for _ in range(count if callers else 0):
            call = random.choices((target.write, target.read, target.delete), (6, 4, 1))[0]
            self.ask(call, random.choice(callers), random.choice(LEVELS))
            yield random.choice((0.0, 0.002, 0.02, 0.1))

    def restart(self, member: Process) -> Script:
        """It stops or is killed, and starts at once. Returns its next process, if there is one."""
        world = self.world
        if member in world.callers() and member.machine not in world.lent:
            self.random.choice((world.stop, world.kill))(member)
            member = world.start(member.machine) or member
            yield from self.until(lambda: member.ready, 1.0)
        return member


class SplitFromOwners(Split):
    """Calls go on at both sides. For a moment all reach one owner, which alone gets its hints."""

    name = "split from the owners"

    def script(self) -> Script:
        world, apart = self.world, self.some_apart()
        with self.cut(apart, one_way=self.random.random() < 0.15):
            yield from self.calls(apart, 3)
            yield from self.until_noticed()
            yield from self.calls(world.callers() + apart, 6)
            if owners := [it for it in self.owners() if it not in apart]:
                owner = self.random.choice(owners)
                if self.random.random() < 0.3:
                    owner = yield from self.restart(owner)
                    self.ask(self.target.write, owner, Consistency.ANY)
                sides = [owner.address], [it.address for it in apart]
                world.network.reunite(*sides)
                yield from self.calls(apart, 4)
                world.network.partition(*sides)
                yield from self.until_noticed()
            yield from self.calls(world.callers() + apart, 6)


class SettledSplit(Split):
    """A partition of a whole ring that all have noticed, while no other fault strikes."""

    name = "settled split"
    _settled: object = None

    def script(self) -> Script:
        world, self._settled = self.world, None
        yield from self.calm(0.5)
        is_whole = world.all_whole() and world.all_ready() and world.everybody_knows()
        with self.cut(self.some_apart()):
            before = self._situation()
            yield from self.until_noticed()
            self._settled = is_whole and world.nobody_goes() and before
            yield from self.calls(world.callers(), 14)
            yield from self.until(lambda: not world.workload.open, world.plan.budget_ms / 1_000)

    def _situation(self) -> object:
        """What the late steps of other faults may still change."""
        world = self.world
        return {*world.network.cuts}, [(it, it.state.ring.epoch) for it in world.members()]

    def side_of(self, caller: Process) -> tuple[Process, ...]:
        """The members of its region that a caller reaches; none, unless the split is settled."""
        world = self.world
        if self._settled != self._situation() or caller in world.workers:
            return ()
        near = [it for it in world.members() if it.state.node_id not in caller.state.ring.abroad]
        return tuple(it for it in near if (caller.address, it.address) not in world.network.cuts)


class FlappingFallback(Split):
    """A member that is no owner writes in two partitions, and delivers its hints in between. So its
    second write has not seen the first. It may restart before each."""

    name = "flapping fallback"

    def script(self) -> Script:
        if not (fallbacks := self.fallbacks()):
            return
        member, restarts = self.random.choice(fallbacks), self.random.random() < 0.5
        for _ in range(2):
            if restarts:
                member = yield from self.restart(member)
                yield 0.1
            with self.cut([member]):
                yield from self.until_noticed()
                self.ask(self.target.write, member, Consistency.ANY)
                yield 0.1
            yield from self.until(lambda it=member: not it.state.hints.by_target, 1.5)


class DelayedHints(Split):
    """A partition ends, but its hints are lost on their way while the owners want a horizon."""

    name = "delayed hints"
    seconds_min = 6.0

    def script(self) -> Script:
        yield from self.calm(0.5)
        if not (fallbacks := self.fallbacks()):
            return
        world, member = self.world, self.random.choice(fallbacks)
        row = member.state.ring.locate(self.target.busiest())[0]

        def is_hint(effect: Effect) -> bool:
            sent = effect.message if type(effect) is Send else None
            return type(sent) in (m.Replicate, m.Hint) and row in sent.keys

        def lose_hints(process: Process, _event: object, effects: list[Effect]) -> None:
            if process is member:
                effects[:] = [it for it in effects if not is_hint(it)]

        with self.cut([member]):
            yield from self.until_noticed()
            self.ask(self.target.write, member, Consistency.ANY)
            yield 0.1
        for owner in self.owners()[:1]:
            self.ask(self.target.delete, owner)
        world.cluster.watchers.append(lose_hints)
        try:
            yield 2.0
        finally:
            world.cluster.watchers.remove(lose_hints)


class ChangeBehindCut(Split, Change):
    """An owner is cut off and keeps writing, while a member joins or leaves."""

    name = "change behind a cut"
    seconds_min = 8.0

    def script(self) -> Script:
        if owners := self.owners():
            yield from self._without(self.random.choice(owners))

    def _without(self, member: Process) -> Script:
        world, before = self.world, self.world.record().members
        self.ask(self.target.write, member)
        yield 0.15
        others = [*self.fallbacks()[1:2], *world.clients]
        apart = [member, *(it for it in others if self.random.random() < 0.25)]

        def has_changed() -> bool:
            record = world.record()
            return bool(record) and record.members != before and not any(record.moves)

        with self.cut(apart):
            for level in LEVELS:  # All owners still seem to be up.
                self.ask(self.target.write, member, level)
            yield from self.until_noticed()
            yield from self.calls(apart, 4)
            known = world.addresses()
            seconds = self._change(apart)
            new = [it for it in world.addresses() if it not in known]
            world.network.partition([it.address for it in apart], new)
            has_ended = yield from self.until(has_changed, seconds)
            world.happened[f"completed: {self.name}"] += has_ended
            for owner in [it for it in self.owners() if it not in apart][:1]:
                self.ask(self.target.delete, owner)
            yield self.random.choice((0.2, 1.5))
            yield from self.calls(apart, 4)
        yield from self.calls(world.callers() + apart, 4)

    def _is_spare(self, member: Process) -> bool:
        world = self.world
        is_needed = len(world.machines) <= SOME_STAY or world.region_needs(member)
        return member in world.callers() and world.may_lose(member) and not is_needed

    def _change(self, apart: list[Process]) -> float:
        """Begin it. Returns the seconds for which it is awaited."""
        world, member = self.world, self.random.choice(apart[:1] + self.fallbacks())
        if self._is_spare(member) and self.random.random() < 0.3:
            world.leave(member)
            return 1.0
        return CHANGE_SECONDS if world.join() else 0.0


class RemovalBehindCut(ChangeBehindCut):
    """A member is cut off and keeps writing. An operator takes it for dead, and removes or replaces
    it, unless ``remove_after`` does. Then the cut ends."""

    name = "removal behind a cut"
    seconds_min = 10.0

    @classmethod
    def fits(cls, plan: Plan) -> bool:
        return super().fits(plan) and plan.members > SOME_STAY and plan.n > 1

    def script(self) -> Script:
        world = self.world
        yield from self.calm(1.0)
        if not (members := self.owners() + self.fallbacks()):
            return
        member = self.random.choice(members)
        try:
            yield from self._without(member)
            yield 0.5
        finally:
            going = world.lost.get(member.machine)
            if going and going.node_id == member.state.node_id and member.machine in world.machines:
                world.take_away(member.machine)

    def _change(self, apart: list[Process]) -> float:
        world, member = self.world, apart[0]
        if world.plan.remove_after:
            return CHANGE_SECONDS
        if not (world.all_whole() and self._is_spare(member)):
            return 0.0
        is_removed = self.random.random() < 0.6
        world.give_up(member, removed=is_removed)
        if not is_removed:
            world.comes_instead(member, replace=member.address)
        return CHANGE_SECONDS


class VisitorBehindCut(Split, Change):
    """An owner is cut off with a member in memory, whose copies must not count, and are lost."""

    name = "visitor behind a cut"
    shuns = ("remove_after",)

    def script(self) -> Script:
        visitor = self.world.visit(1.5, clean=False)
        yield from self.until(lambda: visitor.ready, 1.0)
        owner = self.owners()[:1]
        with self.cut([visitor, *owner]):
            yield from self.until_noticed()
            yield from self.calls(owner, 8)
