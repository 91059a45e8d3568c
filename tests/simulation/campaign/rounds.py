"""Rounds: faults that take several steps in a fixed order, which chance would seldom find.

A round aims at the busiest key of one application, and asks that application for calls at the right
moments. So each round meets each application, and knows none of them.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager
from itertools import product
from typing import TYPE_CHECKING, Any, Final

from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from tests.simulation.campaign.family import Family
from tests.support.links import cut_one_way

if TYPE_CHECKING:
    from tests.simulation.campaign.application import Application

type Script = Generator[float, None, Any]
"""Yields the seconds for which it waits."""

LOOK_SECONDS: Final = 0.05


class Aimed(Family):
    """A fault that aims at one application at a time, its ``target``."""

    target: Application
    _aims = 0

    def aim(self) -> None:
        """Take the applications in turn. Ordinary keys are seldom among them."""
        keys, *others = (it for it in self.world.applications if it.busiest())
        targets = [keys, *others * 4]
        self._aims += 1 if self._aims else self.random.randint(1, len(targets))
        self.target = targets[self._aims % len(targets)]

    def owners(self) -> list[Process]:
        """Those of the target's busiest key that take calls."""
        world = self.world
        owners = world.owners_of(self.target.busiest())[1] if world.record() else ()
        return [it for it in owners if it in world.callers()]

    def ask(
        self, call: Callable[[Process, int], None], at: Process, level: int = Consistency.QUORUM
    ) -> None:
        """Begin ``write``, ``delete`` or ``read`` of the target, if that process takes calls."""
        if at in self.world.callers():
            call(at, level)


class Round(Aimed):
    """One round runs at a time. Other faults go on beside it, unless it sets ``world.is_calm``.

    Attributes:
        begun: how often. The rounds of a plan take turns, so that none crowds out another.
    """

    period_seconds = 1.0
    begun = 0

    def script(self) -> Script:
        """The steps. They count in ``struck`` once they have done harm. The end of the chaos
        closes the script wherever it waits, so what it has to undo belongs into ``finally``."""
        raise NotImplementedError

    def strike(self) -> bool:
        rounds = [it for it in self.world.families if isinstance(it, Round)]
        if self.world.round is None and self is min(rounds, key=lambda it: it.begun):
            self.begun += 1
            self.aim()
            self.world.round, self._script = self, self.script()
            self._go_on()
        return False

    def end(self) -> None:
        if self.world.round is self:
            self._script.close()
            self.world.round, self.world.is_calm = None, False

    def _go_on(self) -> None:
        if (seconds := next(self._script, None)) is None:
            self.end()
        else:
            self.world.during_chaos(seconds, self._go_on)

    def until(self, holds: Callable[[], object], seconds: float) -> Script:
        """Wait for a condition. Returns whether it has come true in time."""
        for _ in range(round(seconds / LOOK_SECONDS)):
            if holds():
                return True
            yield LOOK_SECONDS
        return bool(holds())

    @contextmanager
    def cut(self, apart: Sequence[Process], *, one_way: bool = False) -> Iterator[None]:
        """Meanwhile, these do not reach the others."""
        world, here = self.world, [it.address for it in apart]
        sides = [here, [it for it in world.addresses() if it not in here]]
        if one_way:
            for pair in product(*self.random.sample(sides, 2)):
                cut_one_way(world.network, *pair)
        else:
            world.network.partition(*sides)
        self.struck += all(sides)
        try:
            yield
        finally:
            world.network.reunite(here, [*sides[1], *world.addresses()])

    def calm(self, seconds: float) -> Script:
        """Hold all other faults back for the rest of this round, and end cuts and outages. Returns
        whether the owners come to hold the same in time."""
        self.world.is_calm = True
        self.world.return_all()
        return (yield from self.until(self.world.is_repaired, seconds))


class CalmRound(Round):
    """Nothing goes wrong until the owners have agreed on a horizon. Only then are tombstones
    collected, counters folded and contexts given a floor, which the next faults meet."""

    name = "calm round"
    period_seconds = 2.0
    seconds_min = 6.0

    def script(self) -> Script:
        self.struck += 1
        if (yield from self.calm(2.0)):
            self.world.happened["rings repaired in the chaos"] += 1
        yield self.random.choice((0.3, 1.2, 1.2))
