"""Pairwise coverage: which applications have met which faults.

A pair has met if, in the chaos of one run, the fault has struck and the application had answers.
A change of ``n`` stands in the place of an application, and counts once a record has it.
"""

from collections.abc import Collection, Iterable
from itertools import product
from typing import Final

from tests.simulation.campaign.outcome import Outcome

type Pair = tuple[str, str]

CHANGES_OF_N: Final = ("n raised", "n lowered")

IMPOSSIBLE: Final[dict[Pair, str]] = {
    ("locks", "clock rates"): "a lock needs clocks whose rates differ by less than these 10 %",
    ("locks", "suspension"): "a holder measures its term by a clock that stands still in the sleep",
}
"""The pairs that no seed draws, and why."""


def possible(applications: Iterable[str], faults: Iterable[str]) -> frozenset[Pair]:
    """The pairs of these that can occur."""
    return frozenset(product(applications, faults)).difference(IMPOSSIBLE)


def met_in(outcome: Outcome) -> frozenset[Pair]:
    """The pairs that have met in a run."""
    return frozenset(product(outcome.served, +outcome.struck))


def as_lines(pairs: Collection[Pair]) -> list[str]:
    """One for each fault."""
    return [
        f"{fault}: {', '.join(sorted(name for name, its in pairs if its == fault))}"
        for fault in sorted({fault for _, fault in pairs})
    ]
