"""How a seed draws its plan from a preset.

Rules:
    - Swarm testing (Groce and others, ISSTA 2012): each seed has a random part of the faults and
      applications, so that one does not hide what another would show.
    - Chance alone would take thousands of seeds to bring each rare fault to each application. So
      the seeds also take the *featured* faults in turn, with other applications in each pass.
    - A fault may find no target, and an application no answer. The seed then plays those pairs
      again, without other faults.
    - Each choice has a random stream of its own, so a new one leaves the others as they were.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Any, Final

from tests.simulation.campaign import pairs
from tests.simulation.campaign.faults import FAMILIES
from tests.simulation.campaign.outcome import Outcome
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play

PASSES: Final = 5
"""After this many passes over the featured faults, each was drawn with each application."""

REPEATS_MAX: Final = 8
"""Further runs of a seed whose pairs have not met."""

DAMAGE_FACTOR: Final = 6
"""Damage is this much likelier beside a bound on files. Both are rare, and would seldom meet."""

LAYOUTS_MAX: Final = 1_000
"""One of these has what the featured fault needs."""


@dataclass(frozen=True, kw_only=True)
class Preset:
    """What the seeds of one kind draw from.

    Attributes:
        layout: by field of ``Plan``, a value, a list of choices, or a function of a ``Random``. A
            choice that is a dict sets several fields, also earlier ones, and its key is a label.
        faults: by name, the share of the runs that have each. With 1.0, all do.
        scales: each run multiplies the other shares by one of these.
        strengths: each fault gets one of these.
        featured: faults of which each run has one. An empty name stands for none.
        applications: by name, choices of the number of users.
        changes: of ``n``. If there are any, faults have to meet these in place of applications.
        rare_states: what ``coverage.SEEDS_ENOUGH`` seeds must reach.
    """

    layout: Mapping[str, Any]
    faults: Mapping[str, float]
    applications: Mapping[str, Sequence[int]]
    scales: Sequence[float] = (1.0,)
    strengths: Sequence[float] = (0.5, 1.0, 1.0, 3.0)
    featured: Sequence[str] = ()
    changes: Sequence[str] = ()
    rare_states: Collection[str] = ()

    @property
    def pairs(self) -> frozenset[pairs.Pair]:
        """Those that its seeds can bring together."""
        partners = self.changes or ("keys", *self.applications)
        return pairs.possible(partners, {*self.faults, *self.featured} - {""})

    def draw(self, seed: int) -> Plan:
        """The plan of a seed."""
        featured, due = self._turn_of(seed)
        layouts = (self._layout(seed, attempt) for attempt in range(LAYOUTS_MAX))
        plan = next(it for it in layouts if all(FAMILIES[name].fits(it) for name in featured))
        plan = replace(plan, families=self._families(plan, featured))
        seconds = max([plan.seconds, *(it.seconds_min for it in plan.kinds)])
        return replace(
            plan,
            applications=self._applications(plan, due),
            seconds=seconds,
            operations_per_second=round(plan.operations_per_second * plan.seconds / seconds, 1),
        )

    def outcomes(self, seed: int) -> Iterator[Outcome]:
        """Play a seed, until its featured fault has met the applications whose turn it is."""
        featured, due = self._turn_of(seed)
        plan, unmet = self.draw(seed), pairs.possible(("keys", *due), featured)
        for number in range(1, REPEATS_MAX + 2):
            yield (outcome := play(plan))
            unmet -= pairs.met_in(outcome)
            if outcome.findings or not unmet:
                return
            left = dict(unmet).keys() & self.applications
            users = {it: [max(self.applications[it])] for it in due if it in left}
            faults = {"change of n": 1.0} if self.changes else {}
            alone = replace(self, faults=faults, featured=featured, applications=users)
            plan = alone.draw(seed + number * 10**9)

    def _turn_of(self, seed: int) -> tuple[list[str], list[str]]:
        """The featured fault of a seed, if there is any, and the applications that it must meet."""
        if not self.featured:
            return [], []
        number, place = divmod(seed, len(self.featured))
        featured = [*filter(None, [self.featured[place]])]
        if self.changes:
            return featured, [self.changes[number % len(self.changes)]]
        order = Random(place).sample([*self.applications], len(self.applications))
        return featured, order[number % PASSES :: PASSES]

    def _layout(self, seed: int, attempt: int) -> Plan:
        chosen: dict[str, Any] = {}
        for name, choices in self.layout.items():
            random = Random(f"{seed} layout {attempt} {name}")
            value = random.choice(choices) if isinstance(choices, list) else choices
            value = value(random) if callable(value) else value
            chosen |= value if isinstance(value, dict) else {name: value}
        return Plan(seed=seed, **chosen)

    def _families(self, plan: Plan, featured: list[str]) -> tuple[tuple[str, float], ...]:
        """Of two faults that clash, the rarer one stays."""
        scale = Random(f"{plan.seed} scale").choice(self.scales)
        more = DAMAGE_FACTOR if plan.bounds and plan.has_files else 1
        scales = {name: scale * (more if FAMILIES[name].damages else 1) for name in self.faults}
        drawn = [
            name
            for name, share in sorted(self.faults.items(), key=lambda it: it[1])
            if share == 1.0 or Random(f"{plan.seed} draws {name}").random() < share * scales[name]
        ]
        kept: dict[str, float] = {}
        for name in (*featured, *drawn):
            group = [FAMILIES[it] for it in (*FAMILIES[name].beside, name) if it not in kept]
            others = [FAMILIES[it] for it in kept]
            if all(it.fits(plan) and all(map(it.goes_with, others)) for it in group):
                for it in group:
                    kept[it.name] = Random(f"{plan.seed} much {it.name}").choice(self.strengths)
        return tuple(kept.items())

    def _applications(self, plan: Plan, due: list[str]) -> dict[str, int]:
        if plan.bounds and plan.has_files:
            due = [*due, "cache"]  # nothing else fills them
        users = {
            name: max(counts) if name in due else Random(f"{plan.seed} has {name}").choice(counts)
            for name, counts in self.applications.items()
            if not any((name, fault) in pairs.IMPOSSIBLE for fault, _ in plan.families)
        }
        return {name: count for name, count in users.items() if count}
