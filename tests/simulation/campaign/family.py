"""What the families of faults have in common: a name, a random stream of their own, a beginning and
an end.

Rules:
    - A family draws from its own stream only, so that taking it out of a plan leaves the others as
      they were.
    - ``end`` undoes what can be undone: after it, this family does no harm any more.
    - What a family destroys for ever makes it ``lossy``, and then less is demanded of the run.
"""

from __future__ import annotations

from functools import partial
from random import Random
from typing import TYPE_CHECKING, ClassVar

if TYPE_CHECKING:
    from tests.simulation.campaign.checkers.outages import Outage
    from tests.simulation.campaign.plan import Plan
    from tests.simulation.campaign.world import World

LONG_SECONDS = 6.0
"""A fault that needs more chaos than this doubles the cost of a run."""


class Family:
    """One kind of fault.

    Attributes:
        name: in plans and summaries.
        lossy: it destroys what was acknowledged.
        spares_quorums: it destroys a copy, never one that a quorum needs: so it cannot go with a
            lossy one.
        alone: it destroys a copy without asking the others that do, so it goes with none of them.
        damages: it leaves rows that cannot be read.
        loses_unsynced: it destroys what no fsync has made durable.
        needs_reopening: a store that it met takes no writes before it is opened again.
        repeats: a frame may come twice, and so a request.
        delays: a frame may come long after its request has ended.
        wrong_clocks: stamps may be of the future, as far as a clock may be wrong.
        changes_ring: members join or leave the ring, or owners change.
        changes_n: the ring does not keep the ``n`` of the plan.
        measures_room: members without files get a volume, and partitions ballast (``room.py``).
        stalls: a disk hangs, or is slow enough to count as stalled.
        spares_sites: it restarts no member, and disturbs no disk and no link within a site.
        needs, shuns: attributes of ``Plan`` that have to be set for it, and those that must not.
        beside: faults without which it has no target.
        clashes: faults beside which no protocol could keep its promises.
        seconds_min: of chaos, if it takes longer than a short run.
        period_seconds: between two strikes of the usual strength.
        strength: 1.0 is usual.
        struck: how often it did some harm.
    """

    name: ClassVar[str] = ""
    lossy: ClassVar[bool] = False
    spares_quorums: ClassVar[bool] = False
    alone: ClassVar[bool] = False
    damages: ClassVar[bool] = False
    loses_unsynced: ClassVar[bool] = False
    needs_reopening: ClassVar[bool] = False
    repeats: ClassVar[bool] = False
    delays: ClassVar[bool] = False
    wrong_clocks: ClassVar[bool] = False
    changes_ring: ClassVar[bool] = False
    changes_n: ClassVar[bool] = False
    measures_room: ClassVar[bool] = False
    stalls: ClassVar[bool] = False
    spares_sites: ClassVar[bool] = False
    needs: ClassVar[tuple[str, ...]] = ()
    shuns: ClassVar[tuple[str, ...]] = ()
    beside: ClassVar[tuple[str, ...]] = ()
    clashes: ClassVar[tuple[str, ...]] = ()
    seconds_min: ClassVar[float] = 0.0
    period_seconds: ClassVar[float] = 2.0

    def __init__(self, world: World, strength: float) -> None:
        self.world = world
        self.strength = strength
        self.random = Random(f"{world.plan.seed} {self.name}")
        self.struck = 0

    @classmethod
    def fits(cls, plan: Plan) -> bool:
        """Whether it can strike in this layout."""
        if cls.lossy and plan.remove_after:
            return False  # a voter that forgets may help to choose two records
        if plan.in_memory and not cls.spares_sites:
            return False  # such a member loses all with its process, or is soon removed
        if cls.damages and plan.copies == 1:
            return False  # the only copy waits for ``abandon``, which no operator of a run calls
        is_set = partial(getattr, plan)
        return all(map(is_set, cls.needs)) and not any(map(is_set, cls.shuns))

    @classmethod
    def goes_with(cls, other: type[Family]) -> bool:
        """Whether one run may have both."""
        return not any(
            two.name in one.clashes or ((one.lossy or one.alone) and two.spares_quorums)
            for one, two in ((cls, other), (other, cls))
        )

    @classmethod
    def usual_share(cls) -> float:
        """Of the campaign's runs. It is small if it excuses much, excludes others or takes long."""
        if cls.seconds_min > LONG_SECONDS:
            return 0.005
        return 0.03 if cls.lossy or cls.alone or cls.seconds_min else 0.1

    def begin(self) -> None:
        """From now on things go wrong."""
        self._again()

    def strike(self) -> bool:
        """Do harm, once; False when there was no target."""
        raise NotImplementedError

    def end(self) -> None:
        """Everything is right again."""

    def after_healing(self, outage: Outage) -> None:
        """Do the harm that a ring has to survive only if nothing else is wrong."""

    def _again(self) -> None:
        pause = self.random.uniform(0.2, 1.8) * self.period_seconds / self.strength
        if not self.struck:
            pause = min(pause, self.random.uniform(0.1, 0.5) * self.world.plan.seconds)
        self.world.during_chaos(pause, self._turn)

    def _turn(self) -> None:
        if not self.world.is_calm and self.strike():
            self.struck += 1
        self._again()

    def _some_seconds(self) -> float:
        """How long a passing fault lasts: mostly short, sometimes long."""
        return self.random.choice((0.05, 0.3, 1.0, 3.0)) * self.random.uniform(0.5, 1.5)
