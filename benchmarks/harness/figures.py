"""Figures, their targets, and the values that a run measures for them.

Rules:
    - A figure's name never changes: results of different days are compared by name.
    - A target for a time is a ratio to something measured in the same round, where possible.
      Absolute targets are for an idle machine with two cores.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from statistics import median
from typing import Any, NamedTuple

from benchmarks.harness.turns import Turns


class Figure(NamedTuple):
    """How a figure appears in the table: under the heading ``group``. A value that has reached
    ``cut_off_at`` is that of a measurement which had to end, so it is printed as "over"."""

    group: str
    label: str
    unit: str
    cut_off_at: float | None = None


def is_cut_off(value: float, cut_off_at: float | None) -> bool:
    return cut_off_at is not None and value >= cut_off_at


@dataclass(frozen=True, slots=True)
class Target:
    """An upper or lower bound for the median of a figure.

    Attributes:
        reason: why the bound should hold. It is printed when the target is missed.
        required: the target is about correctness, so a miss fails the run without ``--check``.
    """

    reason: str
    at_most: float | None = None
    at_least: float | None = None
    required: bool = False

    def met_by(self, value: float) -> bool:
        if self.at_most is not None and value > self.at_most:
            return False
        return self.at_least is None or value >= self.at_least

    def __str__(self) -> str:
        if self.at_most is not None:
            return f"<= {self.at_most:,g}"
        return f">= {self.at_least:,g}"


@dataclass(frozen=True, slots=True)
class Row:
    """A measured figure, with one value for each round."""

    name: str
    figure: Figure
    values: tuple[float, ...]
    target: Target | None = None

    @property
    def median(self) -> float:
        return median(self.values)

    @property
    def verdict(self) -> str:
        """``met``, ``missed``, ``at best`` if only some rounds met the target, or empty."""
        if self.target is None:
            return ""
        if self.target.met_by(self.median):
            return "met"
        return "at best" if any(map(self.target.met_by, self.values)) else "missed"

    def unjudged(self) -> Row:
        """This row for a run that is too short for verdicts. A wrong result still fails it."""
        is_wrong = self.target and self.target.required and self.verdict != "met"
        return self if is_wrong else replace(self, target=None)


class Results:
    """Collects what a workload measures.

    Attributes:
        figures: the figures in the order of the table. A workload may add to them as it runs.
        notes: lines to print below the table.
        details: further entries of the JSON document.
        turns: a workload awaits ``turns.next()`` before each short measurement, for ``--against``.
    """

    def __init__(self, figures: Mapping[str, Figure], targets: Mapping[str, Target]) -> None:
        self.figures = dict(figures)
        self.notes: list[str] = []
        self.details: dict[str, Any] = {}
        self.turns = Turns()
        self._targets = targets
        self._values: dict[str, list[float]] = {}

    def add(self, name: str, *values: float) -> None:
        """Record one value for each round of a figure."""
        assert name in self.figures, name
        self._values.setdefault(name, []).extend(values)

    def add_row(self, row: Row) -> None:
        """Record a figure that depends on the options, with its target."""
        self.figures[row.name] = row.figure
        if row.target:
            self._targets = {**self._targets, row.name: row.target}
        self.add(row.name, *row.values)

    def rows(self) -> list[Row]:
        """The rows of the figures that were measured."""
        return [
            Row(name, figure, tuple(self._values[name]), self._targets.get(name))
            for name, figure in self.figures.items()
            if name in self._values
        ]


def progress(text: str) -> None:
    """Show what the run is doing now."""
    print(f"{text} ...", file=sys.stderr, flush=True)


def rounds(count: int) -> Iterator[int]:
    """Like ``range``, and shows the progress."""
    for number in range(count):
        progress(f"round {number + 1} of {count}")
        yield number
