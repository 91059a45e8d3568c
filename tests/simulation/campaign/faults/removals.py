"""What goes wrong under ``remove_after``: absences of about that length, so that some members are
removed and others just return."""

from __future__ import annotations

from typing import Final

from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.family import Family
from tests.simulation.campaign.faults.ring import LostMember

DECLARED_SECONDS: Final = 5.0
"""The failure detector declares a member down after about this time."""


class _Absence(Family):
    needs = ("remove_after",)
    seconds_min = 13.0
    period_seconds = 10.0

    def begin(self) -> None:
        """Early, so that a short run sees the removal and the return."""
        self.world.during_chaos(self.random.uniform(0.2, 3.0), self._turn)

    def _long(self) -> float:
        removed_after = max(self.world.plan.remove_after, DECLARED_SECONDS)
        return removed_after * self.random.uniform(0.7, 2.0)

    def _sides(self, members: list[Process]) -> tuple[list[str], list[str]]:
        hidden = [member.address for member in members]
        return hidden, [one for one in self.world.addresses() if one not in hidden]


class LongCut(_Absence):
    """One member, or up to half of them, keep running behind a cut."""

    name = "long cut"

    def strike(self) -> bool:
        world, members = self.world, self.world.members()
        if len(members) < 2:
            return False
        count = self.random.choice((1, 1, self.random.randint(1, len(members) // 2)))
        sides = self._sides(self.random.sample(members, count))
        world.network.partition(*sides)
        world.during_chaos(self._long(), lambda: world.network.reunite(*sides))
        return True


class Flapping(_Absence):
    """A member is cut off several times, and is back for a moment in between."""

    name = "flapping"

    def strike(self) -> bool:
        world, member = self.world, self.world.pick(self.random)
        if member is None:
            return False
        sides, seconds = self._sides([member]), 0.0
        for _ in range(3):
            world.during_chaos(seconds, lambda: world.network.partition(*sides))
            seconds += self._long() / 2
            world.during_chaos(seconds, lambda: world.network.reunite(*sides))
            seconds += self._some_seconds()
        return True


class LongOutage(_Absence):
    """A host is down, and returns with its disk."""

    name = "long outage"

    def strike(self) -> bool:
        world, member = self.world, self.world.pick(self.random)
        if member is None:
            return False
        machine = member.machine
        world.kill(member)
        world.lent[machine] = lambda: None
        world.after(self._long(), lambda: world.lent.pop(machine, None))
        return True


class LongPause(_Absence):
    """A process is stopped, or holds its GIL. It may be the leader."""

    name = "long pause"

    def strike(self) -> bool:
        world, member = self.world, self.world.pick(self.random)
        if member is None or member.paused:
            return False
        world.pause(member)
        world.after(self._long(), lambda: world.resume(member))
        return True


class DestroyedHost(LostMember):
    """A host is gone with its disk, and an empty one comes elsewhere. No operator says so."""

    name = "destroyed host"
    shuns = ()
    needs = ("remove_after",)
    seconds_min = 13.0
    period_seconds = 2.0

    def strike(self) -> bool:
        process = self._one()
        votes = (member.core.life.ballots for member in self.world.members())
        # The removal of another member may be decided already.
        if process is None or any(it.is_busy or it.acceptor.state.value for it in votes):
            return False
        self.world.lose(process, removed=False)
        self.world.comes_instead(process)
        return True
