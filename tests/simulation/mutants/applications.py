"""Trials for the mutants of watches, local copies and sets: short runs of one kind of application.

They have the checkers of the campaign, and find in a few seeds what takes it many.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from dynamokv.testing import Ring
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play
from tests.simulation.mutants.patch import Trial, shown_by

_SHORT: Final = Plan(
    seed=0,
    clients=2,
    hot_keys=1,
    cold_keys=0,
    operations_per_second=4.0,
    budget_ms=300,
    latency_us=(100, 20_000),
    tombstone_grace=1.0,
    families=(("partition", 1.0), ("one-way cut", 3.0), ("pause", 1.0)),
    aftermath=False,
)


def short_runs(**changes: Any) -> Trial:
    """A trial that plays a short plan under cuts and pauses, with these fields changed."""

    def trial(seed: int) -> tuple[str, list[str]]:
        outcome = play(replace(_SHORT, seed=seed, **changes))
        return f"{outcome.writes} writes", [*map(str, outcome.findings)]

    return trial


def in_a_ring(test: Callable[..., None], *arguments: Any) -> Trial:
    """A trial of a test whose first argument is a simulated ring."""

    def run() -> None:
        with Ring(3) as ring:
            test(ring, *arguments)

    run.__name__ = test.__name__
    return shown_by(run)
