"""Changes of ``n``, changes that are called off, and members without room for what moves."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Final

from dynamokv.limits import REPLICAS_MAX
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.checkers.wishes import N
from tests.simulation.campaign.family import Family
from tests.simulation.campaign.faults.disk import FullDisk
from tests.simulation.campaign.faults.ring import Change, Leave

CALLED_OFF_SHARE: Final = 0.3
INTERRUPTED_SHARE: Final = 0.7
LOOK_SECONDS: Final = 0.02
SQUEEZES_MAX: Final = 3


class ChangeOfN(Change):
    """An operator raises and lowers ``n``, also beyond the number of members, and does not wait for
    the last change. Only a record with another ``n`` is a strike."""

    name = "change of n"
    spares_sites = changes_n = True
    spares_quorums = False  # it may meet a member that has lost writes
    period_seconds = 1.5

    @classmethod
    def usual_share(cls) -> float:
        return 0.15

    def begin(self) -> None:
        self._n = self.world.wished[0]
        self._epoch = 0
        self.world.cluster.watchers.append(self._count)
        super().begin()

    def end(self) -> None:
        self.world.cluster.watchers.remove(self._count)

    def strike(self) -> bool:
        """Ask for another ``n``, and perhaps soon for the present one again."""
        world, plan, present = self.world, self.world.plan, self.world.wished[-1]
        members = max(map(plan.sites.count, world.regions), default=len(world.machines))
        most = REPLICAS_MAX // max(1, len(world.regions))
        needs_two = any(it.fits(plan) and not it.fits(replace(plan, n=1)) for it in plan.kinds)
        choices = [min(it, most) for it in (1, 2, 3, 3, 4, members, members, members + 1, most)]
        world.change_n(
            self.random.choice(
                [it for it in choices if it != present and (it > 1 or not needs_two)]
            )
        )
        if self.random.random() < CALLED_OFF_SHARE:
            world.during_chaos(self.random.uniform(0.02, 0.5), lambda: self._call_off(present))
        return False

    def _call_off(self, present: int) -> None:
        if self.random.random() < INTERRUPTED_SHARE:
            self.world.wishes.interrupt(N)
        self.world.change_n(present)

    def _count(self, process: Process, *_: object) -> None:
        record = process.state.ring.topology
        if record is not None and record.epoch > self._epoch:
            self.struck += record.n != self._n
            self._epoch, self._n = record.epoch, record.n


class CalledOffLeave(Leave):
    """A member is told to leave, and the operator has it stay after all."""

    name = "called-off leave"
    period_seconds = 1.5

    def strike(self) -> bool:
        """Let one leave."""
        if not super().strike():
            return False
        self._call_off(*self.world.leaving)
        return True

    def _call_off(self, machine) -> None:
        world, record = self.world, self.world.record()
        if machine not in world.leaving:
            return
        member = record and record.member(world.leaving[machine].node_id)
        has_begun = member and member.state is MemberState.LEAVING
        if member and self.random.random() < (0.5 if has_begun else 0.1):
            world.stay(machine)
        else:
            world.during_chaos(LOOK_SECONDS, lambda: self._call_off(machine))


class VotersDown(Family):
    """Most voters reboot together, so that wishes wait at the others."""

    name = "voters down"

    def strike(self) -> bool:
        world, record = self.world, self.world.record()
        if record is None or world.lent:
            return False
        voters = [it for it in world.members() if it.state.node_id in record.voters]
        down = self.random.sample(voters, min(len(voters), len(record.voters) // 2 + 1))
        seconds = self.random.uniform(0.5, 2.0)
        for voter in down:
            world.kill(voter)
            world.lent[voter.machine] = lambda: None
            world.after(seconds, partial(world.lent.pop, voter.machine, None))
        return bool(down)


class Jobs(Change):
    """So many members in memory come that they could be a majority, and stay to the end."""

    name = "jobs"
    shuns = ("remove_after",)

    def begin(self) -> None:
        world = self.world
        for _ in range(self.random.randint(2, 4)):
            self.struck += 1
            world.visit(world.plan.seconds, clean=self.random.random() < 0.5)


class LittleRoom(Family):
    """Members are nearly full, from the start or from later on, until all else has healed."""

    name = "little room"
    shuns = ("has_files", "bounds")
    measures_room = True
    period_seconds = 0.1

    @classmethod
    def usual_share(cls) -> float:
        return 0.3  # few layouts fit

    def begin(self) -> None:
        members = self.world.members()
        for member in self.random.sample(members, self.random.choice((0, 0, 1, len(members)))):
            self._squeeze(member)
        super().begin()

    def strike(self) -> bool:
        """One more, mostly once a change has begun, which is then too late to be refused."""
        world = self.world
        member, record = world.pick(self.random), world.record()
        if member not in world.callers() or member.machine in world.room.tight:
            return False
        is_changing = any(record.moves) or world.unfinished(record)
        if self.struck < SQUEEZES_MAX and self.random.random() < (0.5 if is_changing else 0.02):
            self._squeeze(member)
        return False

    def _squeeze(self, member: Process) -> None:
        self.struck += 1
        self.world.room.squeeze(member, self.random.choice((0.4, 0.6, 0.8, 0.9)))


class DiskFillsInMove(FullDisk):
    """Another program fills the disk of a member to which a partition is moving, for a while. A
    store on files meets errors. Any other one sees its limit shrink."""

    name = "disk fills in a move"
    needs = ()
    shuns = ("bounds",)
    beside = ("join",)
    measures_room = True
    period_seconds = 0.04

    def strike(self) -> bool:
        """Fill one."""
        world, takers = self.world, self.world.takers()
        if not takers or self.struck == SQUEEZES_MAX or self.random.random() < 0.5:
            return False
        member = self.random.choice(takers)
        if world.plan.has_files:
            self.fill(member.machine)
        elif member.machine not in world.room.tight:
            world.room.squeeze(member, self.random.choice((0.8, 0.95, 1.1)))
            world.during_chaos(1 + self._some_seconds(), lambda: world.room.release(member.machine))
        return True

    def end(self) -> None:
        if self.world.plan.has_files:
            super().end()
